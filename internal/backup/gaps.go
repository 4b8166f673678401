package backup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// gap is a range of offsets that a backup lacks.
type gap struct {
	From  int64  `json:"from"`
	End   int64  `json:"end"` // unknownEnd: the partition had no leader
	Cause string `json:"cause"`
}

const unknownEnd = math.MaxInt64

// Loss says what a backup, or a restore of it, lacks. With the zero value it lacks nothing.
type Loss struct {
	Missing []Missing `json:"missing,omitempty"`
	// Doubts name the transactions, moves and states that may be wrong because of that.
	Doubts []string `json:"doubts,omitempty"`
}

// Missing is some records of one partition.
type Missing struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	First     int64  `json:"first_offset"`
	Last      *int64 `json:"last_offset"` // nil: the whole partition
	Cause     string `json:"cause"`
	// Jobs has the names of the unfinished jobs among them, as ranges, by the group of their queue. Only a restore tells them.
	Jobs map[string][]string `json:"jobs,omitempty"`
}

func (m Missing) String() string {
	if m.Last == nil {
		return fmt.Sprintf("%s-%d, all records: %s", m.Topic, m.Partition, m.Cause)
	}
	return fmt.Sprintf("%s-%d, offsets %d to %d: %s", m.Topic, m.Partition, m.First, *m.Last, m.Cause)
}

// joinGaps sorts the gaps of a partition, and joins neighbours under the first one's cause.
func (p *part) joinGaps() {
	slices.SortFunc(p.Gaps, func(a, b gap) int { return cmp.Compare(a.From, b.From) })
	var joined []gap
	for _, g := range p.Gaps {
		if last := len(joined) - 1; last >= 0 && g.From <= joined[last].End {
			joined[last].End = max(joined[last].End, g.End)
		} else if g.From < g.End {
			joined = append(joined, g)
		}
	}
	p.Gaps = joined
}

func (p *part) hasGaps() bool { return len(p.Gaps) > 0 }

// lossOf describes the gaps of some partitions.
func (b *Backup) lossOf(parts []*part) (l Loss) {
	for _, p := range parts {
		t := b.image.TopicByID(p.Topic)
		for _, g := range p.Gaps {
			m := Missing{Topic: t.Name, Partition: p.Partition, First: g.From, Cause: g.Cause}
			if g.End != unknownEnd {
				m.Last = new(g.End - 1)
			}
			l.Missing = append(l.Missing, m)
		}
		if p.hasGaps() {
			l.Doubts = append(l.Doubts, b.doubts(t, p)...)
		}
	}
	slices.Sort(l.Doubts)
	l.Doubts = slices.Compact(l.Doubts)
	return l
}

// doubts returns what else depends on a partition with gaps.
func (b *Backup) doubts(t *cluster.Topic, p *part) (all []string) {
	switch {
	case t.Name == node.TransactionsTopic:
		return []string{"transactions that were open may stay open, or be committed in only some partitions; see: fanfold transaction find-hanging --silent-for 1m"}
	case t.Name == node.ShareStateTopic:
		for _, q := range b.queuesWithStateIn(p) {
			all = append(all, fmt.Sprintf("%s may run finished jobs again, and may lack jobs that were redriven", q))
		}
		return all
	case t.Internal:
		return []string{fmt.Sprintf("some groups may lack what they keep in %s, such as offsets or the ids of duplicates", t.Name)}
	}
	if b.image.Topic(node.TransactionsTopic) != nil {
		all = append(all, fmt.Sprintf("transactions that wrote the missing records of %s are there only in part", b.nameOf(p)))
	}
	for q := range b.image.QueuesOfTopic(t.Name) {
		if to := q.DeadLetterTarget(); to != "" {
			all = append(all, fmt.Sprintf("jobs that were redriven from %s to %s may be in neither", to, queuewire.Queue(q.QueueKey)))
		}
		all = append(all, fmt.Sprintf("jobs that a worker or an exchange has passed on to %s may be finished at their source, and missing there", queuewire.Queue(q.QueueKey)))
	}
	for q := range b.image.QueuesWithTarget(t.Name) {
		if !strings.EqualFold(q.Configs[setting.DeadLettersTo], setting.ToRouter) {
			all = append(all, fmt.Sprintf("dead letters that have moved from %s to %s may be in neither", queuewire.Queue(q.QueueKey), t.Name))
		}
	}
	return all
}

// stateParts returns the partitions that have the states of a queue.
func (b *Backup) stateParts(group string, t *cluster.Topic) (parts []*part) {
	states := b.image.Topic(node.ShareStateTopic)
	for number := 0; states != nil && number < len(t.Partitions); number++ {
		p := b.partOf(states, queue.StatePartitionOf(states, share.Key{Group: group, Topic: t.ID, Partition: int32(number)}))
		if !slices.Contains(parts, p) {
			parts = append(parts, p)
		}
	}
	return parts
}

func (b *Backup) queuesWithStateIn(p *part) (all []queuewire.Queue) {
	for t := range b.image.Topics() {
		for q := range b.image.QueuesOfTopic(t.Name) {
			if slices.Contains(b.stateParts(q.Group, t), p) {
				all = append(all, queuewire.Queue(q.QueueKey))
			}
		}
	}
	return all
}

// lossWithJobs is lossOf with the names of the jobs. For that it reads the states of the queues.
func (b *Backup) lossWithJobs(ctx context.Context, parts []*part) Loss {
	l := b.lossOf(parts)
	r := &reader{Backup: b}
	known := map[*cluster.Queue][]share.State{}
	for i := range l.Missing {
		m := &l.Missing[i]
		m.Jobs = map[string][]string{}
		for q := range b.image.QueuesOfTopic(m.Topic) {
			if known[q] == nil {
				known[q], _ = r.queueStates(ctx, q, b.image.Topic(m.Topic)) // after an error, more jobs count as unfinished
			}
			if names := r.unfinished(&known[q][m.Partition], m); len(names) > 0 {
				m.Jobs[q.Group] = names
			}
		}
	}
	return l
}

// unfinished names the jobs among missing records.
func (r *reader) unfinished(s *share.State, m *Missing) (names []string) {
	end := int64(unknownEnd)
	if m.Last != nil {
		end = *m.Last + 1
	}
	next := max(m.First, s.Start)
	upTo := func(end int64) {
		first := queuewire.JobName{Topic: m.Topic, Partition: m.Partition, Offset: next}.String()
		switch {
		case end == unknownEnd:
			names = append(names, "any from "+first+" on")
		case end == next+1:
			names = append(names, first)
		case end > next:
			names = append(names, fmt.Sprintf("%s to %d", first, end-1))
		}
	}
	for _, b := range s.Batches {
		if _, finished := r.jobAt(s, b.First); finished && b.Last >= next && b.First < end {
			upTo(b.First)
			next = b.Last + 1
		}
	}
	upTo(end)
	return names
}
