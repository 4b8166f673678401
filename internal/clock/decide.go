package clock

import (
	"slices"
	"time"
)

const (
	// Tolerance is how far two clocks may differ and still agree.
	Tolerance = 3 * time.Second
	// Postponement is how long deletions wait after an unconfirmed jump, so that a wrong clock can be set back.
	Postponement = 10 * time.Minute
	// resolution is the largest error of another node's reading, which is taken at some moment within the round trip.
	resolution = respondWithin / 2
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

// next returns the state after a comparison, by the three rules in the package comment. system is the origin of this
// node's system clock, and elapsed is the age of the Clock.
func (s State) next(c comparison, system time.Time, elapsed time.Duration) State {
	all := append(slices.Clone(c.systems), system)
	common := median(all) // if a majority agrees, the median is one of its clocks
	agreeing := 0
	for _, origin := range all {
		if origin.Sub(common).Abs() <= Tolerance {
			agreeing++
		}
	}
	s.system = system
	s.alone = c.nodes == 1
	s.Disputed = false
	if s.Jump.isOver(elapsed) {
		s.Jump = Jump{}
	}
	switch {
	case agreeing > c.nodes/2 && !s.alone:
		s.Jump = Jump{}
		s.follow(common)
	case agreeing == len(all) && c.complete && (s.Agreed || len(c.agreed) == 0):
		s.noteJump(system.Sub(s.origin)+s.Uncertainty, elapsed)
		s.follow(system)
	case !s.Agreed && len(c.agreed) > 0:
		s.follow(median(c.agreed))
	case !s.Agreed && agreeing < len(all):
		s.Disputed = true
		s.span(all[0], all[len(all)-1])
	default:
		s.Disputed = agreeing < len(all)
		s.compareWith(s.origin)
	}
	return s
}

// follow sets the node's time to the system clock if that is close to the cluster's time, and to the cluster's otherwise.
func (s *State) follow(cluster time.Time) {
	s.Agreed = true
	s.Uncertainty = 0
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

// span is for a node that only knows the time to lie between two clocks. It takes the later one, because a job whose
// timestamp is too early would expire as soon as the time is known.
func (s *State) span(earliest, latest time.Time) {
	if latest.Sub(s.origin).Abs() > resolution || (latest.Sub(earliest)-s.Uncertainty).Abs() > resolution {
		s.origin = latest
		s.Uncertainty = latest.Sub(earliest)
	}
	s.skew = s.system.Sub(latest)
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
	s.Jump = Jump{By: total, To: s.system.Add(elapsed), ends: elapsed + Postponement}
}

// median sorts its argument. Of two middle values it returns the earlier one.
func median(times []time.Time) time.Time {
	slices.SortFunc(times, time.Time.Compare)
	return times[(len(times)-1)/2]
}
