package mirror

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	// A request to the target has at most this many batches, and about this many bytes.
	maxWriteBatches = 2048
	maxWriteBytes   = 4 << 20
	// commitTimeout is how long the target may take for a request. writeTimeout also leaves a slow link time to send it.
	commitTimeout = 5 * time.Second
	writeTimeout  = time.Minute
)

// buffer accounts for the memory of one fetch response. All its batches share that memory, so it is released only
// when the last one is written.
type buffer struct {
	of    *semaphore.Weighted
	bytes int64
	users atomic.Int32
}

func (b *buffer) release() {
	if b.users.Add(-1) == 0 {
		b.of.Release(b.bytes)
	}
}

// pendingWrite is the work that one fetch response creates for a partition. The loss is written first, then the batches,
// then the new start offset.
type pendingWrite struct {
	*partition
	generation uint64
	buffer     *buffer
	// atEnd is true if the source has no further committed records.
	atEnd bool

	// loss is never set together with batches. It is stored before later batches, so that a crash cannot leave an
	// unreported gap.
	loss    *mirrorwire.Loss
	batches [][]byte
	// start is the copy's new start offset, or 0 if it is unchanged.
	start int64

	// storedAt is the base offset of the last batch that the target has confirmed.
	storedAt int64
	err      error
}

func (p *pendingWrite) isEmpty() bool { return p.loss == nil && len(p.batches) == 0 && p.start == 0 }

// writer writes to one node of the target, one request at a time.
type writer struct {
	*copier
	node int32
	wake chan struct{}
	// waiting is the queue of writes. The copier's mu guards it.
	waiting []*pendingWrite
}

// queue adds a write to the queue. The caller holds mu.
func (w *writer) queue(p *pendingWrite) {
	p.buffer.users.Add(1)
	w.waiting = append(w.waiting, p)
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *writer) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		}
		for writes := w.next(); len(writes) > 0 && ctx.Err() == nil; writes = w.next() {
			w.reportLosses(ctx, writes)
			w.produce(ctx, writes)
			w.moveStarts(ctx, writes)
			w.finish(writes)
		}
	}
}

// next dequeues the writes for one request. It splits a write that has too many batches.
func (w *writer) next() (writes []*pendingWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var batches, bytes int
	for len(w.waiting) > 0 && batches < maxWriteBatches && bytes < maxWriteBytes {
		p := w.waiting[0]
		if room := maxWriteBatches - batches; p.generation == p.partition.generation && len(p.batches) > room {
			p.buffer.users.Add(1)
			first := &pendingWrite{partition: p.partition, generation: p.generation, buffer: p.buffer, batches: p.batches[:room]}
			p.batches = p.batches[room:]
			return append(writes, first)
		}
		w.waiting[0] = nil
		w.waiting = w.waiting[1:]
		if p.generation != p.partition.generation {
			p.buffer.release()
			continue
		}
		writes = append(writes, p)
		batches += len(p.batches)
		for _, b := range p.batches {
			bytes += len(b)
		}
	}
	return writes
}

func (w *writer) reportLosses(ctx context.Context, writes []*pendingWrite) {
	lossy := slices.DeleteFunc(slices.Clone(writes), func(p *pendingWrite) bool { return p.loss == nil })
	places := make([]topicPartition, len(lossy))
	for i, p := range lossy {
		places[i] = p.topicPartition()
	}
	ends := w.target.offsetsAt(ctx, w.node, highWatermark, places)
	reports := make([]mirrorwire.Report, len(lossy))
	for i, p := range lossy {
		p.loss.From = max(p.loss.From, ends[p.topicPartition()].at) // another mirror may have copied more than this one knows
		reports[i] = mirrorwire.Report{ID: p.partition.target, Losses: []mirrorwire.Loss{*p.loss}}
	}
	for i, err := range w.target.report(ctx, reports) {
		for _, p := range writes {
			if err != nil && p.partition == lossy[i].partition {
				p.err = err
			}
		}
	}
}

// produce sends the batches. Each batch is a separate entry of the request, and its result has the same index in
// the response.
func (w *writer) produce(ctx context.Context, writes []*pendingWrite) {
	writes = slices.DeleteFunc(slices.Clone(writes), func(p *pendingWrite) bool { return p.err != nil || len(p.batches) == 0 })
	if len(writes) == 0 {
		return
	}
	req := kmsg.NewPtrProduceRequest()
	req.TimeoutMillis = int32(commitTimeout.Milliseconds())
	mirrorwire.SetCopy(&req.UnknownTags)
	for _, p := range writes {
		t := kmsg.ProduceRequestTopic{Topic: p.name, TopicID: p.partition.target, Partitions: make([]kmsg.ProduceRequestTopicPartition, len(p.batches))}
		for i, b := range p.batches {
			t.Partitions[i] = kmsg.ProduceRequestTopicPartition{Partition: p.number, Records: b}
		}
		req.Topics = append(req.Topics, t)
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, w.target.Broker(int(w.node)))
	if err == nil && len(resp.Topics) != len(writes) {
		err = errors.New("the response does not match the request")
	}
	for i, p := range writes {
		if err != nil {
			p.err = w.target.explain(ctx, err)
			continue
		}
		for _, answer := range resp.Topics[i].Partitions {
			if answer.ErrorCode != 0 { // later errors are consequences of the first
				p.err = w.target.responseError(answer.ErrorCode, answer.ErrorMessage, "write and alter topic "+p.name)
				break
			}
			p.storedAt = answer.BaseOffset
		}
	}
}

// moveStarts advances the copies' start offsets, to delete records that the source has deleted.
func (w *writer) moveStarts(ctx context.Context, writes []*pendingWrite) {
	writes = slices.DeleteFunc(slices.Clone(writes), func(p *pendingWrite) bool { return p.err != nil || p.start == 0 })
	if len(writes) == 0 {
		return
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = int32(commitTimeout.Milliseconds())
	mirrorwire.SetCopy(&req.UnknownTags)
	for _, p := range writes {
		req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{
			Topic: p.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: p.number, Offset: p.start}},
		})
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, w.target.Broker(int(w.node)))
	if err != nil {
		for _, p := range writes {
			p.err = w.target.explain(ctx, err)
		}
		return
	}
	refused := map[topicPartition]error{}
	for _, t := range resp.Topics {
		for _, answer := range t.Partitions {
			refused[topicPartition{t.Topic, answer.Partition}] = w.target.responseError(answer.ErrorCode, nil, "delete and alter topic "+t.Topic)
		}
	}
	for _, p := range writes {
		p.err = refused[p.topicPartition()]
	}
}

func (w *writer) finish(writes []*pendingWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range writes {
		switch {
		case p.generation != p.partition.generation:
		case p.err != nil:
			w.failAt(w.copier.target, p.partition, p.err)
			// Discard the partition's later writes, which the target would reject.
			p.partition.generation++
		default:
			w.count(p)
		}
		p.buffer.release()
	}
}

// count records that a write has been stored. The caller holds mu.
func (w *writer) count(p *pendingWrite) {
	for _, b := range p.batches {
		h, _ := record.ParseHeader(b) // the batch has already been verified
		p.stored = h.NextOffset()
		w.bytes.Add(int64(len(b)))
		if !h.IsControl() {
			w.records.Add(int64(h.Records))
		}
	}
	if p.loss == nil {
		p.succeed()
	}
}
