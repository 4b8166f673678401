package backup

import (
	"context"
	"fmt"
	"sort"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// reader reads the records of a backup as a consumer of committed records would after a restore.
type reader struct {
	*Backup
	// committing has the producers whose transactions were committed at the cut, and may still lack markers.
	committing map[int64]bool
}

type visitor func(h *record.Header, r *record.Record) error

func (b *Backup) newReader(ctx context.Context) (*reader, error) {
	r := &reader{Backup: b, committing: map[int64]bool{}}
	byID := map[string]int64{}
	err := r.replay(ctx, b.partsOf(node.TransactionsTopic), func(_ *record.Header, rec *record.Record) error {
		delete(byID, string(rec.Key))
		if _, err := stored.ParseTransactionKey(rec.Key); err != nil || rec.Value == nil {
			return err
		}
		v, err := stored.ParseTransactionValue(rec.Value)
		if err == nil && transaction.State(v.State) == transaction.PrepareCommit {
			byID[string(rec.Key)] = v.ProducerID
		}
		return err
	})
	for _, producer := range byID {
		r.committing[producer] = true
	}
	return r, err
}

// partsOf returns the partitions of a topic, if the backup has it.
func (b *Backup) partsOf(topic string) (parts []*part) {
	t := b.image.Topic(topic)
	for number := 0; t != nil && number < len(t.Partitions); number++ {
		parts = append(parts, b.partOf(t, number))
	}
	return parts
}

// replay visits all records of some partitions of the broker's own topics.
func (r *reader) replay(ctx context.Context, parts []*part, visit visitor) error {
	for _, p := range parts {
		if err := r.records(ctx, p, 0, &Progress{}, visit, nil); err != nil {
			return err
		}
	}
	return nil
}

// records visits the records of a partition from an offset on. A batch that cannot be decoded goes to unreadable, or is an error if that is nil.
func (r *reader) records(ctx context.Context, p *part, from int64, progress *Progress, visit visitor, unreadable func(*record.Header, error)) error {
	state, err := p.state()
	if err != nil {
		return err
	}
	from = max(from, state.LogStart)
	visitBatch := func(state *partition.State, h *record.Header, batch []byte) error {
		if state.Hides(h) || state.Undecided(h) && !r.committing[h.ProducerID] {
			return nil
		}
		for rec, err := range record.Records(batch, record.Limits{}) {
			if err != nil && unreadable != nil {
				unreadable(h, err)
				break
			}
			if err == nil && h.RecordOffset(rec) >= from {
				err = visit(h, rec)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	visitAll := func(state *partition.State, batches []byte) error {
		return log.EachBatch(batches, func(h *record.Header, batch []byte) error { return visitBatch(state, h, batch) })
	}
	err = r.readTiered(ctx, p, state, from, progress, visitAll)
	for i := 0; i < len(p.Segments) && err == nil; i++ {
		err = r.readSegment(ctx, &p.Segments[i], max(from, state.LocalStart()), progress, func(batches []byte) error { return visitAll(state, batches) })
	}
	if err != nil {
		return fmt.Errorf("%s: %w", r.nameOf(p), err)
	}
	return nil
}

// queueStates returns the state of a queue in each partition of its topic.
func (r *reader) queueStates(ctx context.Context, q *cluster.Queue, t *cluster.Topic) ([]share.State, error) {
	m := sharestate.New(nil)
	err := r.replay(ctx, r.stateParts(q.Group, t), func(h *record.Header, rec *record.Record) error {
		if k, err := stored.ParseShareStateKey(rec.Key); err != nil || k.Group != q.Group || k.Topic != t.ID {
			return err
		}
		return m.Replay(h, rec)
	})
	leftOver := r.image.DeletedQueue(q.Group, t.ID) != nil // the states are those of an earlier queue
	states := make([]share.State, len(t.Partitions))
	for number := range states {
		if l := m.Stored(share.Key{Group: q.Group, Topic: t.ID, Partition: int32(number)}); l.Known && !leftOver {
			states[number] = l.State.State()
		} else if q.TopicID == t.ID && number < len(q.Start) {
			states[number].Start = q.Start[number]
		}
	}
	return states, err
}

// jobAt returns what a state says about the job at an offset, and whether that is finished.
func (r *reader) jobAt(s *share.State, offset int64) (_ share.Batch, finished bool) {
	i := sort.Search(len(s.Batches), func(i int) bool { return s.Batches[i].Last >= offset })
	if i == len(s.Batches) || s.Batches[i].First > offset {
		return share.Batch{}, false
	}
	b := s.Batches[i]
	finished = b.Status == share.Acknowledged || b.Status == share.Archived || b.Stop == share.Cancelled
	return b, finished || b.Transaction.ID != "" && r.committing[b.Transaction.Producer]
}
