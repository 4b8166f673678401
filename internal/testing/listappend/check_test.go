package listappend

import (
	"slices"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/history"
)

var (
	a = List{"a", 0}
	b = List{"b", 0}
)

// v is a record of a transaction.
func v(transaction uint32, seq uint64) history.Value { return history.ValueOf(transaction, seq) }

// sound is what three transactions did. The second one took what the first had written to a. The
// third one was aborted, and was open while the others ended.
//
//	offset   0    1    2          3    4          5          6
//	a        1:1  1:2  marker 1   2:1  3:1        marker 2   marker 3
//	b        1:3  3:2  marker 1   2:2  marker 2   marker 3
func sound() *History {
	return &History{
		Transactions: []*Transaction{
			{Name: "first", Outcome: Committed, AskedToCommit: 10, Appends: []Append{{a, v(1, 1)}, {a, v(1, 2)}, {b, v(1, 3)}}},
			{
				Name: "second", Outcome: Unknown, AskedToCommit: 20, Appends: []Append{{a, v(2, 1)}, {b, v(2, 2)}},
				Taken: []Taken{{Group: "g", List: a, From: 0, To: 3, Values: []history.Value{v(1, 1), v(1, 2)}}},
			},
			{Name: "third", LastAppend: map[List]int64{a: 22, b: 22}, Appends: []Append{{a, v(3, 1)}, {b, v(3, 2)}}},
		},
		Reads: []Read{
			{List: a, Reader: "reader", From: 0, To: 3, Stable: 3, At: 12, Records: []Record{{0, v(1, 1)}, {1, v(1, 2)}}},
			{List: a, Reader: "reader", From: 3, To: 4, Stable: 4, At: 21, Records: []Record{{3, v(2, 1)}}},
			{List: a, Reader: "reader", From: 4, To: 7, Stable: 7, At: 25},
			{List: b, Reader: "reader", From: 0, To: 1, Stable: 1, At: 12, Records: []Record{{0, v(1, 3)}}},
		},
		Final: map[List]*Final{
			a: {
				End: 7, Records: []Record{{0, v(1, 1)}, {1, v(1, 2)}, {3, v(2, 1)}}, Committed: map[string]int64{"g": 3},
				Spans: []Span{{0, 2, v(1, 1)}, {3, 5, v(2, 1)}, {4, 6, v(3, 1)}},
			},
			b: {
				End: 6, Records: []Record{{0, v(1, 3)}, {3, v(2, 2)}},
				Spans: []Span{{0, 2, v(1, 3)}, {1, 5, v(3, 2)}, {3, 4, v(2, 2)}},
			},
		},
	}
}

func TestSoundHistory(t *testing.T) {
	if r := Check(sound()); r.Total() != 0 || r.Committed != 2 || r.Aborted != 1 || r.Records != 4 {
		t.Errorf("%v: %v", r, r.Anomalies)
	}
}

