package sharehub

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// headerScanBytes is how much of a log is read at a time to find the batch headers. The records of
// a large batch are skipped.
const headerScanBytes = 16 << 10

// The log verifies the checksums of all that is read, even if the member takes only a few of the
// records. So a read is limited to recordBytes for each requested record, but may always have
// fewBytes. If little of it may be deliverable, it has only fewBytes.
const (
	fewBytes    = 1 << 20
	recordBytes = 8 << 10
)

// scanBytes is how much of the log a fetch may read without finding a record before it releases the
// partition's lock. Each record that it decodes counts as seeBytes more.
const (
	scanBytes = 8 << 20
	seeBytes  = 500
)

var scanPool = sync.Pool{New: func() any { return &logScan{buf: make([]byte, headerScanBytes)} }}

// logScan holds the batches that were found in the log for one fetch, and buffers that are reused.
type logScan struct {
	buf        []byte
	reading    share.Reading
	begins     []int // the byte position of each batch of reading
	ends       []int
	raw        []byte // see batch
	compressed bool   // the last batch of reading is
	decoded    int    // how many records were decoded for reading
}

// batch returns a buffer of that size, which is valid until the next call.
func (k *logScan) batch(bytes int) []byte {
	if bytes > fewBytes {
		return make([]byte, bytes) // rare, and not kept
	}
	k.raw = slices.Grow(k.raw[:0], bytes)
	return k.raw[:bytes]
}

// places caches the positions of the record batches in the part of the log that was read last.
// Members that take few records at a time often find their next ones there, which saves a read.
type places struct {
	from    int64     // the cache is valid for offsets from here on
	records log.Range // already released; Hold makes it readable again
	aborted []protocol.AbortedTransaction
	batches []batchPlace
	looked  int // how many bytes of the part were scanned for headers
}

type batchPlace struct {
	first, last int64
	begin, end  int // in bytes
	compressed  bool
	none        bool // no records for the group: empty batches, markers, and what aborted transactions wrote
}

// find replaces the cache by the batches in r, a part of the log that begins at offset. It stops
// when they have the requested number of records, or reach beyond last.
func (s *places) find(r log.Range, aborted []protocol.AbortedTransaction, buf []byte, offset, last int64, records int) error {
	*s = places{from: offset, records: r, aborted: aborted, batches: s.batches[:0]}
	return s.findMore(r, buf, offset, last, records)
}

// findMore continues where find stopped, in the same part of the log. The caller holds a reference
// to r.
func (s *places) findMore(r log.Range, buf []byte, offset, last int64, records int) error {
	return headers(r, s.looked, buf, func(h *record.Header, pos int) (more bool) {
		none := h.Records == 0 || h.IsControl() || isAborted(h, s.aborted)
		s.looked = pos + h.Bytes()
		s.batches = append(s.batches, batchPlace{h.BaseOffset, h.LastOffset(), pos, s.looked, h.Codec() != record.None, none})
		if !none {
			records -= int(max(0, h.NextOffset()-max(h.BaseOffset, offset)))
		}
		return records > 0 && h.NextOffset() <= last
	})
}

// isAborted reports whether a batch belongs to one of the transactions.
func isAborted(h *record.Header, aborted []protocol.AbortedTransaction) bool {
	return h.IsTransactional() && slices.ContainsFunc(aborted, func(t protocol.AbortedTransaction) bool {
		return t.ProducerID == h.ProducerID && t.FirstOffset <= h.BaseOffset && h.BaseOffset < t.LastOffset
	})
}

// choose fills k with the cached batches from offset on. enough is false if the cache ends before
// it has the requested records, maxBytes or the offset last.
func (k *logScan) choose(s *places, offset, last int64, records, maxBytes int) (enough bool) {
	k.reading = share.Reading{From: offset, To: offset, Batches: k.reading.Batches[:0]}
	k.begins, k.ends = k.begins[:0], k.ends[:0]
	if offset < s.from {
		return false
	}
	at, _ := slices.BinarySearchFunc(s.batches, offset, func(b batchPlace, offset int64) int { return cmp.Compare(b.last, offset) })
	for _, b := range s.batches[at:] {
		if len(k.begins) > 0 && b.end-k.begins[0] > maxBytes {
			return true
		}
		k.reading.To = b.last + 1
		if !b.none {
			n := len(k.reading.Batches)
			k.reading.Batches = slices.Grow(k.reading.Batches, 1)[:n+1]
			k.reading.Batches[n].Reuse(b.first, b.last)
			k.begins, k.ends = append(k.begins, b.begin), append(k.ends, b.end)
			k.compressed = b.compressed
			records -= int(b.last + 1 - max(b.first, offset))
		}
		if records <= 0 || k.reading.To > last {
			return true
		}
	}
	return false
}

// bytes returns how many bytes of the log the chosen batches have.
func (k *logScan) bytes() int {
	if len(k.ends) == 0 {
		return 0
	}
	return k.ends[len(k.ends)-1] - k.begins[0]
}

// headers calls f with the header and position of each batch in r, from pos on. After f has
// returned false, it still gets the headers that are in buf already.
func headers(r log.Range, pos int, buf []byte, f func(h *record.Header, pos int) (more bool)) error {
	var have []byte // the part of buf that holds the bytes from pos on
	for more := true; pos < r.Len(); {
		if len(have) < record.HeaderBytes {
			if !more {
				return nil
			}
			n, err := r.ReadAt(buf, int64(pos))
			if err != nil && err != io.EOF {
				return fmt.Errorf("read record batches: %w", err)
			}
			have = buf[:n]
		}
		h, err := record.ParseHeader(have)
		if err != nil {
			return err
		}
		more = f(&h, pos)
		pos += h.Bytes()
		have = have[min(h.Bytes(), len(have)):]
	}
	return nil
}

// part returns the smallest part of r that holds the delivered batches. The result takes over r's
// reference.
func (k *logScan) part(r log.Range, deliveries []share.Delivery) log.Range {
	from, to := r.Len(), 0
	for i := range k.reading.Batches {
		if b := &k.reading.Batches[i]; delivers(deliveries, b.First, b.Last) {
			from, to = min(from, k.begins[i]), max(to, k.ends[i])
		}
	}
	return r.Part(from, max(0, to-from))
}
