package queueapi

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/protocol/record"
)

// A reader reserves memory before it knows the decompressed size of a batch, and events often compress fifty to
// one. To bound memory, a fetch is decoded only until its page is full, and only one reader per node decompresses
// large batches at a time. That reader is said to have the turn.

const (
	// largeBatch is the decompressed size above which a reader needs the turn. largestBatch is the maximum decompressed size.
	largeBatch   = 4 << 20
	largestBatch = 128 << 20
	// maxLargeBatchTurn is how long a reader keeps that turn at most.
	maxLargeBatchTurn = 10 * time.Second
)

// Decoder decodes the fetches of one reader. Several goroutines may use it.
type Decoder struct {
	memory    *Memory
	reader    context.Context // the turn is released when this context ends
	pageBytes int

	mu   lock.Mutex
	turn context.Context // ends when the turn is released; nil before the first turn
}

// NewDecoder returns a Decoder for a reader that holds its records until ctx ends. In each fetch, the Decoder
// stops once it has decompressed pageBytes.
func (m *Memory) NewDecoder(ctx context.Context, pageBytes int) *Decoder {
	return &Decoder{memory: m, reader: ctx, pageBytes: pageBytes}
}

// Decode wraps kgo.ProcessFetchPartition. It fails if ctx ends while it waits for the turn to decompress a large batch.
func (d *Decoder) Decode(ctx context.Context, opts kgo.ProcessFetchPartitionOpts, answer *kmsg.FetchResponseTopicPartition) (_ kgo.FetchPartition, next int64, _ error) {
	return (&decoding{Decoder: d, ctx: ctx}).decode(opts, answer)
}

func (d *Decoder) awaitTurn(ctx context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.turn != nil && d.turn.Err() == nil {
		return nil
	}
	turns := d.memory.largeBatches
	one, ok := turns.Acquire(1, ctx.Done())
	if !ok {
		return errNoMemory
	}
	turn, cancel := context.WithTimeout(d.reader, maxLargeBatchTurn)
	context.AfterFunc(turn, func() {
		cancel()
		turns.Release(one)
	})
	d.turn = turn
	return nil
}

// decoding is one fetch that is being decoded.
type decoding struct {
	*Decoder
	ctx     context.Context
	bytes   int   // decompressed so far
	stopped error // why decoding stopped early; it does not mean that the batch is corrupt
}

var errPageFull = errors.New("the page is full")

func (d *decoding) decode(opts kgo.ProcessFetchPartitionOpts, answer *kmsg.FetchResponseTopicPartition) (_ kgo.FetchPartition, next int64, _ error) {
	fetched, next := kgo.ProcessFetchPartition(opts, answer, d, nil)
	if errors.Is(d.stopped, errPageFull) {
		fetched.Err = nil
		return fetched, next, nil
	}
	return fetched, next, d.stopped
}

// Decompress is called by franz-go for each compressed batch.
func (d *decoding) Decompress(records []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if d.bytes >= d.pageBytes {
		d.stopped = errPageFull
		return nil, d.stopped
	}
	plain, err := record.Decompress(record.Codec(codec), records, largeBatch)
	if e, ok := errors.AsType[*record.Error](err); ok && e.Kind == record.TooLarge {
		if d.stopped = d.awaitTurn(d.ctx); d.stopped != nil {
			return nil, d.stopped
		}
		plain, err = record.Decompress(record.Codec(codec), records, largestBatch)
	}
	d.bytes += len(plain)
	return plain, err
}
