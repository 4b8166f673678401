package jobs

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A scanner fills one page of a scan. It keeps only one fetch and the page in memory, regardless of the partition
// count, and always reads next from the partition that is furthest behind in time. If the page overflows, its last
// record is dropped and that partition's cursor is rewound to the record.
type scanner struct {
	Scan
	c          Cluster
	log        *Log
	partitions []*scannedPartition
	// found holds the matching records, sorted by rank.
	found      []foundRecord
	foundBytes int
	// advanced is true once at least one offset has been scanned.
	advanced bool
	page     ScanPage
}

// scannedPartition is where a scan is in one partition.
type scannedPartition struct {
	number int32
	// ranges holds the offsets to scan, in ascending order.
	ranges []offsetRange
	// first and next are the initial and the current cursor.
	first, next int64
	// rank orders records of different partitions. It is the latest timestamp so far, or backward
	// the earliest one, negated. So it never falls, even if the timestamps are out of order.
	rank int64
	// full is true if the partition's next match does not fit on the page.
	full   bool
	failed bool

	fetchBytes int32
	// window is how many offsets a backward scan steps back for its next fetch.
	window int64
}

type foundRecord struct {
	record    *kgo.Record
	partition *scannedPartition
	rank      int64
}

// Fetches begin small, because the first page often needs few records of each partition.
const (
	firstScanFetchBytes = 64 << 10
	scanFetchBytes      = 2 << 20
)

// nextPartition returns the partition to read on in, or nil if the page is complete.
func (s *scanner) nextPartition() (next *scannedPartition) {
	for _, p := range s.partitions {
		if _, more := p.ahead(s.Backward); more && !p.failed && (next == nil || p.rank < next.rank) {
			next = p
		}
	}
	if next == nil || next.full || len(s.found) == s.Most && next.rank >= s.found[s.Most-1].rank {
		return nil
	}
	return next
}

// ahead returns the next range that is still to be scanned.
func (p *scannedPartition) ahead(backward bool) (r offsetRange, ok bool) {
	if backward {
		if i := sort.Search(len(p.ranges), func(i int) bool { return p.ranges[i].From >= p.next }); i > 0 {
			return offsetRange{p.ranges[i-1].From, min(p.ranges[i-1].To, p.next)}, true
		}
	} else if i := p.rangeAfter(p.next); i < len(p.ranges) {
		return offsetRange{max(p.ranges[i].From, p.next), p.ranges[i].To}, true
	}
	return r, false
}

// rangeAfter returns the index of the first range that ends after an offset.
func (p *scannedPartition) rangeAfter(offset int64) int {
	return sort.Search(len(p.ranges), func(i int) bool { return p.ranges[i].To > offset })
}

// step scans the records of one fetch.
func (s *scanner) step(ctx context.Context, p *scannedPartition) error {
	r, _ := p.ahead(s.Backward)
	if s.Backward {
		r.From = max(p.ranges[0].From, r.To-p.window)
	} else {
		r.To = p.ranges[len(p.ranges)-1].To
	}
	fetched, err := s.c.Read(ctx, Fetch{Log: s.log, Partition: p.number, Offset: r.From, Bytes: p.fetchBytes, Committed: !s.Uncommitted})
	next := fetched.Next
	var bad *UndecodableError
	switch {
	case errors.As(err, &bad) && bad.batch.From > r.From:
		next = bad.batch.From
	case bad != nil && bad.batch.To > r.From && len(s.page.Problems) < maxSkippedBatches:
		s.skipBatch(p, r, bad)
		return nil
	case errors.Is(err, kerr.OffsetOutOfRange) && s.skipDeleted(ctx, p, r.From):
		return nil
	case err != nil:
		return err
	case next <= r.From:
		next = r.To // the log has no more records in the range
	}
	p.fetchBytes = min(2*p.fetchBytes, scanFetchBytes)
	records := slices.DeleteFunc(fetched.Records, func(record *kgo.Record) bool {
		i := p.rangeAfter(record.Offset)
		return record.Attrs.IsControl() || record.Offset >= r.To || p.ranges[i].From > record.Offset
	})
	if !s.Backward {
		s.take(p, records, min(next, r.To))
		return nil
	}
	// A log can only be read forward. If the fetch stops short of the range's end, retry from a later offset.
	if next < r.To {
		p.window = max(1, min(r.To-next, p.window/2))
		return nil
	}
	size := 0
	for _, record := range records {
		size += recordBytes(record)
	}
	if size < int(p.fetchBytes)/4 {
		p.window = min(4*p.window, 1<<40)
	}
	slices.Reverse(records)
	s.take(p, records, r.From)
	return nil
}

