package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// A Scan says which records of a topic to look through. It joins no group and takes no lock.
type Scan struct {
	Topic string
	// Partitions lists the partitions to scan, or is nil for all.
	Partitions []int32
	// Spans lists the offsets to scan, or is nil for all. The spans must not overlap.
	Spans []Span
	// From is the start position if Cursor is nil.
	From queuewire.Position
	// Cursor is the position at which to continue.
	Cursor Cursor
	// Since excludes the records before this position.
	Since Cursor
	// Backward scans from newer records to older ones.
	Backward bool

	// Uncommitted includes the records of open and aborted transactions.
	Uncommitted bool
	// Match is an optional predicate that records must satisfy.
	Match func(*kgo.Record) bool
	// Most is the maximum number of records on a page. Zero means 50.
	Most int
	// Bytes limits the total size of a page, unless it has only one record. Zero means 16 MiB.
	Bytes int
	// Within is the time after which no further fetch starts. Zero means one second.
	Within time.Duration
}

// What a page holds unless its Scan says otherwise.
const (
	defaultPageSize  = 50
	defaultPageBytes = 16 << 20
)

// A ScanPage is what a scan has found, and how far it got.
type ScanPage struct {
	// Records are in the direction of the scan. Those of different partitions are merged by time.
	Records []*kgo.Record
	// Older and Newer are the two ends of what the page covers. A scan continues backward from Older,
	// or forward from Newer.
	Older, Newer Cursor
	// Before, Scanned and After count the offsets before, in and after what the page covers. Where a
	// topic has transactions or is compacted, there are fewer records than offsets.
	Before, Scanned, After int64
	// Stopped is true if the time ran out before the page was full.
	Stopped bool
	// Problems holds an error for each partition or batch that could not be read.
	Problems []error
	TopicID  string

	// spans holds all offsets that were in scope when the scan began.
	spans []Span
}

// A Cursor is a place between records: an offset for each partition of a scan, in the order of their
// numbers. Partitions that were added later are at their beginning.
type Cursor []int64

// String returns a text such as "15.20.7", which needs no escapes in a URL.
func (c Cursor) String() string {
	offsets := make([]string, len(c))
	for i, offset := range c {
		offsets[i] = strconv.FormatInt(offset, 10)
	}
	return strings.Join(offsets, ".")
}

// At returns the offset of a partition in a cursor for all partitions, or 0 if there is none.
func (c Cursor) At(partition int32) int64 {
	if int(partition) < len(c) {
		return c[partition]
	}
	return 0
}

// ParseCursor reads what String wrote. The empty text is no cursor.
func ParseCursor(text string) (Cursor, error) {
	if text == "" {
		return nil, nil
	}
	var c Cursor
	for part := range strings.SplitSeq(text, ".") {
		offset, err := strconv.ParseInt(part, 10, 64)
		if err != nil || offset < 0 {
			return nil, fmt.Errorf("%.40q is not a list of offsets such as 15.20.7", text)
		}
		c = append(c, offset)
	}
	return c, nil
}

// ScanRecords returns one page of a scan. Consecutive pages neither repeat nor skip records.
func ScanRecords(ctx context.Context, c Cluster, scan Scan) (*ScanPage, error) {
	want := Want{Offsets: true, Committed: !scan.Uncommitted}
	if scan.Cursor == nil && scan.From.Kind == queuewire.AtTime {
		want.Time = &scan.From.N
	}
	log, err := LogOf(ctx, c, scan.Topic, want, scan.Partitions...)
	if err != nil {
		return nil, err
	}
	return scan.page(ctx, c, log)
}

