//go:build processes && unix

package main

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// TestGoingBackWhileHeld upgrades all nodes with a hold, takes them back to the last release, upgrades them again
// and finalizes. The load of upgradeWithQueues runs throughout, so the release has to read all that it stores.
func TestGoingBackWhileHeld(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds the last release")
	upgradeWithQueues(t, upgrade{release: proctest.LastRelease, level: proctest.LastReleaseLevel, held: true})
}

// tryAndGoBack upgrades all nodes while one of them holds the level, and then takes all of them back.
func (l *level10Load) tryAndGoBack(awaitProgress func(when string)) {
	f, t := l.fleet, l.t
	holder, released := f.node(2), f.node(2).via
	withoutHold := holder.args
	f.roll(l.load, func(s *server) {
		s.via = nil
		if s == holder {
			s.args = slices.Concat(withoutHold, []string{"--set", "upgrade.hold=true"})
		}
	}, func(s *server) {
		if s == holder {
			fail(t, exitFailed, "node 3 runs an older release", "", "cluster", "finalize", "--brokers", f.addresses[2])
		}
	})
	awaitProgress("while the level is held")
	l.awaitPendingFinalization()
	l.backups.take()
	verify := exec.CommandContext(t.Context(), proctest.ReleaseBinary(t, proctest.LastRelease), "backup", "verify", l.backups.dir)
	if out, err := verify.CombinedOutput(); err != nil {
		t.Errorf("the release verifies a backup of the held cluster: %v: %s", err, out)
	}

	holder.args = withoutHold
	f.roll(l.load, func(s *server) { s.via = released }, nil)
	awaitProgress("after going back")
}

// awaitPendingFinalization checks that the status shows a healthy cluster which waits for the operator.
func (l *level10Load) awaitPendingFinalization() {
	l.require("the status shows the pending finalization", func() error {
		r := fanfold(l.t, "", "cluster", "status", "-o", "json", "--brokers", l.fleet.addresses[0])
		var s admin.Status
		if err := json.Unmarshal([]byte(r.stdout), &s); err != nil || r.status != exitOK {
			return fmt.Errorf("status %d: %s%s", r.status, r.stdout, r.stderr)
		}
		pending := admin.FeatureLevel{Current: proctest.LastReleaseLevel, Available: node.FeatureLevel, Held: true, FinalizationPending: true}
		noted := slices.ContainsFunc(s.Notes, func(n admin.Finding) bool { return strings.Contains(n.Fix, "fanfold cluster finalize") })
		if s.FeatureLevel == nil || *s.FeatureLevel != pending || !noted {
			return fmt.Errorf("the status is %s", r.stdout)
		}
		return nil
	})
}

// finalize ends a hold that has outlasted its setting.
func (l *level10Load) finalize() {
	t, brokers := l.t, "--brokers="+l.fleet.addresses[0]
	l.awaitPendingFinalization()
	want(t, succeed(t, "", "cluster", "finalize", "--dry-run", brokers), "would rise", "Nothing was changed")
	l.awaitPendingFinalization()
	want(t, succeed(t, "", "cluster", "finalize", brokers), fmt.Sprintf("rose from %d to %d", proctest.LastReleaseLevel, node.FeatureLevel))
	want(t, succeed(t, "", "cluster", "finalize", brokers), "nothing to finalize")
}
