package jobs

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Describe returns a queue's full state and findings. It omits configs and dead letters that the user may not see, and
// gives the reason in Hidden. Dead letters are not counted if mayCount, which may be nil, returns false for the
// dead-letter queue.
func Describe(ctx context.Context, c Cluster, q Queue, mayCount func(Queue) bool) (*QueueState, error) {
	f, err := c.Facts(ctx, q, Want{Details: queuewire.Details{Counts: true, Partial: true, Configs: true, Workers: true}, Members: true})
	if err != nil {
		return nil, err
	}
	s, err := StateOf(&f.Described)
	if err != nil {
		return nil, err
	}
	s.DeadTopic = s.AllConfigs.DeadTopic()
	s.Hidden = s.ConfigsDenied
	s.Members = []queuewire.Member{}
	s.Workers = append([]queuewire.Worker{}, s.Workers...)
	s.WorkerCount = &s.NumWorkers
	if s.NoTopic {
		s.Findings = []Finding{withoutTopic}
		return s, nil
	}
	s.State = f.Coordinated.State
	for _, m := range f.Coordinated.Members {
		if i := slices.IndexFunc(m.Assigned, func(t queuewire.MemberPartitions) bool { return t.Topic == q.Topic }); i >= 0 {
			m.Assigned = m.Assigned[i : i+1]
			s.addMember(m)
		}
	}
	if err := s.countDead(ctx, c, mayCount); IsDenied(err) {
		s.Hidden = err
	} else if err != nil {
		return nil, err
	}
	s.countInTransaction(ctx, c)
	s.collectFindings(c.Now())
	return s, nil
}

// addMember adds a group member. The member may be missing from the reported workers, because only Fanfold brokers
// report workers, and only after their first fetch.
func (s *QueueState) addMember(m queuewire.Member) {
	s.Members = append(s.Members, m)
	if s.NumWorkers == len(s.Workers) && !slices.ContainsFunc(s.Workers, func(w queuewire.Worker) bool { return w.ID == m.ID }) {
		s.Workers = append(s.Workers, queuewire.Worker{ID: m.ID, Protocol: queuewire.Kafka, Name: m.ClientID, Address: strings.TrimPrefix(m.Host, "/"), Node: -1})
		s.NumWorkers++
	}
}

// countDead counts the queue's unfinished dead letters. Dead letters that are unreadable or beyond MostCounted are
// assumed to belong to this queue.
func (s *QueueState) countDead(ctx context.Context, c Cluster, mayCount func(Queue) bool) error {
	if s.DeadTopic == "" {
		return nil
	}
	if mayCount != nil && !mayCount(holderOf(s.DeadTopic)) {
		return Denied(kerr.GroupAuthorizationFailed, "describe group "+s.DeadTopic+" and its topic")
	}
	total, err := s.allDeadLetters(ctx, c)
	if s.deadMissing = errors.Is(err, kerr.UnknownTopicOrPartition); s.deadMissing {
		return nil
	}
	s.Dead = total
	if count(total) > 0 {
		var own int64
		own, s.deadUnread = deadCountOfQueue(s.Key(), deadCountsOf(ctx, c, s.DeadTopic, MostCounted), *total)
		s.Dead = new(own + s.deadUnread)
	}
	return err
}

// allDeadLetters counts the records of the dead-letter topic that its holder has not finished. Without a holder, all
// count, and deadUnheld is set. The number is nil if a partition cannot be counted.
func (s *QueueState) allDeadLetters(ctx context.Context, c Cluster) (*int64, error) {
	f, err := c.Facts(ctx, holderOf(s.DeadTopic), Want{Details: queuewire.Details{Counts: true, Partial: true}})
	s.deadUnheld = errors.Is(err, kerr.GroupIDNotFound)
	if err == nil {
		holder, err := StateOf(&f.Described)
		if err != nil {
			return nil, err
		}
		if holder.Incomplete {
			return nil, nil
		}
		if holder.Ready != nil {
			return new(holder.Unfinished()), nil
		}
	} else if !s.deadUnheld {
		return nil, err
	}
	log, err := LogOf(ctx, c, s.DeadTopic, Want{Offsets: true})
	if err != nil || slices.ContainsFunc(log.Partitions, func(p Extent) bool { return p.Err != nil }) {
		return nil, err
	}
	var total int64
	for _, p := range log.Partitions {
		total += p.End - p.Start
	}
	return &total, nil
}

// countInTransaction finds out how many of the blocked jobs are behind an open transaction.
func (s *QueueState) countInTransaction(ctx context.Context, c Cluster) {
	if count(s.Blocked) == 0 || s.AllConfigs.Value(setting.Isolation) != "read_committed" {
		return
	}
	if !setting.OrdersByKey(s.AllConfigs.Value) {
		s.inTransaction = *s.Blocked
		return
	}
	// Read the end offsets before the stable offsets, so that records published in between are not counted. Failed
	// partitions are skipped.
	all, err := LogOf(ctx, c, s.Topic, Want{Offsets: true})
	if err != nil {
		return
	}
	committed, err := LogOf(ctx, c, s.Topic, Want{Offsets: true, Committed: true})
	for _, p := range s.Partitions {
		if err != nil || !all.Has(p.Partition) || !committed.Has(p.Partition) {
			continue
		}
		if whole, stable := all.Partitions[p.Partition], committed.Partitions[p.Partition]; whole.Err == nil && stable.Err == nil {
			s.inTransaction += min(max(0, whole.End-stable.End), count(p.Blocked))
		}
	}
}

// WaitsFor returns the queue-wide reason why ready or blocked jobs are waiting. It applies to jobs without a more
// specific reason.
func (s *QueueState) WaitsFor(state string) string {
	switch blocked := count(s.Blocked); {
	case state != queuewire.Blocked.String() && s.Paused:
		return "the queue to be resumed"
	case state != queuewire.Blocked.String():
		return "a free worker"
	case s.ConfigsDenied != nil || s.inTransaction > 0 && s.inTransaction < blocked:
		return "an earlier job with its key, or an open transaction"
	case s.inTransaction > 0:
		return "an open transaction"
	}
	return "an earlier job with its key"
}
