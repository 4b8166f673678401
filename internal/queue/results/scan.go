package results

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// Log is the leader's replica of a partition of a results topic.
type Log interface {
	Read(partition.FetchRequest) partition.FetchResult
	LeaderEpoch() int32
	LogStartOffset() int64
	HighWatermark() int64
}

// span is the range of offsets [from, to).
type span struct{ from, to int64 }

const (
	// typicalRecordBytes sizes the reads of a scan.
	typicalRecordBytes = 128
	// maxBatchBytes bounds the memory for a batch that someone else has compressed.
	maxBatchBytes = 2 * BatchBytes
)

var scanBuffers = sync.Pool{New: func() any { return new([]byte) }}

// scan calls visit for each result in a span, and returns the offset that it has reached, also with an error.
// The bytes are valid only during the call.
func scan(ctx context.Context, l Log, s span, visit func(offset int64, header, value []byte)) (reached int64, _ error) {
	buffer := scanBuffers.Get().(*[]byte)
	defer scanBuffers.Put(buffer)
	for s.from < s.to {
		err := read(ctx, l, s, buffer)
		if start := l.LogStartOffset(); err != nil && s.from < start { // retention has just deleted these results
			s.from = min(start, s.to)
			continue
		} else if err != nil {
			return s.from, err
		}
		next, err := scanBatches(*buffer, s, visit)
		if err != nil {
			return s.from, fmt.Errorf("read the results at offset %d: %w", next, err)
		}
		s.from = min(next, s.to)
	}
	return s.from, nil
}

// read fills the buffer with the first batches of a span. It waits for tiered storage.
func read(ctx context.Context, l Log, s span, buffer *[]byte) error {
	for ctx.Err() == nil {
		r := l.Read(partition.FetchRequest{
			Offset: s.from, MaxBytes: int(s.to-s.from) * typicalRecordBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1,
		})
		if download, ok := errors.AsType[*partition.DownloadError](r.Err); ok && download.Cause == nil {
			select {
			case <-download.Done:
			case <-ctx.Done():
			}
			continue
		} else if r.Err != nil {
			return r.Err
		}
		size := r.Records.Len()
		*buffer = slices.Grow((*buffer)[:0], size)[:size]
		n, err := r.Records.ReadAt(*buffer, 0)
		r.Records.Release()
		if n == size {
			return nil
		}
		return err
	}
	return ctx.Err()
}

// scanBatches returns the offset after the last whole batch. The first batch must be whole.
func scanBatches(batches []byte, s span, visit func(offset int64, header, value []byte)) (next int64, _ error) {
	for next = s.from; next < s.to; {
		h, err := record.ParseHeader(batches)
		if err != nil || h.Bytes() > len(batches) {
			if next == s.from {
				return next, cmp.Or(err, io.ErrUnexpectedEOF)
			}
			break
		}
		batch := batches[:h.Bytes()]
		if err := record.CheckCRC(batch); err != nil {
			return next, err
		}
		for r, err := range record.Records(batch, record.Limits{MaxDecompressedBytes: maxBatchBytes}) {
			// Only a client can have written a batch that cannot be decoded, and it must not hide the other results.
			if err != nil || h.RecordOffset(r) >= s.to {
				break
			}
			offset := h.RecordOffset(r)
			if offset >= s.from && len(r.Headers) > 0 && (string(r.Headers[0].Key) == Header || string(r.Headers[0].Key) == EndingHeader) {
				visit(offset, r.Headers[0].Value, r.Value)
			}
		}
		next = max(next, h.LastOffset()+1)
		batches = batches[len(batch):]
	}
	return next, nil
}
