package lease

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// readingBytes is a node's memory budget for reading large takes. One message can be a job in hundreds of queues at
// once, and callers learn its size only from the response.
const (
	readingBytes   = 32 << 20
	reserveTimeout = time.Second
	// minReservedBytes is the size below which a take reserves no memory.
	minReservedBytes = 256 << 10
	// firstAllowance covers the largest batches that producers make by default, so these are decoded only once.
	firstAllowance = 1 << 20
	// largeResponse is the size above which a response keeps its memory reservation until the locks are stored. Smaller
	// ones release it sooner, so that a queue whose state is slow to store cannot block ordinary takes of other queues.
	largeResponse = 2 << 20
)

var (
	errNoMemory      = errors.New("the node has no memory to read the jobs")
	errOverAllowance = errors.New("the jobs decompress to more than the take has room for")
)

// readJobs reserves memory and fills a with the taken jobs. On success, the caller must release a.reserved.
//
// The decompressed size of a batch is not known in advance. So a take starts with a small allowance. Whenever that is
// exceeded, it starts over with four times the allowance and a matching reservation.
func (l *Leases) readJobs(ctx context.Context, a *takeAnswer, taken *sharehub.Taken) error {
	stored := taken.Bytes()
	empty := *a
	for allowance, needs := firstAllowance, stored; ; {
		reserved, ok := l.reserveMemory(ctx, int64(needs))
		if !ok {
			return errNoMemory
		}
		a.allowance = allowance
		err := a.read(taken)
		if err == nil && len(a.body) > largeResponse {
			a.reserved = min(reserved, int64(cap(a.body)))
		}
		l.reading.Release(reserved - a.reserved)
		if !errors.Is(err, errOverAllowance) {
			return err
		}
		*a = empty
		allowance *= 4
		needs = stored + 2*allowance // once in the decompressor, and once in the answer
	}
}

func (l *Leases) reserveMemory(ctx context.Context, bytes int64) (reserved int64, ok bool) {
	if bytes < minReservedBytes {
		return 0, true
	}
	if reserved, ok := l.reading.TryAcquire(bytes); ok {
		return reserved, true
	}
	ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
	defer cancel()
	return l.reading.Acquire(bytes, ctx.Done())
}

// takeAnswer builds the response to a take from the acquired records.
type takeAnswer struct {
	deliveries map[int64]*share.Delivery // the acquired offsets that are not dealt with yet
	extras     bool                      // see lockJobs
	limit      int                       // for the bytes of body, unless it has only one job
	allowance  int                       // see readJobs; it limits a decompressed batch, and the body that such batches fill
	reserved   int64                     // bytes of Leases.reading that are reserved for body
	body       []byte
	offsets    []int64                 // of the jobs in body
	begins     []int                   // where each of them begins in body; only kept for listByKey
	full       bool                    // a job did not fit; later ones are left out too, as they may have its key
	others     []share.Acknowledgement // for the acquired offsets that are not in the answer
}

// readBuffers pools the buffers into which batches are read. Responses copy the data, so a buffer can be reused.
var readBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (a *takeAnswer) read(taken *sharehub.Taken) error {
	a.deliveries = map[int64]*share.Delivery{}
	for i := range taken.Deliveries {
		d := &taken.Deliveries[i]
		if !a.extras {
			d.Uncounted = 0
		}
		for offset := d.First; offset <= d.Last; offset++ {
			a.deliveries[offset] = d
		}
	}
	if taken.ByKey != nil {
		a.begins = make([]int, 0, len(a.deliveries)+1)
	}
	for part := range taken.Parts {
		if err := a.readPart(part); err != nil {
			return err
		}
		if a.full {
			a.returnRest()
			break
		}
	}
	for offset := range a.deliveries { // compaction has removed these
		a.leaveOut(offset, share.Gap, share.Options{})
	}
	if taken.ByKey != nil {
		a.listByKey(taken.ByKey)
	}
	return nil
}

// listByKey puts the jobs in body into the order of some deliveries.
func (a *takeAnswer) listByKey(order []share.Delivery) {
	a.begins = append(a.begins, len(a.body))
	listed := append(make([]byte, 0, len(a.body)), a.body[:a.begins[0]]...)
	for _, d := range order {
		from, _ := slices.BinarySearch(a.offsets, d.First)
		to, _ := slices.BinarySearch(a.offsets, d.Last+1)
		listed = append(listed, a.body[a.begins[from]:a.begins[to]]...)
	}
	a.body = listed
}