// Each of these histories is wrong in one way.
func TestWrongHistories(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(h *History)
		want  []Kind // all that is found
	}{
		"a committed transaction is nowhere": {func(h *History) {
			h.Transactions = append(h.Transactions, &Transaction{Name: "gone", Outcome: Committed, Appends: []Append{{a, v(4, 1)}, {b, v(4, 2)}}})
		}, []Kind{Lost}},
		"a committed transaction is in one partition only": {func(h *History) {
			h.Final[b].Records = h.Final[b].Records[:1]
		}, []Kind{Torn}},
		"a transaction lacks its first record": {func(h *History) {
			h.Transactions[0].Appends = append([]Append{{b, v(1, 0x100)}}, h.Transactions[0].Appends...)
		}, []Kind{Torn}},
		"an aborted record is there in the end": {func(h *History) {
			h.Final[b].Records = []Record{{0, v(1, 3)}, {1, v(3, 2)}, {3, v(2, 2)}}
		}, []Kind{AbortedRead}},
		"a reader got an aborted record": {func(h *History) {
			h.Reads[2].Records = []Record{{4, v(3, 1)}}
		}, []Kind{AbortedRead}},
		"a reader got a record of an open transaction": {func(h *History) {
			h.Reads[1].At = 19
		}, []Kind{IntermediateRead, IntermediateRead}}, // and was told that it is decided
		"a reader was told that an open transaction is decided": {func(h *History) {
			h.Reads[3].Stable = 2
		}, []Kind{IntermediateRead}},
		"an aborted transaction was over in a partition that took more of it later": {func(h *History) {
			h.Transactions[2].LastAppend[a] = 26
		}, []Kind{IntermediateRead}},
		"a reader went over a record": {func(h *History) {
			h.Reads[0].Records = h.Reads[0].Records[1:]
		}, []Kind{Disagreement}},
		"a reader got another record than is there": {func(h *History) {
			h.Reads[1].Records = []Record{{3, v(9, 1)}}
		}, []Kind{Disagreement, Disagreement}},
		"a reader went beyond the end": {func(h *History) {
			h.Reads[2].To = 8
		}, []Kind{Disagreement}},
		"a partition was not read in the end": {func(h *History) {
			h.Reads[2].Partition = 1
		}, []Kind{Disagreement}},
		"a record is there twice": {func(h *History) {
			h.Final[b].Records = append(h.Final[b].Records, Record{5, v(2, 2)})
		}, []Kind{Duplicate}},
		"a transaction's records changed places": {func(h *History) {
			h.Final[a].Records[0].Value, h.Final[a].Records[1].Value = v(1, 2), v(1, 1)
			h.Reads = nil
		}, []Kind{Reordered}},
		"two transactions took the same": {func(h *History) {
			h.Transactions[0].Taken = []Taken{{Group: "g", List: a, From: 0, To: 1}}
		}, []Kind{TakenTwice}},
		"a group left something out": {func(h *History) {
			h.Transactions[1].Taken[0].From = 1
		}, []Kind{NotTaken}},
		"a group's offset is not that of its transactions": {func(h *History) {
			h.Final[a].Committed["g"] = 5
		}, []Kind{NotTaken}},
		"two transactions read each other": {func(h *History) {
			h.Transactions[0].Taken = []Taken{{Group: "h", List: b, From: 0, To: 3, Values: []history.Value{v(2, 2)}}}
		}, []Kind{Cycle}},
		"two transactions each began behind the end of the other": {func(h *History) {
			h.Transactions[1].Taken, h.Final[a].Committed, h.Reads = nil, nil, nil
			h.Final[b].Spans = []Span{{3, 5, v(1, 3)}, {0, 2, v(2, 2)}}
		}, []Kind{Cycle}},
	} {
		h := sound()
		test.spoil(h)
		r := Check(h)
		var got []Kind
		for _, found := range r.Anomalies {
			got = append(got, found.Kind)
		}
		if !slices.Equal(got, test.want) || r.Total() != len(got) {
			t.Errorf("%s: found %v", name, r.Anomalies)
		}
	}
}

// An abort reaches the partitions one by one. Until then they take appends.
func TestAbortReachesOnePartitionLate(t *testing.T) {
	h := sound()
	h.Transactions[2].LastAppend[b] = 26 // the reader has seen the marker in a at 25
	if r := Check(h); r.Total() != 0 {
		t.Error(r.Anomalies)
	}
}

// Two transactions that write at the same time may be in another order in each partition.
func TestInterleavedTransactions(t *testing.T) {
	h := &History{
		Transactions: []*Transaction{
			{Name: "one", Outcome: Committed, Appends: []Append{{a, v(1, 1)}, {b, v(1, 2)}}},
			{Name: "other", Outcome: Committed, Appends: []Append{{b, v(2, 1)}, {a, v(2, 2)}}},
		},
		Final: map[List]*Final{
			a: {End: 4, Records: []Record{{0, v(1, 1)}, {1, v(2, 2)}}, Spans: []Span{{0, 2, v(1, 1)}, {1, 3, v(2, 2)}}},
			b: {End: 4, Records: []Record{{0, v(2, 1)}, {1, v(1, 2)}}, Spans: []Span{{0, 2, v(2, 1)}, {1, 3, v(1, 2)}}},
		},
	}
	if r := Check(h); r.Total() != 0 {
		t.Error(r.Anomalies)
	}
}

// A cycle is described by who is in it, and why.
func TestDescriptionOfACycle(t *testing.T) {
	h := sound()
	h.Transactions[0].Taken = []Taken{{Group: "h", List: b, From: 0, To: 3, Values: []history.Value{v(2, 2)}}}
	want := "cycle: first (committed), then second (unknown), which has read 1:1, then first (committed), which has read 2:2"
	if got := Check(h).Anomalies; len(got) != 1 || got[0].String() != want {
		t.Errorf("%v, want %q", got, want)
	}
}
