package mirror

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	// A request to the target has at most this many batches, and about this many bytes.
	maxWriteBatches = 2048
	maxWriteBytes   = 4 << 20
	// commitWithin is how long the target may take for a request. writeWithin also leaves a slow link time to send it.
	commitWithin = 5 * time.Second
	writeWithin  = time.Minute
)

// buffer is the memory of one answer of the source. The batches are parts of it, so it counts until the last is written.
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

// piece is what one answer of the source brings for a partition. Its parts are written in this order.
type piece struct {
	*partition
	turn   uint64
	buffer *buffer
	atEnd  bool // the source has nothing more that can be read

	// loss comes without batches. It is stored before later ones, so that no crash leaves a gap that nobody was told of.
	loss    *mirrorwire.Loss
	batches [][]byte
	start   int64 // where the copy starts from now on; 0: where it did

	storedAt int64 // the base offset of the last batch that the target has confirmed
	err      error
}

func (p *piece) isEmpty() bool { return p.loss == nil && len(p.batches) == 0 && p.start == 0 }

// writer writes to one node of the target, one request at a time.
type writer struct {
	*copier
	node    int32
	wake    chan struct{}
	waiting []*piece // the copier's mu guards it
}

// queue adds a piece. The caller holds mu.
func (w *writer) queue(p *piece) {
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
		for pieces := w.next(); len(pieces) > 0 && ctx.Err() == nil; pieces = w.next() {
			w.reportLosses(ctx, pieces)
			w.produce(ctx, pieces)
			w.moveStarts(ctx, pieces)
			w.finish(pieces)
		}
	}
}

// next takes the pieces of one request from the queue. It splits one with too many batches.
func (w *writer) next() (pieces []*piece) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var batches, bytes int
	for len(w.waiting) > 0 && batches < maxWriteBatches && bytes < maxWriteBytes {
		p := w.waiting[0]
		if room := maxWriteBatches - batches; p.turn == p.partition.turn && len(p.batches) > room {
			p.buffer.users.Add(1)
			first := &piece{partition: p.partition, turn: p.turn, buffer: p.buffer, batches: p.batches[:room]}
			p.batches = p.batches[room:]
			return append(pieces, first)
		}
		w.waiting[0] = nil
		w.waiting = w.waiting[1:]
		if p.turn != p.partition.turn {
			p.buffer.release()
			continue
		}
		pieces = append(pieces, p)
		batches += len(p.batches)
		for _, b := range p.batches {
			bytes += len(b)
		}
	}
	return pieces
}

func (w *writer) reportLosses(ctx context.Context, pieces []*piece) {
	lossy := slices.DeleteFunc(slices.Clone(pieces), func(p *piece) bool { return p.loss == nil })
	places := make([]place, len(lossy))
	for i, p := range lossy {
		places[i] = p.place()
	}
	ends := w.target.offsetsAt(ctx, w.node, highWatermark, places)
	reports := make([]mirrorwire.Report, len(lossy))
	for i, p := range lossy {
		p.loss.From = max(p.loss.From, ends[p.place()].at) // another mirror may have copied more than this one knows
		reports[i] = mirrorwire.Report{ID: p.partition.target, Losses: []mirrorwire.Loss{*p.loss}}
	}
	for i, err := range w.target.report(ctx, reports) {
		for _, p := range pieces {
			if err != nil && p.partition == lossy[i].partition {
				p.err = err
			}
		}
	}
}

// produce sends the batches. Each has an entry of its own in the request, and in the answer at the same place.
func (w *writer) produce(ctx context.Context, pieces []*piece) {
	pieces = slices.DeleteFunc(slices.Clone(pieces), func(p *piece) bool { return p.err != nil || len(p.batches) == 0 })
	if len(pieces) == 0 {
		return
	}
	req := kmsg.NewPtrProduceRequest()
	req.TimeoutMillis = int32(commitWithin.Milliseconds())
	mirrorwire.SetCopy(&req.UnknownTags)
	for _, p := range pieces {
		t := kmsg.ProduceRequestTopic{Topic: p.name, TopicID: p.partition.target, Partitions: make([]kmsg.ProduceRequestTopicPartition, len(p.batches))}
		for i, b := range p.batches {
			t.Partitions[i] = kmsg.ProduceRequestTopicPartition{Partition: p.number, Records: b}
		}
		req.Topics = append(req.Topics, t)
	}
	ctx, cancel := context.WithTimeout(ctx, writeWithin)
	defer cancel()
	resp, err := req.RequestWith(ctx, w.target.Broker(int(w.node)))
	if err == nil && len(resp.Topics) != len(pieces) {
		err = errors.New("the answer does not fit the request")
	}
	for i, p := range pieces {
		if err != nil {
			p.err = w.target.explain(ctx, err)
			continue
		}
		for _, answer := range resp.Topics[i].Partitions {
			if answer.ErrorCode != 0 { // the later ones follow from the first
				p.err = w.target.refusal(answer.ErrorCode, answer.ErrorMessage, "write and alter topic "+p.name)
				break
			}
			p.storedAt = answer.BaseOffset
		}
	}
}

// moveStarts deletes what the source has deleted.
func (w *writer) moveStarts(ctx context.Context, pieces []*piece) {
	pieces = slices.DeleteFunc(slices.Clone(pieces), func(p *piece) bool { return p.err != nil || p.start == 0 })
	if len(pieces) == 0 {
		return
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = int32(commitWithin.Milliseconds())
	mirrorwire.SetCopy(&req.UnknownTags)
	for _, p := range pieces {
		req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{
			Topic: p.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: p.number, Offset: p.start}},
		})
	}
	ctx, cancel := context.WithTimeout(ctx, writeWithin)
	defer cancel()
	resp, err := req.RequestWith(ctx, w.target.Broker(int(w.node)))
	if err != nil {
		for _, p := range pieces {
			p.err = w.target.explain(ctx, err)
		}
		return
	}
	refused := map[place]error{}
	for _, t := range resp.Topics {
		for _, answer := range t.Partitions {
			refused[place{t.Topic, answer.Partition}] = w.target.refusal(answer.ErrorCode, nil, "delete and alter topic "+t.Topic)
		}
	}
	for _, p := range pieces {
		p.err = refused[p.place()]
	}
}

func (w *writer) finish(pieces []*piece) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range pieces {
		switch {
		case p.turn != p.partition.turn:
		case p.err != nil:
			w.failAt(w.copier.target, p.partition, p.err)
			p.partition.turn++ // its later pieces would be refused
		default:
			w.count(p)
		}
		p.buffer.release()
	}
}

// count notes that a piece is stored. The caller holds mu.
func (w *writer) count(p *piece) {
	for _, b := range p.batches {
		h, _ := record.ParseHeader(b) // it was verified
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
