package queueapi

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// FindDuplicates reports which of a Kafka producer's records are duplicates. Other publishers get this information
// from Publish.
//
// Looking up an id also claims it, and a claim for a record that does not exist would cause a later job to be
// dropped. So the caller supplies only positions, and the broker reads the ids and timestamps from the log. The
// records' contents are not revealed, so the caller needs no permission to read them.
func (s *Service) FindDuplicates(ctx context.Context, c Caller, ask queuewire.FindDuplicates) (found queuewire.FoundDuplicates, _ error) {
	q := Queue{Topic: ask.Topic, Group: ask.Topic}
	if len(ask.Records) > queuewire.MaxDuplicateChecks {
		return found, errorf(Invalid, "one call checks up to %d records for duplicates, not %d", queuewire.MaxDuplicateChecks, len(ask.Records))
	}
	if err := checkNames(q); err != nil {
		return found, err
	}
	if err := s.Allow(c, Need{queue.OpPublish, q}); err != nil {
		return found, err
	}
	t, err := s.topicOf(ctx, ask.Topic)
	if err != nil {
		return found, err
	}
	if !s.queues.Deduplicates(q) {
		found.Disabled = s.Definitions().Queue(q).Works() || !s.anyQueueDeduplicates(ask.Topic)
		return found, nil
	}

	ctx, end, err := s.Turn(ctx, c, ask.Topic)
	if err != nil {
		return found, err
	}
	defer end()
	view := &callerView{s: s, c: c, decoder: s.Memory.NewDecoder(ctx, DecodedBytes)}
	found.Firsts, err = view.firstsOf(ctx, t, ask.Records)
	return found, classify(err, Unavailable)
}

// anyQueueDeduplicates reports whether any queue on a topic deduplicates. If one does, and no queue is named after
// the topic, FindDuplicates cannot rule out that a record is a duplicate.
func (s *Service) anyQueueDeduplicates(topic string) bool {
	for q := range s.queues.Image().QueuesOfTopic(topic) {
		if s.queues.Deduplicates(Queue{Topic: topic, Group: q.Group}) {
			return true
		}
	}
	return false
}

// firstsOf returns, for each record, the position of the first record with the same id. An entry is nil if the log
// has no committed record at the given position.
func (v *callerView) firstsOf(ctx context.Context, t *cluster.Topic, records []queuewire.RecordPosition) ([]*queuewire.RecordPosition, error) {
	left := slices.DeleteFunc(slices.Clone(records), func(p queuewire.RecordPosition) bool {
		return p.Partition < 0 || int(p.Partition) >= len(t.Partitions) || p.Offset < 0
	})
	slices.SortFunc(left, comparePositions)
	firstOf := map[queuewire.RecordPosition]*queuewire.RecordPosition{}
	for len(left) > 0 {
		stored, covered, err := v.readStored(ctx, t, left)
		if err != nil {
			return nil, err
		}
		firsts := slices.Clone(stored)
		if err := v.s.queues.FindFirsts(ctx, t.Name, t.ID, firsts); err != nil {
			return nil, err
		}
		for i := range stored {
			firstOf[positionOf(&stored[i])] = new(positionOf(&firsts[i]))
		}
		left = left[covered:]
	}
	firsts := make([]*queuewire.RecordPosition, len(records))
	for i, p := range records {
		firsts[i] = firstOf[p]
	}
	return firsts, nil
}

// duplicatesFetchBytes is the fetch size of readStored. A single batch may exceed it.
const duplicatesFetchBytes = 256 << 10

// readStored makes one fetch, starting at wanted[0]. wanted must be sorted. It returns the committed records at
// the wanted positions, and how many positions the fetch has covered, which is at least one.
func (v *callerView) readStored(ctx context.Context, t *cluster.Topic, wanted []queuewire.RecordPosition) (stored []queue.Stored, covered int, _ error) {
	if err := v.awaitPublish(ctx, t.Name, 0); err != nil { // each fetch counts against the caller's request-time quota
		return nil, 0, err
	}
	from := wanted[0]
	fetch := jobs.Fetch{Log: &jobs.Log{Topic: t.Name, ID: t.ID}, Partition: from.Partition, Offset: from.Offset, Bytes: 1, Committed: true}
	if len(wanted) > 1 {
		fetch.Bytes = duplicatesFetchBytes
	}
	fetched, err := v.fetch(ctx, Itself(v.c.Listener), fetch)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return nil, 1, nil
	} else if err != nil {
		return nil, 0, err
	}
	for _, r := range fetched.Records {
		_, isWanted := slices.BinarySearchFunc(wanted, queuewire.RecordPosition{Partition: from.Partition, Offset: r.Offset}, comparePositions)
		if isWanted && !r.Attrs.IsControl() {
			stored = append(stored, queue.Stored{
				Partition: from.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Headers: jobs.StoredHeaders(r.Headers),
			})
		}
	}
	covered, _ = slices.BinarySearchFunc(wanted, queuewire.RecordPosition{Partition: from.Partition, Offset: fetched.Next}, comparePositions)
	return stored, max(covered, 1), nil
}

func positionOf(r *queue.Stored) queuewire.RecordPosition {
	return queuewire.RecordPosition{Partition: r.Partition, Offset: r.Offset}
}

func comparePositions(a, b queuewire.RecordPosition) int {
	return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
}
