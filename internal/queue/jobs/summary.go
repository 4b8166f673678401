package jobs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/text/units"
)

// QueueSummary is a queue with its dead letters and its advice.
type QueueSummary struct {
	*QueueState
	// Scaling is nil if the group has no workers, no jobs that move and no problem.
	Scaling *advice.Advice
	// Troubles holds the findings worth showing in a list, the most severe first.
	Troubles []Finding

	// hasDead is true if this queue's jobs are counted as the dead jobs of other queues.
	hasDead bool
}

// Summarize prepares a list of queues for display. Dead letters are counted under the queues that they came from. A
// dead-letter queue is listed only if it has workers or is an independent queue, as in SQS. active maps each group to
// its advice.
func Summarize(ctx context.Context, c Cluster, queues []QueueState, active map[string]*advice.Advice) []QueueSummary {
	ofDead, users := map[string]*QueueState{}, map[string]int{}
	// likelyDead holds the default dead-letter topic of each queue whose configs are hidden.
	likelyDead := map[string]bool{}
	for i := range queues {
		s := &queues[i]
		s.DeadTopic = s.AllConfigs.DeadTopic()
		users[s.DeadTopic]++
		if s.ConfigsDenied != nil {
			likelyDead["dlq."+s.Topic] = true
		}
	}
	for i := range queues {
		if s := &queues[i]; users[s.Topic] > 0 && s.Group == s.Topic {
			ofDead[s.Topic] = s
		}
	}
	summaries := make([]QueueSummary, 0, len(queues)-len(ofDead))
	for i := range queues {
		s := QueueSummary{QueueState: &queues[i], Scaling: active[queues[i].Group]}
		s.hasDead = ofDead[s.Topic] == s.QueueState || likelyDead[s.Topic] && s.Group == s.Topic
		idle := s.State == "Empty" || s.State == "" && (s.Scaling == nil || s.Scaling.Consumers == 0)
		if s.hasDead && s.OfDead && !s.NoTopic && idle && count(s.Locked) == 0 {
			continue
		}
		if dead := ofDead[s.DeadTopic]; dead != nil && dead.Ready != nil {
			s.Dead, s.DeadShared = new(dead.Unfinished()), users[s.DeadTopic] > 1 || !dead.OfDead // an ordinary queue may also hold directly published jobs
		}
		summaries = append(summaries, s)
	}
	splitSharedDead(ctx, c, summaries)
	for i := range summaries {
		summaries[i].findTroubles(c.Now())
	}
	return summaries
}

// CountDead sets DeadTopic and Dead in a list of all queues. Dead stays nil if the list lacks the dead-letter queue.
func CountDead(ctx context.Context, c Cluster, queues []QueueState) {
	Summarize(ctx, c, queues, nil) // the summaries point into queues
}

// splitSharedDead counts dead letters per queue where queues share a dead-letter topic. The console polls every few
// seconds, so the limits are lower than MostCounted and apply to all topics combined.
func splitSharedDead(ctx context.Context, c Cluster, summaries []QueueSummary) {
	sharing := map[string][]*QueueSummary{}
	for i := range summaries {
		if s := &summaries[i]; s.DeadShared && count(s.Dead) > 0 {
			sharing[s.DeadTopic] = append(sharing[s.DeadTopic], s)
		}
	}
	maps.DeleteFunc(sharing, func(_ string, queues []*QueueSummary) bool { return len(queues) == 1 })
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	left := queuewire.Amount{Records: 10_000, Bytes: 16 << 20}
	for _, topic := range slices.Sorted(maps.Keys(sharing)) {
		counts := deadCountsOf(ctx, c, topic, left)
		left.Records -= counts.Counted.Records
		left.Bytes -= counts.Counted.Bytes
		for _, s := range sharing[topic] {
			own, unread := deadCountOfQueue(s.Key(), counts, *s.Dead)
			s.Dead, s.DeadShared = new(own+unread), unread > 0
		}
	}
}

func (s *QueueSummary) findTroubles(now time.Time) {
	add := func(kind Kind, grave bool, format string, args ...any) {
		s.Troubles = append(s.Troubles, Finding{Kind: kind, Grave: grave, What: fmt.Sprintf(format, args...)})
	}
	if i := slices.IndexFunc(s.Partitions, func(p QueuePartition) bool { return p.Note != "" }); i >= 0 {
		add(Unavailable, true, "partition %d: %s", s.Partitions[i].Partition, s.Partitions[i].Note)
	}
	s.Troubles = append(s.Troubles, s.stallFindings(now)...)
	s.Troubles = append(s.Troubles, s.workFindings()...)
	if s.pushWaits() {
		add(NotPushed, true, "%s", s.Push.Problem)
	}
	s.Troubles = append(s.Troubles, s.cutOffFindings()...)
	if s.NoTopic {
		s.Troubles = append(s.Troubles, withoutTopic)
	}
	if f, ok := GroupFinding(s.Scaling); ok && f.Kind != NoConsumers {
		s.Troubles = append(s.Troubles, f)
	}
	if n := count(s.Dead); n > 0 && s.DeadShared {
		add(DeadJobs, true, "%s has %s from this queue or others", s.DeadTopic, units.Plural(n, "dead letter"))
	} else if n > 0 {
		add(DeadJobs, true, "it has %s", units.Plural(n, "dead job"))
	} else if s.died {
		s.Troubles = append(s.Troubles, jobsDying)
	}
	switch {
	case s.Mirror:
		add(OnMirror, false, onMirror)
	case s.Paused && s.Incomplete:
		add(Paused, false, "it is paused")
	case s.Paused:
		add(Paused, false, "it is paused, with %s ready", units.Plural(count(s.Ready), "job"))
	case s.hasDead: // a worker would take the dead letters away
	case s.waitsForWorkers() && (s.Registered || s.Scaling == nil || s.Scaling.Consumers == 0):
		add(NoWorkers, false, "it has %s ready, and no worker", units.Plural(count(s.Ready), "job"))
	}
	if len(s.atLockLimit()) > 0 {
		add(LockLimit, false, "its workers have reached the limit on locked jobs")
	}
	if i := slices.IndexFunc(s.Partitions, func(p QueuePartition) bool { return p.Warning != "" }); i >= 0 {
		add(Warning, count(s.Dying) > 0, "%s", s.Partitions[i].Warning)
	}
	slices.SortStableFunc(s.Troubles, CompareFindings)
}
