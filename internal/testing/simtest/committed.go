package simtest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// committedReader is what a consumer of committed records has besides. Such a consumer leaves out
// what was aborted, as clients do, and passes what it reads to the checker of transactions.
type committedReader struct {
	records []listappend.Record // of the last answer

	// final is set for the reader that reads everything in the end. It also finds where each
	// transaction is.
	final *listappend.Final
	open  map[int64]listappend.Span // by producer id
}

// newCommittedReader makes a consumer of committed records.
func (w *workload) newCommittedReader(client *Client, topic *Topic, partitions ...int32) *consumer {
	c := w.newConsumer(client, w.derive(), topic, partitions...)
	c.committed = &committedReader{open: map[int64]listappend.Span{}}
	return c
}

func listOf(at place) listappend.List {
	return listappend.List{Topic: at.topic.Name, Partition: at.partition}
}

// committedRecords handles the records in an answer for a reader of committed ones.
func (c *consumer) committedRecords(p *kmsg.FetchResponseTopicPartition, at *position) error {
	from := at.offset
	slices.SortFunc(p.AbortedTransactions, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	aborted, begun := map[int64]bool{}, 0
	c.committed.records = nil
	err := c.batches(p, at, func(h *record.Header, batch []byte) error {
		if h.NextOffset() > p.LastStableOffset {
			return fmt.Errorf("a batch ends at %d, and the last stable offset is %d", h.NextOffset(), p.LastStableOffset)
		}
		for ; begun < len(p.AbortedTransactions) && p.AbortedTransactions[begun].FirstOffset <= h.LastOffset(); begun++ {
			aborted[p.AbortedTransactions[begun].ProducerID] = true
		}
		if h.IsControl() {
			delete(aborted, h.ProducerID)
			c.committed.ended(h)
			return nil
		}
		for r, err := range record.Records(batch, record.Limits{}) {
			if err != nil {
				return err
			}
			one := listappend.Record{Offset: h.RecordOffset(r), Value: history.ParsePayload(r.Value)}
			c.committed.began(h, one)
			if one.Offset >= from && !(h.IsTransactional() && aborted[h.ProducerID]) {
				c.committed.records = append(c.committed.records, one)
			}
		}
		return nil
	})
	if at.offset == from {
		return err
	}
	if f := c.committed.final; f != nil {
		f.Records = append(f.Records, c.committed.records...)
	}
	c.w.transactions.read(listappend.Read{
		List: listOf(place{c.topic, p.Partition}), Reader: fmt.Sprint("client ", c.client.Number), From: from, To: at.offset,
		Records: c.committed.records, Stable: p.LastStableOffset, At: c.w.history.Now(),
	})
	if len(c.committed.records) > 0 {
		c.w.made("committed records read", place{c.topic, p.Partition})
	}
	return err
}

// began notes a record of a transaction.
func (r *committedReader) began(h *record.Header, one listappend.Record) {
	if _, known := r.open[h.ProducerID]; r.final != nil && h.IsTransactional() && !known {
		r.open[h.ProducerID] = listappend.Span{First: one.Offset, Value: one.Value}
	}
}

// ended notes a marker.
func (r *committedReader) ended(h *record.Header) {
	if span, known := r.open[h.ProducerID]; known {
		span.Marker = h.BaseOffset
		r.final.Spans = append(r.final.Spans, span)
		delete(r.open, h.ProducerID)
	}
}

// decidedWithin is how long a transaction may hold up readers when all is well and its client is
// gone. Its time-out comes first, and coordinators give more time after a standstill.
const decidedWithin = 3 * transactionTimeout

// readLists reads all topics of transactions as a reader of committed records does. The first
// time, this is what was there in the end.
func (w *workload) readLists(ctx context.Context) error {
	for _, t := range w.transactional() {
		for number := range t.Partitions {
			if err := w.readList(ctx, place{t, number}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *workload) readList(ctx context.Context, at place) error {
	client := w.newClient()
	defer client.Close()
	end, err := w.awaitDecided(ctx, client, at)
	if err != nil {
		return err
	}
	c := w.newCommittedReader(client, at.topic, at.partition)
	c.maxMs = 0
	final, known := w.transactions.final(listOf(at))
	if at.topic.Shortened {
		final.Start = shortenedBy
		c.seek(at.partition, final.Start)
	}
	if !known {
		c.committed.final = final
	}
	final.End = end // markers may be written again after a failure
	for c.at[at.partition].offset < end {
		if !c.round(ctx) && !wait.For(ctx, 50*time.Millisecond) {
			return fmt.Errorf("read what is committed in %v: %d of %d: %w", listOf(at), c.at[at.partition].offset, end, ctx.Err())
		}
	}
	return nil
}

// awaitDecided waits until the last stable offset is the end of the partition.
func (w *workload) awaitDecided(ctx context.Context, client *Client, at place) (end int64, err error) {
	for began := time.Now(); ; {
		stable, err := w.askOffset(ctx, client, at, latest, partition.ReadCommitted)
		if err == nil {
			end, err = w.listOffset(ctx, client, at, latest)
		}
		if err == nil && stable.offset == end {
			return end, nil
		}
		if err == nil && time.Since(began) > decidedWithin {
			w.complain("%v after all clients ended, %v ends at %d, and is decided up to %d only: a transaction hangs", decidedWithin, listOf(at), end, stable.offset)
			return stable.offset, nil
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return 0, fmt.Errorf("wait for the transactions in %v: %w", listOf(at), ctx.Err())
		}
	}
}
