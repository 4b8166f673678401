package adviser

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
)

// stallsWait is how long Stops waits for other nodes. It is short, because `queue list` waits for it.
const stallsWait = time.Second

// queueReadings returns the facts about the queues of a share group.
func (r *adviceRound) queueReadings(u *group.Usage) (readings []advice.QueueReading) {
	for _, t := range u.Begun {
		if r.isPaused(u.ID, t.Name) {
			continue // it is not meant to deliver
		}
		q := sharehub.Queue{Group: u.ID, Topic: t.ID}
		reading := advice.QueueReading{Topic: t.Name, Waits: r.roll.Waits[q]}
		for _, n := range r.image.Nodes() {
			if report := r.queues[queueOfNode{q, n.ID}]; report != nil {
				reading.Flows = append(reading.Flows, report.Flows...)
				reading.Leaders = append(reading.Leaders, report.LeaderReading)
				reading.Locked += report.Locked
			}
		}
		if reading.Locked > 0 {
			name := queuewire.Queue{Topic: t.Name, Group: u.ID}
			c := &r.service.Effective(name, catalog.Configs(r.image, name)).Share
			reading.JobTime = units.Millis(max(int64(c.LockMillis), c.MaxRunningMillis))
		}
		readings = append(readings, reading)
	}
	queues := 0
	for range r.image.QueuesOfGroup(u.ID) {
		queues++
	}
	for i := range readings {
		readings[i].OthersUnread = len(readings) < queues
	}
	return readings
}

// logStalls logs the stalls of a group that have started or ended. Both are warnings, so that a log
// which shows the start also shows the end.
func (a *Adviser) logStalls(group string, before, now []queuewire.Stall) {
	has := func(stalls []queuewire.Stall, topic string) bool {
		return slices.ContainsFunc(stalls, func(s queuewire.Stall) bool { return s.Topic == topic })
	}
	for _, s := range now {
		if !has(before, s.Topic) {
			a.host.Log.Warn("a queue is stalled", "topic", s.Topic, "group", group, "cause", s.String(), "remedy", s.Remedy)
		}
	}
	for _, s := range before {
		if !has(now, s.Topic) {
			a.host.Log.Warn("a queue is no longer reported as stalled", "topic", s.Topic, "group", group, "lasted", a.host.Now().Sub(s.Since).Round(time.Second))
		}
	}
}

// stalled returns the advice for the groups of this node that have a stalled, stuck or failing queue.
func (a *Adviser) stalled() (stalled []advice.Advice) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, g := range a.mu.groups {
		if len(g.now.Stalls)+len(g.now.Stuck)+len(g.now.Failing) > 0 {
			stalled = append(stalled, g.now)
		}
	}
	return stalled
}

// Findings reports the stalled queues of the groups that this node coordinates.
func (a *Adviser) Findings() (found []finding.Finding) {
	for _, g := range a.stalled() {
		for _, s := range g.Stalls {
			q := queuewire.Queue{Topic: s.Topic, Group: g.Group}
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
				What: fmt.Sprintf("%s is stalled: %s", q, &s),
				Fix:  cmp.Or(s.Remedy, "see the details: fanfold queue describe "+q.Args()),
			})
		}
	}
	return found
}

// Stop says how a queue has stopped. It is never both stalled and stuck.
type Stop struct {
	Stall   *queuewire.Stall
	Stuck   *queuewire.Trouble
	Failing *queuewire.Trouble
}

// Stops returns the stalled, stuck and failing queues that the coordinators of some groups know of. That may include queues
// of other groups. It leaves out coordinators that do not respond.
func (a *Adviser) Stops(ctx context.Context, groups []string) map[queuewire.Queue]Stop {
	stops := map[queuewire.Queue]Stop{}
	add := func(all []advice.Advice) {
		for i := range all {
			for _, s := range all[i].Stalls {
				stops[queuewire.Queue{Topic: s.Topic, Group: all[i].Group}] = Stop{Stall: &s}
			}
			for _, s := range all[i].Stuck {
				stops[queuewire.Queue{Topic: s.Topic, Group: all[i].Group}] = Stop{Stuck: &s}
			}
			for _, f := range all[i].Failing {
				q := queuewire.Queue{Topic: f.Topic, Group: all[i].Group}
				stop := stops[q]
				stop.Failing = &f
				stops[q] = stop
			}
		}
	}
	add(a.stalled())
	t := a.node.Image().Topic(coordinators.OffsetsTopic)
	if t == nil || len(t.Partitions) == 0 {
		return stops
	}
	others := map[int32]bool{}
	for _, id := range groups {
		leader := a.node.Leader(t.ID, int32(shard.PartitionOf(id, len(t.Partitions)))).Node
		if leader >= 0 && leader != a.node.NodeID() && a.node.Alive(leader) {
			others[leader] = true
		}
	}
	ctx, cancel := context.WithTimeout(ctx, stallsWait)
	defer cancel()
	a.peers.AskEach(ctx, slices.Collect(maps.Keys(others)), []byte{byte(peercall.Figures), askAdvice, onlyStalled}, func(_ int32, b []byte) {
		var all []advice.Advice
		if json.Unmarshal(b, &all) == nil {
			add(all)
		}
	})
	return stops
}
