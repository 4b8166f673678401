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
	goBackWhileHeld(t, proctest.LastRelease, proctest.LastReleaseLevel)
}

// TestGoingBackSkipsARelease does the same for a cluster that is upgraded straight from 0.5.
func TestGoingBackSkipsARelease(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	goBackWhileHeld(t, proctest.MirrorsRelease, proctest.MirrorsReleaseLevel)
}

func goBackWhileHeld(t *testing.T, release string, level int) {
	hold := func(l *level10Load, awaitProgress func(when string)) { l.tryAndGoBack(release, level, awaitProgress) }
	upgradeWithQueues(t, upgrade{release: release, level: level, hold: hold})
}

// TestUpgradeOfAHeldCluster upgrades a cluster of the last release whose own upgrade from 0.5 was never finalized.
// The hold must last, both ways back must stay open, and one finalization must reach today's level.
func TestUpgradeOfAHeldCluster(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	upgradeWithQueues(t, upgrade{release: proctest.MirrorsRelease, level: proctest.MirrorsReleaseLevel, hold: (*level10Load).tryTwoReleasesAndGoBack})
}

// tryTwoReleasesAndGoBack takes a 0.5 cluster to the last release with a hold, and on to today's program without the
// setting. Then it goes back to 0.5, one release at a time, and forward to the last release again.
func (l *level10Load) tryTwoReleasesAndGoBack(awaitProgress func(when string)) {
	f, t := l.fleet, l.t
	oldest, last := viaRelease(t, proctest.MirrorsRelease), viaRelease(t, proctest.LastRelease)
	rollTo := func(via []string, when string) {
		f.roll(l.load, func(s *server) { s.via = via }, nil)
		awaitProgress(when)
	}

	holder := f.node(1)
	withoutHold := holder.args
	holder.args = slices.Concat(withoutHold, []string{"--set", "upgrade.hold=true"})
	rollTo(last, "while the last release holds the level")
	holder.args = withoutHold
	l.awaitPendingFinalization(proctest.MirrorsReleaseLevel, proctest.LastReleaseLevel)

	f.roll(l.load, func(s *server) { s.via = nil }, func(s *server) {
		if s == f.node(2) { // all nodes support the last release's level, but the upgrade must be finished first
			fail(t, exitFailed, "node 3 runs an older release", "", "cluster", "finalize", "--brokers", f.addresses[2])
		}
	})
	awaitProgress("while today's program keeps the hold")
	l.awaitPendingFinalization(proctest.MirrorsReleaseLevel, node.FeatureLevel)

	rollTo(last, "after going back one release")
	rollTo(oldest, "after going back two releases")
	rollTo(last, "with the last release again")
}

// tryAndGoBack upgrades all nodes while one of them holds the level, and then takes all of them back.
func (l *level10Load) tryAndGoBack(release string, level int, awaitProgress func(when string)) {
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
	l.awaitPendingFinalization(level, node.FeatureLevel)
	l.backups.take()
	verify := exec.CommandContext(t.Context(), proctest.ReleaseBinary(t, release), "backup", "verify", l.backups.dir)
	if out, err := verify.CombinedOutput(); err != nil {
		t.Errorf("the release verifies a backup of the held cluster: %v: %s", err, out)
	}

	holder.args = withoutHold
	f.roll(l.load, func(s *server) { s.via = released }, nil)
	awaitProgress("after going back")
}

// awaitPendingFinalization checks that the status shows a healthy cluster which waits for the operator, and that
// it names the release to which the nodes can go back.
func (l *level10Load) awaitPendingFinalization(held, available int) {
	wayBack := map[int]string{proctest.MirrorsReleaseLevel: "rolled back to Fanfold 0.5", proctest.LastReleaseLevel: "rolled back to Fanfold 0.6"}[held]
	l.require("the status shows the pending finalization", func() error {
		r := fanfold(l.t, "", "cluster", "status", "-o", "json", "--brokers", l.fleet.addresses[0])
		var s admin.Status
		if err := json.Unmarshal([]byte(r.stdout), &s); err != nil || r.status != exitOK {
			return fmt.Errorf("status %d: %s%s", r.status, r.stdout, r.stderr)
		}
		pending := admin.FeatureLevel{Current: uint16(held), Available: uint16(available), Held: true, FinalizationPending: true}
		noted := slices.ContainsFunc(s.Notes, func(n admin.Finding) bool {
			return strings.Contains(n.What, wayBack) && strings.Contains(n.Fix, "fanfold cluster finalize")
		})
		if s.FeatureLevel == nil || *s.FeatureLevel != pending || !noted {
			return fmt.Errorf("the status is %s", r.stdout)
		}
		return nil
	})
}

// finalize ends a hold that has outlasted its setting.
func (l *level10Load) finalize(held int) {
	t, brokers := l.t, "--brokers="+l.fleet.addresses[0]
	l.awaitPendingFinalization(held, node.FeatureLevel)
	want(t, succeed(t, "", "cluster", "finalize", "--dry-run", brokers), "would rise", "Nothing was changed")
	l.awaitPendingFinalization(held, node.FeatureLevel)
	want(t, succeed(t, "", "cluster", "finalize", brokers), fmt.Sprintf("rose from %d to %d", held, node.FeatureLevel))
	want(t, succeed(t, "", "cluster", "finalize", brokers), "nothing to finalize")
}