// maxSkippedBatches limits how many undecodable batches one page may skip.
const maxSkippedBatches = 20

// skipBatch skips the undecodable batch at the start of a range, and reports it as a problem on the page.
func (s *scanner) skipBatch(p *scannedPartition, r offsetRange, bad *UndecodableError) {
	switch {
	case !s.Backward:
		s.take(p, nil, min(bad.batch.To, r.To))
	case bad.batch.To < r.To: // the records after it come first
		p.window = r.To - bad.batch.To
		return
	default:
		s.take(p, nil, max(bad.batch.From, p.ranges[0].From))
	}
	s.page.Problems = append(s.page.Problems, leftOut{queuewire.Fail(kerr.PolicyViolation, "",
		"offsets %d to %d of partition %d are left out, because they cannot be decoded: %v", bad.batch.From, bad.batch.To-1, p.number, bad)})
}

// skipDeleted reports whether retention has removed an offset since the scan began. It then leaves out
// all that was removed.
func (s *scanner) skipDeleted(ctx context.Context, p *scannedPartition, offset int64) bool {
	log, err := LogOf(ctx, s.c, s.Topic, Want{Offsets: true}, p.number)
	if err != nil || log.Partitions[p.number].Start <= offset {
		return false
	}
	start := log.Partitions[p.number].Start
	if p.ranges = p.ranges[p.rangeAfter(start):]; len(p.ranges) > 0 {
		p.ranges[0].From = max(p.ranges[0].From, start)
	}
	return true
}

// filterTimeout is how long a slow filter may work on the records of one fetch.
const filterTimeout = time.Second

// take puts the records that match on the page. next is the partition's cursor after all of them.
func (s *scanner) take(p *scannedPartition, records []*kgo.Record, next int64) {
	s.advanced, p.next = true, next
	began := time.Now()
	for n, r := range records {
		if n > 0 && s.Match != nil && time.Since(began) > filterTimeout {
			if p.next = r.Offset; s.Backward {
				p.next++
			}
			return
		}
		rank := r.Timestamp.UnixMilli()
		if s.Backward {
			rank = -rank
		}
		if p.rank = max(p.rank, rank); s.Match != nil && !s.Match(r) {
			continue
		}
		i := sort.Search(len(s.found), func(i int) bool { return s.found[i].rank > p.rank })
		s.found = slices.Insert(s.found, i, foundRecord{detached(r), p, p.rank})
		s.foundBytes += recordBytes(r)
		for len(s.found) > s.Most || len(s.found) > 1 && s.foundBytes > s.Bytes {
			s.dropLast()
		}
		if p.full {
			return
		}
	}
}

// dropLast leaves the last record of the page to the next page.
func (s *scanner) dropLast() {
	n := len(s.found) - 1
	last := s.found[n]
	s.found, s.foundBytes = slices.Delete(s.found, n, n+1), s.foundBytes-recordBytes(last.record)
	p := last.partition
	if p.full, p.rank, p.next = true, last.rank, last.record.Offset; s.Backward {
		p.next++
	}
}

// detached copies a record, which would otherwise keep its whole fetch in memory.
func detached(r *kgo.Record) *kgo.Record {
	out := *r
	out.Key, out.Value, out.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i, h := range r.Headers {
		out.Headers[i].Value = bytes.Clone(h.Value)
	}
	return &out
}

func recordBytes(r *kgo.Record) int {
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return size
}
