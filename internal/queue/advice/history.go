package advice

import (
	"math"
	"slices"
	"time"
)

// history holds the samples of the last hour, summed into slots. Older slots cover more time.
type history struct {
	slots []slot // the newest is the last
}

// slot is the sum of the samples of a short period.
type slot struct {
	seconds              float64
	came, done           float64
	failed               float64
	ended                float64
	worked, work         float64 // finished records, and the seconds for which workers held them
	served, service      float64 // finished records, and their service time
	firsts, firstSeconds float64 // as in share.Served
	spent                float64 // the service time in this period, including that of unfinished records
	serving, busy        float64 // the sums of Sample.Serving.Jobs and Sample.Busy
	// These count only while the consumers were saturated, that is, records waited all the time:
	// the elapsed seconds times the number of consumers, the finished records, and spent.
	fullSeconds, fullDone, fullWork float64
}

const (
	slotSeconds    = 15 // a new slot is at least this long
	slotsOfMinute  = 3  // about a minute: with a sample every 10 seconds, a slot covers 20
	slotsOfHistory = 60
	historySeconds = 3600
)

// add adds a sample. took is the time since the previous one. full is the number of consumers if
// they were saturated during that time, or else 0. spent is the service time in it, in seconds.
func (h *history) add(s *Sample, took time.Duration, full int, spent float64) {
	if n := len(h.slots); n == 0 || h.slots[n-1].seconds >= slotSeconds {
		if n == slotsOfHistory {
			h.condense()
		}
		h.slots = append(h.slots, slot{})
	}
	l := &h.slots[len(h.slots)-1]
	l.seconds += took.Seconds()
	l.came += float64(s.Came)
	l.done += float64(s.Done)
	l.failed += float64(s.Failed)
	l.ended += float64(s.Ended)
	l.worked += float64(s.Work.total())
	l.work += s.Work.Seconds
	l.served += float64(s.Served.Jobs)
	l.service += s.Served.Seconds
	l.firsts += float64(s.Served.FirstJobs)
	l.firstSeconds += s.Served.FirstSeconds
	l.spent += spent
	l.serving += float64(s.Serving.Jobs)
	l.busy += float64(s.Busy)
	if full > 0 {
		l.fullSeconds += took.Seconds() * float64(full)
		l.fullDone += float64(s.Done)
		l.fullWork += spent
	}
}

// condense joins the slots of the older half in pairs, and forgets what is too old.
func (h *history) condense() {
	older := h.slots[:slotsOfHistory/2]
	kept := make([]slot, 0, slotsOfHistory)
	for i := 0; i < len(older); i += 2 {
		older[i].add(&older[i+1])
		kept = append(kept, older[i])
	}
	kept = append(kept, h.slots[len(older):]...)
	for all := h.last(slotsOfHistory).seconds; all > historySeconds; kept = kept[1:] {
		all -= kept[0].seconds
	}
	h.slots = kept
}

// last returns the sum of the newest slots.
func (h *history) last(slots int) (sum slot) {
	for _, s := range h.slots[max(0, len(h.slots)-slots):] {
		sum.add(&s)
	}
	return sum
}

// failing reports how many of the last minutes had deliveries that failed.
func (h *history) failing(minutes int) (n int) {
	for end := len(h.slots); end > 0 && minutes > 0; end, minutes = end-slotsOfMinute, minutes-1 {
		for _, s := range h.slots[max(0, end-slotsOfMinute):end] {
			if s.failed > 0 {
				n++
				break
			}
		}
	}
	return n
}

// inService returns how many records a busy consumer had in service on average.
func (s *slot) inService() float64 { return max(1, s.serving/max(1, s.busy)) }

func (s *slot) add(o *slot) {
	s.seconds += o.seconds
	s.came += o.came
	s.done += o.done
	s.failed += o.failed
	s.ended += o.ended
	s.worked += o.worked
	s.work += o.work
	s.served += o.served
	s.service += o.service
	s.firsts += o.firsts
	s.firstSeconds += o.firstSeconds
	s.spent += o.spent
	s.serving += o.serving
	s.busy += o.busy
	s.fullSeconds += o.fullSeconds
	s.fullDone += o.fullDone
	s.fullWork += o.fullWork
}

// arrivals returns how many records have arrived since the arrival rate last changed, and in how
// many seconds. A burst is a backlog, not a higher rate. So each slot of the last minute is capped
// at the median of these slots plus three standard deviations.
func (h *history) arrivals() (came, seconds float64) {
	last := h.slots[max(0, len(h.slots)-slotsOfMinute):]
	if len(last) == 0 {
		return 0, 0
	}
	rates := make([]float64, 0, slotsOfMinute)
	for _, s := range last {
		rates = append(rates, s.came/max(1, s.seconds))
	}
	slices.Sort(rates)
	minute := h.last(slotsOfMinute)
	minute.came = 0
	for _, s := range last {
		usual := rates[len(rates)/2] * s.seconds
		minute.came += min(s.came, usual+3*math.Sqrt(max(usual, 1)))
	}
	sum := h.sinceChange(minute, func(s *slot) (float64, float64) { return s.came, s.seconds })
	return sum.came, sum.seconds
}

// sinceChange returns the sum of the newest slots, back to the last change of a rate. The function
// rate selects the rate's numerator and denominator. sum starts as the last minute, and doubles its
// time span for as long as the older part has a similar rate. So the estimate is precise while the
// rate is steady, and follows a change within a minute.
func (h *history) sinceChange(sum slot, rate func(*slot) (events, units float64)) slot {
	for end := len(h.slots) - slotsOfMinute; end > 0; {
		var part slot
		for ; end > 0 && part.seconds < sum.seconds; end-- {
			part.add(&h.slots[end-1])
		}
		events, units := rate(&sum)
		if older, olderUnits := rate(&part); !alike(events, units, older, olderUnits) {
			break
		}
		sum.add(&part)
	}
	return sum
}

// alike reports whether two rates differ by no more than random variation: three standard
// deviations of a Poisson process, plus 5 %.
func alike(events, units, older, olderUnits float64) bool {
	if units == 0 || olderUnits == 0 {
		return true
	}
	rate := (events + older) / (units + olderUnits)
	deviation := math.Sqrt(rate * (1/units + 1/olderUnits))
	return math.Abs(events/units-older/olderUnits) <= 3*deviation+rate/20
}
