package share

import "time"

// Counters says what has happened since they were last taken.
type Counters struct {
	Delivered int64 // records
	Accepted  int64
	Released  int64
	Returned  int64 // released before the work began
	Rejected  int64
	TimedOut  int64 // locks ran out
	Left      int64 // the member's session ended
	// Work counts acknowledged deliveries by the time that the work took. Each entry counts
	// up to and including its bound in WorkBounds. The last one counts longer times.
	Work        [len(WorkBounds) + 1]int64
	WorkSeconds float64 // of all of them
}

// WorkBounds are the upper bounds, in seconds, of the time from acquiring a record to
// acknowledging it.
var WorkBounds = [...]float64{
	0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 14_400, 43_200,
}

// Add adds other counters to these.
func (c *Counters) Add(d *Counters) {
	c.Delivered += d.Delivered
	c.Accepted += d.Accepted
	c.Released += d.Released
	c.Returned += d.Returned
	c.Rejected += d.Rejected
	c.TimedOut += d.TimedOut
	c.Left += d.Left
	for i, n := range d.Work {
		c.Work[i] += n
	}
	c.WorkSeconds += d.WorkSeconds
}

// TakeCounters returns the counters and sets them to 0.
func (p *Partition) TakeCounters() Counters {
	c := p.counters
	p.counters = Counters{}
	return c
}

// begun adds up when the acquired records were acquired.
type begun struct {
	records int64 // those of which it is known
	millis  int64 // of their instants
}

// add adds a run, or takes it away with -1.
func (b *begun) add(r *run, times int64) {
	if r.since != 0 {
		b.records += times * r.size()
		b.millis += times * r.size() * r.since.millis()
	}
}

func (i instant) millis() int64 { return int64(i) / int64(time.Millisecond) }

// Running returns how many seconds the acquired records have been worked on so far, all together.
func (p *Partition) Running(now time.Time) float64 {
	return float64(max(0, p.begun.records*instant(now.Sub(p.born)).millis()-p.begun.millis)) / 1000
}

// count counts what a member says about its records.
func (p *Partition) count(first, last int64, t Type) {
	records := last - first + 1
	switch t {
	case Accept, Gap:
		p.counters.Accepted += records
	case Release:
		p.counters.Released += records
	case Reject:
		p.counters.Rejected += records
	default:
		return
	}
	for r := range overlapping(p.runs.at, first, last) {
		if r.since == 0 {
			continue // acquired before this node became the leader
		}
		records := min(r.last, last) - max(r.first, first) + 1
		seconds := time.Duration(p.now - r.since).Seconds()
		i := 0
		for i < len(WorkBounds) && seconds > WorkBounds[i] {
			i++
		}
		p.counters.Work[i] += records
		p.counters.WorkSeconds += seconds * float64(records)
	}
}
