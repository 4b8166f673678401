package hour

import (
	"cmp"
	"slices"
	"sync"
	"time"
	"unsafe"
)

// MaxBytes is the most memory that an Hour takes, unless a single round is larger.
const MaxBytes = 12 << 20

// Figures are those of one group, or the sum of all.
type Figures struct {
	Ready  float32 `json:"ready,omitempty"`  // jobs that wait for a worker
	Locked float32 `json:"locked,omitempty"` // jobs that workers have
	Later  float32 `json:"later,omitempty"`  // jobs that are delayed or blocked
	Lag    float32 `json:"lag,omitempty"`    // records that a consumer group has not read
	Oldest float32 `json:"oldest,omitempty"` // the age in seconds of the oldest record that is not finished

	// These are for each second. In a sum, In counts a record once, however many groups get it.
	In     float32 `json:"in,omitempty"`
	Out    float32 `json:"out,omitempty"`
	Failed float32 `json:"failed,omitempty"` // deliveries

	// Incomplete is true if a part could not be measured, so that none of the figures is known.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Add adds other figures to these.
func (f *Figures) Add(other Figures) {
	f.Ready += other.Ready
	f.Locked += other.Locked
	f.Later += other.Later
	f.Lag += other.Lag
	f.Oldest = max(f.Oldest, other.Oldest)
	f.In += other.In
	f.Out += other.Out
	f.Failed += other.Failed
	f.Incomplete = f.Incomplete || other.Incomplete
}

// Point is the figures at one moment.
type Point struct {
	At int64 `json:"at"` // in seconds since 1970
	Figures
	Bytes float32 `json:"bytes,omitempty"` // of all replicas; only in sums

	// Coordinated is for how many of the Coordinators, the partitions of the offsets topic, a node has measured the
	// groups. The points of all nodes are complete if they have each coordinator once.
	Coordinated  int `json:"coordinated,omitempty"`
	Coordinators int `json:"coordinators,omitempty"`

	// NodeMissing is true if Bytes lacks the replicas of a node. Only Sum sets it.
	NodeMissing bool `json:"-"`
}

// Group is the figures of a group in a Round.
type Group struct {
	Name string
	Figures
}

// Round is one look at a node.
type Round struct {
	Total  Point
	Groups []Group
}

// bytes counts each name, although rounds share them. So it holds for groups that come and go too.
func (r *Round) bytes() int {
	n := int(unsafe.Sizeof(*r)) + cap(r.Groups)*int(unsafe.Sizeof(Group{}))
	for i := range r.Groups {
		n += len(r.Groups[i].Name)
	}
	return n
}

// Hour has the rounds of one node. The zero value is empty. It is safe for concurrent use.
type Hour struct {
	mu     sync.Mutex
	rounds []Round // by time
	bytes  int
}

const seconds = int64(time.Hour / time.Second)

// Add keeps a round, and forgets those that are more than an hour older.
func (h *Hour) Add(r Round) {
	r.Groups = slices.Clone(r.Groups)
	slices.SortFunc(r.Groups, func(x, y Group) int { return cmp.Compare(x.Name, y.Name) })
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.rounds) > 0 && h.rounds[len(h.rounds)-1].Total.At >= r.Total.At { // the clock was set back
		h.forget(len(h.rounds) - 1)
	}
	for len(h.rounds) > 0 && h.rounds[0].Total.At < r.Total.At-seconds {
		h.forget(0)
	}
	h.rounds, h.bytes = append(h.rounds, r), h.bytes+r.bytes()
	for h.bytes > MaxBytes && len(h.rounds) > 1 {
		h.forget(h.leastMissed())
	}
}

func (h *Hour) forget(i int) {
	h.bytes -= h.rounds[i].bytes()
	h.rounds = slices.Delete(h.rounds, i, i+1)
}

// leastMissed returns the round whose neighbours are closest to each other. It is never the last one.
func (h *Hour) leastMissed() (least int) {
	gap := func(i int) int64 { return h.rounds[i+1].Total.At - h.rounds[i-1].Total.At }
	for i := 1; i < len(h.rounds)-1; i++ {
		if least == 0 || gap(i) < gap(least) {
			least = i
		}
	}
	return least
}

// Points returns the points of a group by time. With an empty name, it returns those of the whole node.
func (h *Hour) Points(group string) (points []Point) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.rounds {
		if group == "" {
			points = append(points, r.Total)
		} else if i, found := slices.BinarySearchFunc(r.Groups, group, func(g Group, name string) int { return cmp.Compare(g.Name, name) }); found {
			points = append(points, Point{At: r.Total.At, Figures: r.Groups[i].Figures})
		}
	}
	return points
}

const (
	// Step is the distance in seconds between the points that Sum returns.
	Step = 10
	// holds is for how many seconds a point counts if no other follows it.
	holds = 120
)

// Sum joins the points of several nodes into one for each Step of the hour before now. A node that did not respond
// has no points. Sum leaves out the steps for which no node has a point, but a series always ends with the present
// step. If only is true, the newest point counts and no other: one node at a time has the figures of a group.
func Sum(nodes [][]Point, now time.Time, only bool) (sums []Point) {
	next := make([]int, len(nodes))
	var current []Point
	end := (now.Unix() + Step - 1) / Step * Step
	for at := end - seconds; at <= end; at += Step {
		current = current[:0]
		for n, points := range nodes {
			for next[n] < len(points) && points[next[n]].At <= at {
				next[n]++
			}
			if next[n] > 0 && at-points[next[n]-1].At <= holds {
				current = append(current, points[next[n]-1])
			}
		}
		var sum Point
		switch {
		case len(current) == 0 && (at < end || len(sums) == 0):
			continue
		case len(current) == 0:
			sum = Point{Figures: Figures{Incomplete: true}, NodeMissing: true}
		case only:
			sum = slices.MaxFunc(current, func(x, y Point) int { return cmp.Compare(x.At, y.At) })
		default:
			sum = total(current, len(nodes))
		}
		sum.At = at
		sums = append(sums, sum)
	}
	return sums
}

// total adds up the points that some of a cluster's nodes have for one step.
func total(points []Point, nodes int) (sum Point) {
	var coordinated, coordinators int
	for _, p := range points {
		sum.Add(p.Figures)
		sum.Bytes += p.Bytes
		coordinated += p.Coordinated
		coordinators = max(coordinators, p.Coordinators)
	}
	sum.Incomplete = sum.Incomplete || coordinated != coordinators
	sum.NodeMissing = len(points) < nodes
	return sum
}
