//go:build ci

package replication

import (
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// A new leader replaces a follower's newest segment with one that starts at the same offset but
// at a later index, because the commands before it take no offset. Retention or compaction that
// runs meanwhile must keep those commands: no snapshot covers them, and raft panics without them.
func TestCleanupDuringTruncationKeepsNewEntries(t *testing.T) {
	// With one processor, raft appends right after it has truncated, ahead of the waiting cleanup.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for name, cleanUp := range map[string]func(*testing.T, *Group){
		"retention":  func(_ *testing.T, g *Group) { g.DropBefore(1) },
		"compaction": func(t *testing.T, g *Group) { settleBelow(t, g, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, disk *breaker) {
				limits := rep.group.limits()
				limits.SegmentBytes = int64(len(batch(t, 2, 10))) // one batch in each segment
				rep.group.SetLimits(limits)

				// The snapshot ends at entry 2. Entry 3 is uncommitted and starts a segment at offset 1.
				p.insist(raft.AppendEntriesRequest{Term: 100, PrevLogEntry: 1, PrevLogTerm: 1, Entries: batches(t, 100, 2, 2, 3), LeaderCommitIndex: 2})
				synctest.Wait()
				settleBelow(t, rep.group, 0)

				gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && strings.Contains(op.Path, "journal") })
				gate.Shut()
				disk.set(gate.Inject)
				atOffset1 := batches(t, 101, 4, 0, 15)[1]
				entries := append(commands(101, 3, 13, 14), atOffset1)
				var running sync.WaitGroup
				running.Go(func() {
					p.insist(raft.AppendEntriesRequest{Term: 101, PrevLogEntry: 2, PrevLogTerm: 100, Entries: entries})
				})
				time.Sleep(100 * time.Millisecond) // virtual time: the truncation reaches the gate
				running.Go(func() { cleanUp(t, rep.group) })
				synctest.Wait()
				gate.Open()
				running.Wait()
				settleBelow(t, rep.group, 0) // waits for the cleanup

				p.insist(raft.AppendEntriesRequest{Term: 101, PrevLogEntry: 5, PrevLogTerm: 101, LeaderCommitIndex: 5})
				synctest.Wait()
				if ids := rep.ids(); !slices.Equal(ids, []uint64{2, 13, 14, 15}) {
					t.Errorf("applied: %v", ids)
				}
			})
		})
	}
}

// settleBelow takes a snapshot and settles the segments below offset.
func settleBelow(t *testing.T, g *Group, offset int64) {
	t.Helper()
	if err := g.Settle(t.Context(), offset); err != nil {
		t.Error(err)
	}
}
