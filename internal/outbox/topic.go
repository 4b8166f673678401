package outbox

import (
	"math"
	"time"
)

// atEnd is the cursor of a scan that has no unread rows.
const atEnd = math.MaxInt64

// isolateAfter is how long a partition must fail until it gets a scan of its own. An election takes less.
const isolateAfter = time.Second

// A topic is what the active relay knows about the rows of one topic.
type topic struct {
	name string
	// holds maps each blocked key to the seq of its first refused row. Later rows with that key wait.
	holds map[orderKey]int64
	// inFlight is true from the start of a flight until its results are written to the table.
	inFlight bool

	// main scans all rows except those whose key maps to an isolated partition. A partition is isolated when it is
	// full or has no leader. It then has a separate scan until it catches up, so that it does not block the other
	// partitions.
	main     scan
	isolated map[int32]*scan
	// partitions is the topic's partition count at the time when partitions were isolated.
	partitions int
	// mainFirst alternates, so that the main scan and the isolated scans take turns.
	mainFirst bool
}

// A scan reads a topic's rows in seq order. Every committed row that the scan covers and that lies before its cursor
// has been deleted, is in flight, or is blocked by a hold on its key.
type scan struct {
	// cursor is the lowest seq that may be unread.
	cursor int64
	// limit is the number of rows that the next query reads.
	limit int

	// sendFailure is the error of the scan's last flight, or nil if it succeeded.
	sendFailure error
	since       time.Time
	failures    int
	retryAt     time.Time
}

// anyPartition is used in place of a partition number to identify the main scan.
const anyPartition int32 = -1

func newTopic(name string) *topic {
	return &topic{name: name, main: scan{cursor: atEnd, limit: 100}, holds: map[orderKey]int64{}, isolated: map[int32]*scan{}}
}

// scans yields the scans, each with its partition.
func (t *topic) scans(yield func(int32, *scan) bool) {
	if t.mainFirst && !yield(anyPartition, &t.main) {
		return
	}
	for partition, s := range t.isolated {
		if !yield(partition, s) {
			return
		}
	}
	if !t.mainFirst {
		yield(anyPartition, &t.main)
	}
}

// rewind makes the topic's rows from seq on unread.
func (t *topic) rewind(seq int64) {
	for _, s := range t.scans {
		s.rewind(seq)
	}
}

func (s *scan) rewind(seq int64) { s.cursor = min(s.cursor, seq) }

// hasSkippedRows reports whether the main scan has skipped rows that are still waiting. Rereading such a topic can be
// expensive.
func (t *topic) hasSkippedRows() bool { return len(t.holds)+len(t.isolated) > 0 }

// isolatePartition gives a failing partition a separate scan. It returns nil if the failure is too recent, or if the main
// scan would have no partition left.
func (t *topic) isolatePartition(partition int32, partitions int) *scan {
	lasts := len(t.isolated) > 0 || t.main.sendFailure != nil && time.Since(t.main.since) >= isolateAfter
	if !lasts || len(t.isolated)+1 >= partitions {
		return nil
	}
	t.partitions = partitions
	t.isolated[partition] = &scan{cursor: atEnd}
	return t.isolated[partition]
}

// rejoin merges isolated partitions back into the main scan once they have caught up, or unconditionally if all is
// set.
func (t *topic) rejoin(all bool) {
	for partition, s := range t.isolated {
		// The main scan may have been rewound to a partition that still fails.
		if all || s.cursor == atEnd || s.sendFailure == nil && s.cursor >= t.main.cursor {
			t.main.rewind(s.cursor)
			delete(t.isolated, partition)
		}
	}
}
