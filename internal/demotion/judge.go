package demotion

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// Interval is the mean time between two reports, and between two calls of Judge.Observe. The judge counts these calls and
// reads no clock, so a pause of its own process proves nothing about other nodes.
const Interval = time.Second

const (
	// sustained is how long a node must be slow until it is demoted, and fast until that ends.
	sustained = 15 * time.Second
	// outageFrom is the shortest silence that counts as an outage.
	outageFrom = 3 * time.Second
	// forgetAfter is how long a node must be well after its probation until its incidents no longer count.
	forgetAfter = 10 * time.Minute
)

// probations are the times for which a node stays demoted after its second incident, its third, and so on.
var probations = wait.Backoff{First: 30 * time.Second, Max: 10 * time.Minute}

// Node is what the judge's own node knows about a member of the cluster.
type Node struct {
	ID     int32
	Up     bool
	Report *Report // the last one, or nil if there is no recent one
}

// Judge follows the nodes of a cluster over time. The zero value is ready to use.
type Judge struct {
	histories map[int32]*history
}

// history is what has happened to one node. An incident is an outage or a slow period.
type history struct {
	stopping bool          // its last report announced a shutdown
	down     time.Duration // for how long it has been silent without such a report
	slow     Demotion      // zero unless it is in a slow period
	differed time.Duration // how much longer the measurements have lately contradicted slow than confirmed it

	incidents int
	well      time.Duration // since the last incident; 0 during one
}

// Observe takes the state of all members. Call it each Interval, but only while this node hears a majority.
func (j *Judge) Observe(nodes []Node) {
	reports := map[int32]*Report{}
	for _, n := range nodes {
		if n.Report != nil {
			reports[n.ID] = n.Report
		}
	}
	slow := findSlow(reports, len(nodes))
	histories := make(map[int32]*history, len(nodes))
	for _, n := range nodes {
		h := cmp.Or(j.histories[n.ID], &history{well: Interval})
		h.observe(n, slow[n.ID])
		histories[n.ID] = h
	}
	j.histories = histories
}

func (h *history) observe(n Node, slow Demotion) {
	if n.Report != nil {
		h.stopping = n.Report.Stopping
	}
	h.down += Interval
	if n.Up || h.stopping {
		h.down = 0
	}
	if h.down >= outageFrom && h.slow.Cause == "" {
		slow = Demotion{} // a disk that hangs once is one incident, and not also the start of a slow period
	}
	if (slow.Cause == "") == (h.slow.Cause == "") {
		h.differed = max(0, h.differed-Interval) // not at once, because a disk may be slow in bursts
	} else if h.differed += Interval; h.differed >= sustained {
		h.slow = slow
		h.differed = 0
	}
	if h.slow.Cause == "" && h.down < outageFrom {
		h.well += Interval
		return
	}
	if h.well > h.probation()+forgetAfter {
		h.incidents = 0
	}
	if h.well > 0 {
		h.incidents++
	}
	h.well = 0
}

func (h *history) probation() time.Duration {
	if h.incidents < 2 {
		return 0
	}
	return probations.Pause(h.incidents - 2)
}

// wanted returns the demotion that the node's history calls for.
func (h *history) wanted() Demotion {
	if h.slow.Cause == "" && h.well < h.probation() {
		return Demotion{Cause: Unstable}
	}
	return h.slow
}

// Slowness returns why a node is slow, whether or not it can be demoted. It is zero if the node is not slow.
func (j *Judge) Slowness(id int32) Demotion {
	if h := j.histories[id]; h != nil {
		return h.slow
	}
	return Demotion{}
}

// Decide returns the automatic demotions that must change. A zero value ends one. current has all demotions in the metadata.
//
// mayEnd must be false for a new leader of the metadata, because its judge may have missed incidents: its node may
// have just started, or be the one that failed.
func (j *Judge) Decide(current map[int32]Demotion, mayEnd bool) map[int32]Demotion {
	room := (len(j.histories) - 1) / 2 // the demoted nodes must be a minority
	var candidates []int32
	for _, id := range slices.Sorted(maps.Keys(j.histories)) {
		if d := current[id]; d.Cause == ByOperator || d.IsAutomatic() && !mayEnd {
			room--
		} else {
			candidates = append(candidates, id)
		}
	}
	slices.SortStableFunc(candidates, func(a, b int32) int { return cmp.Compare(j.rank(a, current), j.rank(b, current)) })
	changes := map[int32]Demotion{}
	for _, id := range candidates {
		var wanted Demotion
		if room > 0 {
			wanted = j.histories[id].wanted()
		}
		if wanted.Cause != "" {
			room--
		}
		if wanted.Cause != current[id].Cause {
			changes[id] = wanted
		}
	}
	return changes
}

// rank orders the nodes if not all can be demoted. A slow node does harm now, and a silent one leads nothing anyway. Among
// equals, a demotion stays where it is.
func (j *Judge) rank(id int32, current map[int32]Demotion) int {
	rank := 0
	switch h := j.histories[id]; {
	case h.down >= outageFrom:
		rank = 4
	case h.slow.Cause == "":
		rank = 2
	}
	if current[id].Cause == "" {
		rank++
	}
	return rank
}
