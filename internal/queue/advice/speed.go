package advice

import (
	"math"
	"time"
)

// speed is how fast consumers work. The zero value means that it is not known.
type speed struct {
	pace   float64 // seconds that a consumer takes for a record, with its pauses
	work   float64 // average processing time
	atOnce float64 // records that a busy consumer works on at a time
}

// mostTries is how many deliveries a record is assumed to need at most. More are those of a few records that always fail.
const mostTries = 5

// gauge estimates the speed from finished records.
type gauge struct {
	speed
	records  float64 // the sample size
	first    float64 // seconds for a record that had nothing to wait for in its worker; 0: not known
	parallel bool    // workers start each record when they get it
	recent   recentWork
	full     struct {
		pace, work, pause float64 // as last measured while the consumers were saturated
	}
}

// measure updates the estimate after a sample was added to h. The best estimate of pace comes from
// saturated consumers, because it includes their parallelism and their pauses between records. It is
// kept for the times when they are not saturated. By Little's law, pace is the service time divided
// by the average number of records that a consumer has in service.
func (g *gauge) measure(h *history, s *Sample, took time.Duration) {
	minute := h.last(slotsOfMinute)
	if first := h.sinceChange(minute, func(s *slot) (float64, float64) { return s.firsts, s.firstSeconds }); first.firsts > 0 {
		g.first = first.firstSeconds / first.firsts
	}
	window := h.sinceChange(minute, func(s *slot) (float64, float64) { return s.served, s.service })
	if window.served == 0 {
		return // keep the previous estimate
	}
	service := max(window.service/window.served, time.Microsecond.Seconds())
	g.records, g.pace = window.served, service/window.inService()
	g.work, g.parallel = g.processingTime(service, window.work/max(1, window.worked))
	g.atOnce = g.work / g.pace
	times := s.Work
	if !g.parallel && s.Served.Jobs > 0 && window.work > 1.1*window.service { // s.Work includes waits
		times = Work{}
		times.Add(s.Served.Jobs, seconds(s.Served.Seconds/float64(s.Served.Jobs)*g.work/service))
	}
	g.recent.add(&times, took)

	if minute.fullWork > 0 {
		full := h.sinceChange(minute, func(s *slot) (float64, float64) { return s.fullDone, s.fullSeconds })
		tries := min(max(1, full.ended/max(1, full.done)), mostTries)
		g.full.pace, g.full.work = service*tries*full.fullSeconds/full.fullWork, g.work
		g.full.pause = max(0, g.full.pace-g.pace)
		g.pace = g.full.pace
	} else if g.full.pace > 0 {
		// What looked like a short pause between slow records must not count when they have turned fast.
		slower := g.work / g.full.work
		g.pace = min(g.pace+g.full.pause*min(1, 2*slower), g.full.pace*max(1, slower))
	}
}

// processingTime returns how long a record runs, given the averages of its service time and of the time
// for which it is held. These differ if workers hold several records. The records that had nothing to
// wait for tell which one is right.
func (g *gauge) processingTime(service, held float64) (_ float64, parallel bool) {
	switch {
	case held < 1.1*service:
		return service, false
	case g.first > (service+held)/2:
		return held, true
	case g.first > 1.5*service: // some run in parallel, and more wait
		return g.first, false
	}
	return service, false
}

// prefetched returns how many of the records that workers hold are not started yet.
func (g *gauge) prefetched(s *Sample) int64 {
	ahead, busy := float64(min(s.Serving.Ahead, s.Locked-int64(s.Busy))), float64(s.Busy)
	if g.parallel && ahead <= 2*g.atOnce*busy {
		return 0
	}
	return int64(max(0, math.Round(ahead-(max(1, g.atOnce)-1)*busy)))
}

// withRunning returns the speed if running records count with their time so far. That matters when they
// are older than the finished ones were. One record that hangs among many fast ones counts only as
// much as it has slowed down the last minute.
func (g *gauge) withRunning(h *history, s *Sample) speed {
	if s.Serving.Jobs == 0 {
		return g.speed
	}
	minute := h.last(slotsOfMinute)
	now := speed{work: s.Serving.Seconds / float64(s.Serving.Jobs), atOnce: max(g.atOnce, float64(s.Serving.Jobs)/float64(max(1, s.Busy)))}
	if minute.served > 0 {
		now.work = min(now.work, minute.spent/minute.inService()/minute.served*now.atOnce)
	}
	now.pace = now.work / now.atOnce
	if now.work <= g.work || now.pace <= g.pace {
		return g.speed
	}
	return now
}

// occupied returns how many consumers the running records fill.
func (v speed) occupied(s *Sample) float64 {
	if v.work == 0 {
		return 0
	}
	return min(float64(min(s.Busy, s.Consumers)), float64(s.Locked)*v.pace/v.work)
}
