package share

// Counters counts deliveries and their results since the last call of TakeCounters.
type Counters struct {
	Delivered  int64 // records
	Accepted   int64
	Released   int64
	Returned   int64 // records released before the work began
	Rejected   int64
	TimedOut   int64 // records whose locks expired
	Left       int64 // records released because the member's session ended
	Snoozes    int64 // records that members have put off
	Overran    int64 // records whose delivery has ended after it had run for too long
	Cancelled  int64 // records whose delivery has ended after they were cancelled
	Expired    int64 // records that have waited for too long
	Overflowed int64 // records that were the oldest of a full queue
	Replaced   int64 // records that a newer one with their key has replaced
	Refused    int64 // records that a full queue did not take; the caller counts them
	Dropped    int64 // records that a rule of the queue has removed without a dead letter
	Deleted    int64 // unfinished records that retention or DeleteRecords has removed from the log
	Duplicates int64 // records that were not delivered because another one has their id
	Died       int64 // records that were given up, with or without a dead letter; but see Config.Forwards and Config.Routes
	// Work is a histogram of the processing times of acknowledged deliveries. Entry i counts times
	// up to and including WorkBounds[i]. The last entry counts longer times.
	Work        [len(WorkBounds) + 1]int64
	WorkSeconds float64 // the sum of those times
	Served      Served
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
	c.Snoozes += d.Snoozes
	c.Overran += d.Overran
	c.Cancelled += d.Cancelled
	c.Duplicates += d.Duplicates
	c.Expired += d.Expired
	c.Overflowed += d.Overflowed
	c.Replaced += d.Replaced
	c.Refused += d.Refused
	c.Dropped += d.Dropped
	c.Died += d.Died
	c.Deleted += d.Deleted
	for i, n := range d.Work {
		c.Work[i] += n
	}
	c.WorkSeconds += d.WorkSeconds
	c.Served.Add(d.Served)
}

// TakeCounters returns the counters and sets them to 0.
func (p *Partition) TakeCounters() Counters {
	c := p.counters
	p.counters = Counters{}
	return c
}

// count adds a verdict to the counters.
func (p *Partition) count(first, last int64, v Verdict) {
	records := last - first + 1
	switch row := v.rule(); {
	case row.fate == finished:
		p.counters.Accepted += records
	case row.fate == deadLettered:
		p.counters.Rejected += records
	case row.fate != retried:
		return
	case row.limit == deliveryLimit:
		p.counters.Released += records
	case v.snoozes():
		p.counters.Snoozes += records
		p.runs.at(first).owner.service.began = p.now // the next job of its prefetch begins now
		return
	default:
		p.counters.Returned += records
		return
	}
	for r := range overlapping(p.runs.at, first, last) {
		if r.owner != nil {
			p.countService(r, max(r.first, first), min(r.last, last))
		}
		if r.since == 0 {
			continue // acquired before this node became the leader
		}
		records := min(r.last, last) - max(r.first, first) + 1
		seconds := p.secondsSince(r.since)
		i := 0
		for i < len(WorkBounds) && seconds > WorkBounds[i] {
			i++
		}
		p.counters.Work[i] += records
		p.counters.WorkSeconds += seconds * float64(records)
	}
}
