package broker

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Committed offsets are checked against logs that may have lost records
// ([group.Machine.CheckOffsets]). Here the leaders of those partitions are asked.

const (
	// checkWait is how long one round of checks waits for the leaders of partitions.
	checkWait = 5 * time.Second
	// checkPause is the least time between two rounds.
	checkPause = 100 * time.Millisecond
	// epochsWait is how long a new coordinator waits to hear of the leaders of other partitions.
	// Until then it cannot know whose epochs have jumped. If its own log was restored or recovered,
	// theirs probably were too, and it waits for restoredEpochsWait.
	epochsWait         = 5 * time.Second
	restoredEpochsWait = 30 * time.Second
)

// groupLogs tells one coordinator about the logs of partitions (group.Logs). The shard's lock
// guards it.
type groupLogs struct {
	groups    *groups
	waitUntil time.Time // for leaders that are not known
}

// activated notes the leader epoch in which the coordinator begins.
func (l *groupLogs) activated(now time.Time, epoch int32) {
	l.waitUntil = now.Add(epochsWait)
	if epoch >= machine.RestoredEpochs {
		l.waitUntil = now.Add(restoredEpochsWait)
	}
}

func (l *groupLogs) LeaderEpoch(topic [16]byte, partition int32) (epoch int32, awaited bool) {
	n := l.groups.srv.node
	if n.Image().FeatureLevel() < node.CheckedOffsetsLevel {
		return 0, false
	}
	if epoch := n.Leader(topic, partition).Epoch; epoch > 0 {
		return epoch, false
	}
	return 0, time.Now().Before(l.waitUntil)
}

func (l *groupLogs) CheckWanted() {
	select {
	case l.groups.checkWanted <- struct{}{}:
	default:
	}
}

// runChecks checks offsets whenever somebody needs one that is unchecked, until the server
// closes.
func (g *groups) runChecks() {
	for {
		select {
		case <-g.checkWanted:
		case <-g.srv.stopped:
			return
		}
		ends, missing := map[group.LogEpoch]int64{}, map[group.LogEpoch]bool{}
		end := func(e group.LogEpoch) (int64, bool) {
			offset, known := ends[e]
			if !known {
				missing[e] = true
			}
			return offset, known
		}
		g.checkOffsets(end)
		if len(missing) > 0 {
			ends = g.askEpochEnds(missing)
			g.checkOffsets(end)
		}
		if !g.srv.sleep(checkPause) {
			return
		}
	}
}

// checkOffsets has this node's coordinators check their offsets.
func (g *groups) checkOffsets(end func(group.LogEpoch) (int64, bool)) {
	for _, one := range g.shards.All() {
		if !one.Leads() {
			continue
		}
		var moved []group.MovedOffset
		one.Tell(func(m *groupMachine) { moved = m.CheckOffsets(end) })
		for _, o := range moved {
			g.srv.log.Warn("a group had committed records that were lost in a restore or a recovery; it goes on with the first record that was written since",
				"group", clip(o.Group), "topic", o.Topic, "partition", o.Partition, "committed", o.From, "offset", o.To)
		}
	}
}

// askEpochEnds asks the leaders of partitions where epochs end. Those that do not answer are
// missing in the result.
func (g *groups) askEpochEnds(epochs map[group.LogEpoch]bool) map[group.LogEpoch]int64 {
	ctx, cancel := context.WithTimeout(g.srv.ctx, checkWait)
	defer cancel()
	var mu sync.Mutex
	var asked sync.WaitGroup
	var failure error
	ends := map[group.LogEpoch]int64{}
	for e := range epochs {
		asked.Add(1)
		ask := leaderAsk{kind: leaderEpochEnd, key: share.Key{Topic: e.Topic, Partition: e.Partition}, number: int64(e.Epoch)}
		g.srv.askLeader(ctx, ask, func(a leaderAnswer, err error) {
			defer asked.Done()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failure = err
				return
			}
			ends[e] = a.end
		})
	}
	asked.Wait()
	if failure != nil && g.srv.ctx.Err() == nil {
		g.srv.log.Warn("groups wait for their committed offsets, which cannot be checked against partitions that were restored or recovered",
			"partitions", len(epochs)-len(ends), "error", failure)
	}
	return ends
}

// epochEnd answers leaderEpochEnd.
func epochEnd(r Replica, epoch int32) (leaderAnswer, error) {
	_, end, err := r.EpochEndOffset(-1, epoch)
	if err == nil && (end < 0 || r.LeaderEpoch() <= epoch) {
		err = errors.New("another node leads the partition in a later epoch")
	}
	return leaderAnswer{end: end}, err
}
