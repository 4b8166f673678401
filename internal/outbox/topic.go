package outbox

import (
	"math"
	"time"
)

// atEnd is the cursor of a scan that has no unread rows.
const atEnd = math.MaxInt64

// apartAfter is how long a partition must fail until it gets a scan of its own. An election takes less.
const apartAfter = time.Second

// A topic is what the active relay knows about the rows of one topic.
type topic struct {
	name   string
	holds  map[lane]int64 // the first refused row of each key
	flying bool           // a flight is under way, or its results are not in the table yet

	// main sends all rows, except the ones with a key of a partition that is set apart. Such a partition is full or has
	// no leader. It has a scan of its own until that has caught up, so it holds up no other partition.
	main       scan
	apart      map[int32]*scan
	partitions int  // how many the topic had when they were set apart
	mainFirst  bool // whose turn it is
}

// A scan goes through the rows of a topic in the order of seq. Each committed row of its own before the cursor is
// deleted, in a flight, or behind a hold.
type scan struct {
	cursor int64 // the lowest seq that may be unread
	limit  int   // how many rows to look at next

	trouble  string // why its last flight has failed; empty: it has not
	since    time.Time
	failures int
	retryAt  time.Time
}

// anyPartition stands for the main scan, where a partition names a scan.
const anyPartition int32 = -1

func newTopic(name string) *topic {
	return &topic{name: name, main: scan{cursor: atEnd, limit: 100}, holds: map[lane]int64{}, apart: map[int32]*scan{}}
}

// scans yields the scans, each with its partition.
func (t *topic) scans(yield func(int32, *scan) bool) {
	if t.mainFirst && !yield(anyPartition, &t.main) {
		return
	}
	for partition, s := range t.apart {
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

// passesRows reports whether rows wait behind the main cursor. To read the topic again may then be much work.
func (t *topic) passesRows() bool { return len(t.holds)+len(t.apart) > 0 }

// setApart gives a partition of a failed flight a scan of its own, unless it is too early or the last one.
func (t *topic) setApart(partition int32, partitions int) *scan {
	lasts := len(t.apart) > 0 || t.main.trouble != "" && time.Since(t.main.since) >= apartAfter
	if !lasts || len(t.apart)+1 >= partitions {
		return nil
	}
	t.partitions = partitions
	t.apart[partition] = &scan{cursor: atEnd}
	return t.apart[partition]
}

// rejoin gives the rows of partitions back to the main scan: of all, or of those that have caught up with it.
func (t *topic) rejoin(all bool) {
	for partition, s := range t.apart {
		// The main scan may have been rewound to a partition that still fails.
		if all || s.cursor == atEnd || s.trouble == "" && s.cursor >= t.main.cursor {
			t.main.rewind(s.cursor)
			delete(t.apart, partition)
		}
	}
}
