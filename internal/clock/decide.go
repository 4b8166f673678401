package clock

import (
	"slices"
	"time"
)

const (
	// Tolerance is how far two clocks may differ and still agree.
	Tolerance = 3 * time.Second
	// Postponement is how long deletions wait after a large unconfirmed jump, so that a wrong clock can be set back.
	Postponement = 10 * time.Minute
	// MaxTimestampError is how wrong the time may possibly be before new jobs are refused, and schedules, expiry and
	// retention stop.
	MaxTimestampError = time.Minute
	// resolution is the smallest change that is not put down to an inexact reading.
	resolution = 500 * time.Millisecond
)

// comparison is what one round has learned about the other nodes.
type comparison struct {
	nodes   int         // the size of the cluster, including this node and those that are down
	systems []time.Time // the origins of the system clocks of the other nodes that responded
	agreed  []time.Time // the origins of their agreed times, for those that have one
	// complete reports whether every running node has responded. A node that is cut off cannot know that.
	complete bool
}

var onlyThisNode = comparison{nodes: 1, complete: true}

// next returns the state after a comparison, by the rules in the package comment. system is the origin of this
// node's system clock, and elapsed is the age of the Clock.
func (s State) next(c comparison, system time.Time, elapsed time.Duration) State {
	s.alone = c.nodes == 1
	if len(c.systems) == 0 && !c.complete { // nobody has responded, so nothing was learned
		return s
	}
	s.system = system
	s.compared = true
	if s.Jump.isOver(elapsed) {
		s.Jump = Jump{}
	}
	all := append(slices.Clone(c.systems), system)
	s.majority = len(all) > c.nodes/2
	common := median(all) // if a majority agrees, the median is one of its clocks
	agreeing := countNear(all, common)
	switch {
	case agreeing > c.nodes/2 && !s.alone:
		s.Jump = Jump{}
		s.follow(common)
	case !s.isConfirmed() && len(c.agreed) > 0:
		s.Jump = Jump{}
		s.follow(median(c.agreed))
	case s.alone, agreeing == len(all) && c.complete && !s.Corrected:
		s.noteJump(system.Sub(s.origin)+s.Doubt.Earlier, elapsed)
		s.follow(system)
	case !s.isConfirmed():
		s.follow(system)
		s.Agreed = false
		s.Jump = Jump{}
		s.doubt(c.systems, Tolerance)
	default:
		s.compareWith(s.origin)
		s.doubt(c.agreed, 2*Tolerance) // two nodes can be on opposite sides of the majority's time
	}
	return s
}

// isConfirmed reports whether the node's time is good enough to keep without a majority, and to give to other nodes.
func (s *State) isConfirmed() bool { return s.Agreed && s.Jump.By == 0 }

// follow sets the node's time to the system clock if that is close to the cluster's time, and to the cluster's otherwise.
func (s *State) follow(cluster time.Time) {
	s.Agreed = true
	s.Doubt = Doubt{}
	s.compareWith(cluster)
	target := s.system
	noise := time.Millisecond
	if s.Corrected {
		target = cluster
		noise = resolution
	}
	if target.Sub(s.origin).Abs() > noise {
		s.origin = target
	}
}

// doubt records how far other nodes' times, which are as credible as this node's, contradict it.
// Differences up to tolerance do not count.
func (s *State) doubt(others []time.Time, tolerance time.Duration) {
	s.Doubt = Doubt{}
	for _, other := range others {
		if later := other.Sub(s.origin); later.Abs() > tolerance {
			later = later.Round(time.Second) // this keeps the result the same between rounds
			s.Doubt.Later = max(s.Doubt.Later, later)
			s.Doubt.Earlier = max(s.Doubt.Earlier, -later)
		}
	}
}

// compareWith measures the system clock against the cluster's time. A corrected clock must come well within the
// tolerance, or one that is right at the limit would make the node's time swing back and forth.
func (s *State) compareWith(cluster time.Time) {
	limit := Tolerance
	if s.Corrected {
		limit = Tolerance - 2*resolution
	}
	s.skew = s.system.Sub(cluster)
	s.Corrected = s.skew.Abs() > limit
}

// noteJump records an unconfirmed step of the node's time. Steps add up while deletions are postponed, so setting
// the clock back ends the postponement.
func (s *State) noteJump(step, elapsed time.Duration) {
	if step.Abs() <= Tolerance {
		return
	}
	total := s.Jump.By + step
	if total <= Tolerance {
		s.Jump = Jump{}
		return
	}
	// A small step adds only its own size, or a clock that is stepped every minute would postpone deletions forever.
	ends := max(s.Jump.ends, elapsed+min(step, Postponement))
	s.Jump = Jump{By: total, To: s.system.Add(elapsed).Truncate(time.Millisecond), ends: ends}
}

// median sorts its argument. Of two middle values it returns the earlier one.
func median(times []time.Time) time.Time {
	slices.SortFunc(times, time.Time.Compare)
	return times[(len(times)-1)/2]
}

// countNear counts the times that agree with one time.
func countNear(times []time.Time, t time.Time) (count int) {
	for _, other := range times {
		if other.Sub(t).Abs() <= Tolerance {
			count++
		}
	}
	return count
}