func (a *takeAnswer) readPart(part log.Range) error {
	buffer := readBuffers.Get().(*[]byte)
	raw := slices.Grow((*buffer)[:0], part.Len())[:part.Len()]
	if *buffer = raw; cap(raw) <= 2*MaxHeldBytes {
		defer readBuffers.Put(buffer)
	}
	if _, err := part.ReadAt(raw, 0); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read jobs: %w", err)
	}
	if h, err := record.ParseHeader(raw); err == nil { // the first batch shows how large the jobs are
		each, jobs := int64(h.Bytes())/max(h.NextOffset()-h.BaseOffset, 1)+1, len(a.deliveries)
		a.body = slices.Grow(a.body, int(min(int64(len(raw)), each*int64(jobs)))+16*jobs)
	}
	for len(raw) > 0 && len(a.deliveries) > 0 && !a.full {
		h, err := record.ParseHeader(raw)
		if err != nil || h.Bytes() > len(raw) {
			return fmt.Errorf("read jobs: %w", errors.Join(io.ErrUnexpectedEOF, err))
		}
		if err := record.CheckCRC(raw[:h.Bytes()]); err != nil {
			return protocol.Errorf(kerr.CorruptMessage, "the stored batch at offset %d is damaged: %v", h.BaseOffset, err)
		}
		if err := a.readBatch(&h, raw[:h.Bytes()]); err != nil {
			return err
		}
		raw = raw[h.Bytes():]
	}
	return nil
}

// readBatch adds the acquired records of a batch to body, until that is full. The error is errOverAllowance.
func (a *takeAnswer) readBatch(h *record.Header, batch []byte) error {
	mayNeedMore := h.Codec() != record.None && a.allowance < record.DefaultMaxDecompressedBytes
	for r, err := range record.Records(batch, record.Limits{MaxDecompressedBytes: a.allowance}) {
		if err != nil {
			if e, ok := errors.AsType[*record.Error](err); ok && e.Kind == record.TooLarge && mayNeedMore {
				return errOverAllowance
			}
			a.failBatch(h, err)
			return nil
		}
		offset := h.RecordOffset(r)
		delivery, acquired := a.deliveries[offset]
		if !acquired {
			continue
		}
		before := len(a.body)
		after := before + sizeInAnswer(r)
		if after > a.limit && len(a.offsets) > 0 {
			a.full = true
			return nil
		}
		if after > a.allowance && mayNeedMore {
			return errOverAllowance
		}
		if after > cap(a.body) { // append would grow a large body in many small steps
			a.body = slices.Grow(a.body, max(after, min(2*before, a.limit))-before)
		}
		a.body = appendJob(a.body, h, r, *delivery, a.extras)
		a.offsets = append(a.offsets, offset)
		if a.begins != nil {
			a.begins = append(a.begins, before)
		}
		delete(a.deliveries, offset)
		a.full = len(a.body) >= a.limit
		if a.full || len(a.deliveries) == 0 {
			break
		}
	}
	return nil
}

// sizeInAnswer returns about how many bytes appendJob adds.
func sizeInAnswer(r *record.Record) int {
	size := 16 + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += 2 + len(h.Key) + len(h.Value)
	}
	return size
}

// failBatch counts a failed delivery for the jobs of a batch that cannot be decoded, so they end as dead letters.
func (a *takeAnswer) failBatch(h *record.Header, why error) {
	for offset := range a.deliveries {
		if h.BaseOffset <= offset && offset <= h.LastOffset() {
			a.leaveOut(offset, share.Release, share.Options{Reason: "The broker cannot decode the record's batch: " + why.Error()})
		}
	}
}

// returnRest gives back the jobs that are not in body, without decoding them.
func (a *takeAnswer) returnRest() {
	for _, offset := range slices.Sorted(maps.Keys(a.deliveries)) {
		a.leaveOut(offset, share.Return, share.Options{})
	}
}

func (a *takeAnswer) leaveOut(offset int64, t share.Verdict, o share.Options) {
	delete(a.deliveries, offset)
	a.others = append(a.others, share.Acknowledgement{First: offset, Last: offset, Verdicts: []share.Verdict{t}, Options: o})
}
