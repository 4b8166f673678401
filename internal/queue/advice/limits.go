package advice

import (
	"fmt"
	"math"
)

// Limits are those of a whole queue. A zero field is no limit.
type Limits struct {
	Concurrency int
	PerSecond   float64
}

// allowed returns how many consumers can have work within the limits of the queue, or +Inf.
func (t *Tracker) allowed(s *Sample) float64 {
	most := math.Inf(1)
	if s.Limits.Concurrency > 0 {
		most = float64(s.Limits.Concurrency) / max(1, t.atOnce)
	}
	if s.Limits.PerSecond > 0 && t.pace > 0 {
		most = min(most, s.Limits.PerSecond*t.pace*headroom)
	}
	return most
}

// usable is like allowed. If all waiting records wait for a limit, perhaps that of their key, it goes by
// the work that the limits have let through.
func (t *Tracker) usable(s *Sample) float64 {
	most := t.allowed(s)
	if minute := t.history.last(slotsOfMinute); s.Limited > 0 && s.Ready <= s.prefetched && minute.seconds > 0 {
		through := max(minute.done/minute.seconds*t.pace, float64(s.Locked)/max(1, t.atOnce))
		most = min(most, float64(s.Consumers), through*headroom)
	}
	return most
}

// limitQueue caps the advice at what the limits of a queue allow, and explains that in a.Limit.
func (t *Tracker) limitQueue(a *Advice, s *Sample) {
	most := count(t.allowed(s), 0)
	if a.Needed = min(a.Needed, most); s.Consumers > most || s.Limited > 0 && a.Needed == most {
		a.Limit = fmt.Sprintf("The limits of the queue allow enough work for only %s", consumers(most))
	}
}

// limitWorkers explains in a.Limit how the workers' own settings keep more consumers from helping.
func (t *Tracker) limitWorkers(a *Advice, s *Sample) {
	switch {
	case s.Single && (a.Needed > 1 || s.Standby > 0):
		a.Needed, a.Limit = min(a.Needed, 1), "Only one consumer is active at a time"
	case a.Limit != "":
	case t.hoarded(s) && s.Ready == s.prefetched:
		a.Limit = waits(s.prefetched) + " in the prefetch buffers of busy consumers, out of reach of other consumers: lower the prefetch"
	case s.AutoAck > 0:
		a.Limit = "Processing time cannot be measured for consumers with auto-ack: use manual acknowledgements"
	}
}

// limitUnwanted asks for no consumers for records that nobody is meant to work on.
func limitUnwanted(a *Advice, s *Sample) {
	switch {
	case s.AtSource != "": // only a person can decide to move consumers between the clusters
		a.Needed = a.Consumers
		a.Limit = ""
	case s.Paused && s.Locked+s.prefetched > 0: // it is not known which consumers could be stopped
		a.Needed = s.Consumers
		a.Limit = ""
	case s.Paused, s.DeadLetters && s.Consumers == 0:
		a.Needed = 0
		a.Limit = ""
	}
}
