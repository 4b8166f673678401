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

// TestGoingBackSkipsARelease does the same for a cluster that is upgraded straight from 0.5, 0.6 or 0.7.
func TestGoingBackSkipsARelease(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	t.Run("0.7", func(t *testing.T) { goBackWhileHeld(t, proctest.ResultsRelease, proctest.ResultsReleaseLevel) })
	t.Run("0.6", func(t *testing.T) { goBackWhileHeld(t, proctest.HistoriesRelease, proctest.HistoriesReleaseLevel) })
	t.Run("0.5", func(t *testing.T) { goBackWhileHeld(t, proctest.MirrorsRelease, proctest.MirrorsReleaseLevel) })
}

func goBackWhileHeld(t *testing.T, release string, level int) {
	hold := func(l *level10Load, awaitProgress func(when string)) { l.tryAndGoBack(release, level, awaitProgress) }
	upgradeWithQueues(t, upgrade{release: release, level: level, hold: hold})
}

// TestUpgradeOfAHeldCluster upgrades a cluster whose previous upgrade was never finalized.
// The hold must last, both ways back must stay open, and one finalization must reach today's level.
func TestUpgradeOfAHeldCluster(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	for _, c := range []heldUpgrade{
		{"0.7 to the last release", proctest.ResultsRelease, proctest.ResultsReleaseLevel, proctest.LastRelease, proctest.LastReleaseLevel},
		{"0.6 to the last release", proctest.HistoriesRelease, proctest.HistoriesReleaseLevel, proctest.LastRelease, proctest.LastReleaseLevel},
		{"0.5 to the last release", proctest.MirrorsRelease, proctest.MirrorsReleaseLevel, proctest.LastRelease, proctest.LastReleaseLevel},
		{"0.5 to 0.6", proctest.MirrorsRelease, proctest.MirrorsReleaseLevel, proctest.HistoriesRelease, proctest.HistoriesReleaseLevel},
	} {
		t.Run(c.name, func(t *testing.T) {
			hold := func(l *level10Load, awaitProgress func(when string)) { l.tryTwoReleasesAndGoBack(c, awaitProgress) }
			upgradeWithQueues(t, upgrade{release: c.from, level: c.fromLevel, hold: hold})
		})
	}
}

// heldUpgrade is an upgrade between two releases that was never finalized. from and to are their commits.
type heldUpgrade struct {
	name      string
	from      string
	fromLevel int
	to        string
	toLevel   int
}

// tryTwoReleasesAndGoBack takes a cluster to a later release with a hold, and on to today's program without the
// setting. Then it goes back in the same two steps, and forward to the later release again.
func (l *level10Load) tryTwoReleasesAndGoBack(u heldUpgrade, awaitProgress func(when string)) {
	f, t := l.fleet, l.t
	oldest := viaRelease(t, u.from)
	later := viaRelease(t, u.to)
	rollTo := func(via []string, when string) {
		f.roll(l.load, func(s *server) { s.via = via }, nil)
		awaitProgress(when)
	}

	holder := f.node(1)
	withoutHold := holder.args
	holder.args = slices.Concat(withoutHold, []string{"--set", "upgrade.hold=true"})
	rollTo(later, "while the later release holds the level")
	holder.args = withoutHold
	l.awaitPendingFinalization(u.fromLevel, u.toLevel)

	f.roll(l.load, func(s *server) { s.via = nil }, func(s *server) {
		if s == f.node(2) { // all nodes support the later release's level, but the upgrade must be finished first
			fail(t, exitFailed, "node 3 runs an older release", "", "cluster", "finalize", "--brokers", f.addresses[2])
		}
	})
	awaitProgress("while today's program keeps the hold")
	l.awaitPendingFinalization(u.fromLevel, node.FeatureLevel)

	rollTo(later, "after going back one release")
	rollTo(oldest, "after going back two releases")
	rollTo(later, "with the later release again")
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
	wayBack := map[int]string{
		proctest.MirrorsReleaseLevel:   "rolled back to Fanfold 0.5",
		proctest.HistoriesReleaseLevel: "rolled back to Fanfold 0.6",
		proctest.ResultsReleaseLevel:   "rolled back to Fanfold 0.7",
		proctest.LastReleaseLevel:      "rolled back to Fanfold 0.8",
	}[held]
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
