package listappend

import (
	"fmt"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// List is a partition.
type List struct {
	Topic     string
	Partition int32
}

// String is topic-partition.
func (l List) String() string { return fmt.Sprintf("%s-%d", l.Topic, l.Partition) }

// Outcome is what the client of a transaction knows about its end.
type Outcome uint8

const (
	// Aborted says that the client never asked to commit, or was refused.
	Aborted Outcome = iota
	// Committed says that the commit was acknowledged.
	Committed
	// Unknown says that the client asked to commit, and did not hear what became of it.
	Unknown
)

// String is the outcome's name.
func (o Outcome) String() string {
	if o > Unknown {
		return fmt.Sprintf("Outcome(%d)", uint8(o))
	}
	return [...]string{"aborted", "committed", "unknown"}[o]
}

// Transaction is one transaction as its client knows it. A client that dies leaves it as it is.
type Transaction struct {
	Name    string
	Appends []Append // in the order in which they were sent
	Taken   []Taken
	Outcome Outcome

	// Times only have to be of one clock.
	AskedToCommit int64          // when the client first asked; 0: never
	LastAppend    map[List]int64 // when it sent the last append to each list that was acknowledged
}

// String is the transaction's name and outcome.
func (t *Transaction) String() string { return fmt.Sprintf("%s (%v)", t.Name, t.Outcome) }

// Append is a record that a transaction sent. No other has its value.
type Append struct {
	List
	Value history.Value
}

// Taken is what a transaction has read for a group, whose offset it commits with the rest.
type Taken struct {
	Group string
	List
	From, To int64 // offsets: the one that the group had committed, and the one committed now
	Values   []history.Value
}

// Record is a record in a list.
type Record struct {
	Offset int64
	Value  history.Value
}

// Read is an answer to a reader of committed records.
type Read struct {
	List
	Reader   string
	From, To int64    // it covers the offsets from From on and below To
	Records  []Record // those that the reader did not have to leave out
	Stable   int64    // the last stable offset that came with it
	At       int64    // when the answer was there
}

// Span is where a transaction is in a list.
type Span struct {
	First  int64 // offset of its first record
	Marker int64
	Value  history.Value // of its first record
}

// Final is a list as it is in the end, when nothing is open.
type Final struct {
	Start     int64 // before it nothing was ever read
	End       int64
	Records   []Record // committed ones
	Spans     []Span
	Committed map[string]int64 // offsets of the groups that take from this list
}

// History is what all clients did and saw. A record whose value no transaction has was
// written without one.
type History struct {
	Transactions []*Transaction
	Reads        []Read
	Final        map[List]*Final
}
