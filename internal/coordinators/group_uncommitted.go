package coordinators

import (
	"maps"
	"sync"
	"time"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/replication"
)

// startsKept is how long a start is kept after the last look at it. It is longer than any usual time between scrapes.
const startsKept = 10 * time.Minute

// assumedStarts has, for partitions in which a group with members has committed nothing, the end offset at the first
// look. The zero value is ready to use.
type assumedStarts struct {
	mu     sync.Mutex
	starts map[groupPartition]assumedStart
	swept  time.Time
}

type groupPartition struct {
	group     string
	partition replication.GroupID
}

type assumedStart struct {
	offset int64
	seen   time.Time
}

// UncommittedLag returns the lag of a partition in which a group has committed nothing, or −1 if its end is not known.
//
// Without members, all of the partition is unread. Members may have skipped the old records on purpose
// (auto.offset.reset=latest), so only those count that have arrived since this node first saw the group run.
func (g *Groups) UncommittedLag(of *group.GroupInfo, p node.Position, b node.Backlog) int64 {
	a, key, now := &g.assumed, groupPartition{of.ID, p.GroupID}, time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.swept) >= startsKept {
		a.swept = now
		maps.DeleteFunc(a.starts, func(_ groupPartition, s assumedStart) bool { return now.Sub(s.seen) >= startsKept })
	}
	if of.Members == 0 {
		delete(a.starts, key) // the next member may skip what arrives until then
		return b.Lag(0)
	}
	start, known := a.starts[key]
	if !known {
		start.offset = b.HighWatermark
	}
	if start.offset >= 0 {
		if a.starts == nil {
			a.starts = map[groupPartition]assumedStart{}
		}
		a.starts[key] = assumedStart{start.offset, now}
	}
	return b.Lag(start.offset)
}
