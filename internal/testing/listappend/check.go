package listappend

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// Kind is a way in which a history cannot be that of correct transactions.
type Kind uint8

const (
	// Lost: a transaction was committed, and nothing of it is there.
	Lost Kind = iota
	// Torn: some appends of a transaction are there, and others are not.
	Torn
	// AbortedRead: a reader got a record of a transaction that was not committed (G1a).
	AbortedRead
	// IntermediateRead: a reader got a record of an open transaction, or was told that the
	// outcome of one is known (G1b).
	IntermediateRead
	// Disagreement: a reader did not get what is in the list.
	Disagreement
	// Duplicate: a record is in the lists twice.
	Duplicate
	// Reordered: two records of a transaction are in another order than they were sent in.
	Reordered
	// TakenTwice: a group's input was taken by two committed transactions.
	TakenTwice
	// NotTaken: a group's offset passed input that no committed transaction has taken.
	NotTaken
	// Cycle: each of some transactions was decided before the next, and the last one before
	// the first (G0, G1c).
	Cycle

	kinds
)

// String is the kind's name.
func (k Kind) String() string {
	if k >= kinds {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return [...]string{
		"lost transaction", "torn transaction", "aborted read", "intermediate read", "disagreement", "duplicate", "reordered",
		"taken twice", "not taken", "cycle",
	}[k]
}

// Anomaly is one finding.
type Anomaly struct {
	Kind Kind
	Text string
}

// String is the finding on one line.
func (a Anomaly) String() string { return a.Kind.String() + ": " + a.Text }

// anomaliesKept is how many findings a report has at most.
const anomaliesKept = 50

// Report is the result of [Check].
type Report struct {
	Transactions int
	Committed    int // of these, with unknown ones that are there
	Aborted      int
	Reads        int
	Records      int // that readers got
	Anomalies    []Anomaly
	Counts       map[Kind]int // all anomalies, kept or not
}

// Total is the number of all anomalies.
func (r *Report) Total() (total int) {
	for _, n := range r.Counts {
		total += n
	}
	return total
}

// String has the figures on one line.
func (r *Report) String() string {
	return fmt.Sprintf("%d transactions, %d committed, %d aborted; %d reads of %d records; %d anomalies %v",
		r.Transactions, r.Committed, r.Aborted, r.Reads, r.Records, r.Total(), r.Counts)
}

type checker struct {
	h      *History
	report Report
	owner  map[history.Value]*Transaction
	seen   map[*Transaction]int // how many of its records are in the end
	lists  []List
}

// Check returns what is wrong with a history.
func Check(h *History) *Report {
	c := &checker{h: h, report: Report{Counts: map[Kind]int{}}, owner: map[history.Value]*Transaction{}, seen: map[*Transaction]int{}}
	c.lists = slices.SortedFunc(maps.Keys(h.Final), func(a, b List) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, t := range h.Transactions {
		for _, a := range t.Appends {
			c.owner[a.Value] = t
		}
	}
	c.checkLists()
	c.checkTransactions()
	c.checkReads()
	c.checkTaken()
	c.checkOrder()
	return &c.report
}

func (c *checker) add(kind Kind, format string, args ...any) {
	c.report.Counts[kind]++
	if len(c.report.Anomalies) < anomaliesKept {
		c.report.Anomalies = append(c.report.Anomalies, Anomaly{kind, fmt.Sprintf(format, args...)})
	}
}

// checkLists looks at what is there in the end.
func (c *checker) checkLists() {
	where := map[history.Value]string{}
	for _, l := range c.lists {
		last := map[*Transaction]Record{}
		for _, r := range c.h.Final[l].Records {
			t := c.owner[r.Value]
			if t == nil {
				continue
			}
			at := fmt.Sprintf("%v at %d", l, r.Offset)
			if before, twice := where[r.Value]; twice {
				c.add(Duplicate, "%v of %v is in %s, and in %s", r.Value, t, before, at)
				continue
			}
			where[r.Value] = at
			c.seen[t]++
			if t.Outcome == Aborted {
				c.add(AbortedRead, "%v of %v is in %s", r.Value, t, at)
			}
			if before := last[t]; before.Value > r.Value {
				c.add(Reordered, "%v of %v is in %s, behind %v", r.Value, t, at, before.Value)
			}
			last[t] = r
		}
	}
}

// checkTransactions checks that all appends of a transaction are there, or none.
func (c *checker) checkTransactions() {
	c.report.Transactions = len(c.h.Transactions)
	for _, t := range c.h.Transactions {
		switch n := c.seen[t]; {
		case t.Outcome == Aborted:
			c.report.Aborted++
			continue
		case n == 0 && t.Outcome == Unknown:
			c.report.Aborted++
			continue
		case n == 0 && len(t.Appends) > 0:
			c.add(Lost, "%v has sent %d records, and none is there", t, len(t.Appends))
		case n < len(t.Appends):
			c.add(Torn, "%v has sent %d records, and %d are there: %v", t, len(t.Appends), n, c.missing(t))
		}
		c.report.Committed++
	}
}

// missing returns the appends of a transaction that are not there.
func (c *checker) missing(t *Transaction) []Append {
	return slices.DeleteFunc(slices.Clone(t.Appends), func(a Append) bool {
		f := c.h.Final[a.List]
		return f != nil && slices.ContainsFunc(f.Records, func(r Record) bool { return r.Value == a.Value })
	})
}

// committed reports whether a transaction has come into effect.
func (c *checker) committed(t *Transaction) bool {
	return t.Outcome == Committed || t.Outcome == Unknown && c.seen[t] > 0
}

// openUntil returns a time at which a transaction was open in a list for certain. It is 0 for a
// record without a transaction.
//
// No list can know of a commit before the client asks for it. But the coordinator may abort at any
// time, and its markers reach the lists one by one. So one list may still take appends long after
// another one has its marker.
func (c *checker) openUntil(t *Transaction, l List) int64 {
	switch {
	case t == nil:
		return 0
	case c.committed(t):
		return t.AskedToCommit
	}
	return t.LastAppend[l]
}

// checkReads compares what readers got with what is there in the end.
func (c *checker) checkReads() {
	spans := map[List]*spans{}
	for _, l := range c.lists {
		spans[l] = c.newSpans(l)
	}
	for i := range c.h.Reads {
		r := &c.h.Reads[i]
		c.report.Reads++
		c.report.Records += len(r.Records)
		f := c.h.Final[r.List]
		if f == nil {
			c.add(Disagreement, "%s read %v, which was not read in the end", r.Reader, r.List)
			continue
		}
		if s := spans[r.List].open(r.Stable, r.At); s != nil {
			c.add(IntermediateRead, "%s was told that all is decided in %v up to %d, while %v was open, which begins at %d",
				r.Reader, r.List, r.Stable, c.owner[s.Value], s.First)
		}
		c.checkRead(r, f)
	}
}

func (c *checker) checkRead(r *Read, f *Final) {
	if r.To > f.End {
		c.add(Disagreement, "%s read %v up to %d, and it ends at %d", r.Reader, r.List, r.To, f.End)
	}
	from, _ := slices.BinarySearchFunc(f.Records, r.From, byOffset)
	to, _ := slices.BinarySearchFunc(f.Records, r.To, byOffset)
	want := f.Records[from:max(from, to)]
	for _, got := range r.Records {
		t := c.owner[got.Value]
		if r.At < c.openUntil(t, r.List) {
			c.add(IntermediateRead, "%s got %v of %v in %v at %d while it was open", r.Reader, got.Value, t, r.List, got.Offset)
		}
		for len(want) > 0 && want[0].Offset < got.Offset {
			c.add(Disagreement, "%s read %v from %d to %d, and did not get %v at %d", r.Reader, r.List, r.From, r.To, want[0].Value, want[0].Offset)
			want = want[1:]
		}
		switch {
		case len(want) > 0 && want[0] == got:
			want = want[1:]
		case t != nil && !c.committed(t):
			c.add(AbortedRead, "%s got %v of %v in %v at %d", r.Reader, got.Value, t, r.List, got.Offset)
		default:
			c.add(Disagreement, "%s got %v in %v at %d, and it is not there in the end", r.Reader, got.Value, r.List, got.Offset)
		}
	}
	for _, missed := range want {
		c.add(Disagreement, "%s read %v from %d to %d, and did not get %v at %d", r.Reader, r.List, r.From, r.To, missed.Value, missed.Offset)
	}
}

func byOffset(r Record, offset int64) int { return cmp.Compare(r.Offset, offset) }

// spans finds open transactions.
type spans struct {
	sorted []Span
	until  []int64 // how long each was open
	latest []int   // for each, which of it and those before was open the longest
}

func (c *checker) newSpans(l List) *spans {
	all := c.h.Final[l].Spans
	s := &spans{sorted: slices.SortedFunc(slices.Values(all), func(a, b Span) int { return cmp.Compare(a.First, b.First) })}
	latest := 0
	for i, one := range s.sorted {
		s.until = append(s.until, c.openUntil(c.owner[one.Value], l))
		if s.until[i] > s.until[latest] {
			latest = i
		}
		s.latest = append(s.latest, latest)
	}
	return s
}

// open returns a transaction that has records below an offset and was open after that time. It
// is nil if there is none.
func (s *spans) open(offset, at int64) *Span {
	n, _ := slices.BinarySearchFunc(s.sorted, offset, func(one Span, offset int64) int { return cmp.Compare(one.First, offset) })
	if n == 0 || s.until[s.latest[n-1]] <= at {
		return nil
	}
	return &s.sorted[s.latest[n-1]]
}

// checkTaken checks that the committed transactions of each group have taken each of its
// records once.
func (c *checker) checkTaken() {
	type source struct {
		group string
		List
	}
	type part struct {
		Taken
		by *Transaction
	}
	parts := map[source][]part{}
	for _, t := range c.h.Transactions {
		if !c.committed(t) {
			continue
		}
		for _, taken := range t.Taken {
			from := source{taken.Group, taken.List}
			parts[from] = append(parts[from], part{taken, t})
		}
	}
	for _, l := range c.lists {
		for _, group := range slices.Sorted(maps.Keys(c.h.Final[l].Committed)) {
			list := parts[source{group, l}]
			slices.SortFunc(list, func(a, b part) int { return cmp.Compare(a.From, b.From) })
			at := c.h.Final[l].Start
			for _, p := range list {
				switch {
				case p.From < at:
					c.add(TakenTwice, "%s has taken %v from %d to %d with %v, and it was at %d before", group, l, p.From, p.To, p.by, at)
				case p.From > at:
					c.add(NotTaken, "%s goes on in %v at %d with %v, and it was at %d before", group, l, p.From, p.by, at)
				}
				at = max(at, p.To)
			}
			if end := c.h.Final[l].Committed[group]; end != at {
				c.add(NotTaken, "%s has committed %d of %v in the end, and its transactions have taken what is below %d", group, end, l, at)
			}
		}
	}
}