// page is ScanRecords for a log whose offsets are known.
func (scan Scan) page(ctx context.Context, c Cluster, log *Log) (*ScanPage, error) {
	deadline := time.Now().Add(cmp.Or(scan.Within, time.Second))
	scan.Most = cmp.Or(scan.Most, defaultPageSize)
	scan.Bytes = cmp.Or(scan.Bytes, defaultPageBytes)
	s := &scanner{Scan: scan, c: c, log: log}
	s.begin()
	for p := s.nextPartition(); p != nil && ctx.Err() == nil; p = s.nextPartition() {
		if s.advanced && time.Now().After(deadline) {
			s.page.Stopped = len(s.found) < s.Most
			break
		}
		if err := s.step(ctx, p); err != nil {
			if IsDenied(err) || ctx.Err() != nil {
				return nil, err
			}
			p.failed = true
			s.page.Problems = append(s.page.Problems, err)
		}
	}
	if ctx.Err() != nil { // Match may have given up
		return nil, steps.Ended(ctx)
	}
	return s.end(), nil
}

// EachRecord calls got for each record of a scan, across all pages. Records published during the call are
// excluded.
func EachRecord(ctx context.Context, c Cluster, scan Scan, got func(*kgo.Record) error) error {
	scan.Most = cmp.Or(scan.Most, 5000)
	for {
		page, err := ScanRecords(ctx, c, scan)
		if err != nil {
			return err
		}
		for _, r := range page.Records {
			if err := got(r); err != nil {
				return err
			}
		}
		left := page.After
		if scan.Spans, scan.Cursor = page.spans, page.Newer; scan.Backward {
			scan.Cursor, left = page.Older, page.Before
		}
		if left == 0 || len(page.Problems) > 0 {
			return errors.Join(page.Problems...)
		}
	}
}

// begin finds out what each partition has, and where the scan begins in it.
func (s *scanner) begin() {
	for number, has := range s.log.Partitions {
		p := &scannedPartition{number: int32(number), rank: math.MinInt64, window: int64(s.Most), fetchBytes: firstScanFetchBytes}
		if s.Partitions != nil && !slices.Contains(s.Partitions, p.number) {
			continue
		}
		i, start := len(s.partitions), has.Start
		if i < len(s.Since) {
			start = min(max(start, s.Since[i]), has.End)
		}
		if i < len(s.Cursor) {
			p.first = s.Cursor[i]
		} else if s.Cursor == nil {
			p.first = has.offsetOf(s.From)
		}
		if has.Err != nil {
			p.failed = true
			s.page.Problems = append(s.page.Problems, leftOut{has.Err})
		} else {
			p.first = min(max(p.first, start), has.End)
			p.ranges = s.rangesOf(p.number, start, has.End)
		}
		p.next = p.first
		s.partitions = append(s.partitions, p)
	}
}

// offsetOf returns where a position is. That may be outside the log.
func (e *Extent) offsetOf(at queuewire.Position) int64 {
	switch at.Kind {
	case queuewire.AtOffset:
		return at.N
	case queuewire.AtTime:
		return e.AtTime
	case queuewire.AtEnd, queuewire.BeforeEnd:
		return max(0, e.End-at.N)
	default:
		return e.Start
	}
}

// rangesOf returns the offsets to scan in a partition whose log has those from start to end.
func (s *scanner) rangesOf(partition int32, start, end int64) (ranges []offsetRange) {
	spans := s.Spans
	if spans == nil {
		spans = []Span{{partition, start, end - 1}}
	}
	for _, span := range spans {
		if r := (offsetRange{max(span.First, start), min(span.Last, end-1) + 1}); span.Partition == partition && r.From < r.To {
			ranges = append(ranges, r)
		}
	}
	slices.SortFunc(ranges, func(x, y offsetRange) int { return cmp.Compare(x.From, y.From) })
	return ranges
}

// end completes the page.
func (s *scanner) end() *ScanPage {
	page := &s.page
	for _, f := range s.found {
		page.Records = append(page.Records, f.record)
	}
	page.spans, page.TopicID = []Span{}, s.log.IDText()
	for _, p := range s.partitions {
		low, high := min(p.first, p.next), max(p.first, p.next)
		page.Older, page.Newer = append(page.Older, low), append(page.Newer, high)
		for _, r := range p.ranges {
			page.Before += max(0, min(r.To, low)-r.From)
			page.Scanned += max(0, min(r.To, high)-max(r.From, low))
			page.After += max(0, r.To-max(r.From, high))
			page.spans = append(page.spans, Span{p.number, r.From, r.To - 1})
		}
	}
	return page
}
