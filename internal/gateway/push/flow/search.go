package flow

import "time"

const (
	// searchAfter is how many probes are simply the next jobs. Most pauses end that soon.
	searchAfter = 1
	// searchIfLimited replaces that for an endpoint that limits its requests.
	searchIfLimited = 4
	// candidateWithin is how long a probe waits for the job that was chosen. It may have been cancelled.
	candidateWithin = time.Second
)

// search chooses the next probe among the jobs that are skipped during a pause. Bad jobs often come in a row, so the
// next job in the queue is the worst choice.
type search struct {
	best    candidate
	hasBest bool
	found   bool // the last probe was a chosen one

	ends      map[int32]int64 // by partition, the offset after the jobs that this pause has seen
	wasNewest bool            // the last probe was the newest job, so the next one is any other
	round     uint64
}

// candidate is a job that could be the next probe.
type candidate struct {
	Place
	failures    int       // of the job
	keyFailures int       // in a row
	failedAt    time.Time // the last failure of its key
	trusted     bool      // its key has had a success, and it is the turn of such keys
	newest      bool
	lot         uint64
}

// beats reports whether c, which was seen later, is the better probe.
func (c *candidate) beats(d *candidate) bool {
	switch {
	case c.trusted != d.trusted:
		return c.trusted
	case c.failures+c.keyFailures != d.failures+d.keyFailures:
		return c.failures+c.keyFailures < d.failures+d.keyFailures
	case !c.failedAt.Equal(d.failedAt):
		return c.failedAt.Before(d.failedAt)
	case c.newest || d.newest:
		return c.newest
	}
	return c.lot < d.lot
}

func (s *search) consider(c candidate) {
	if s.ends == nil {
		s.ends = map[int32]int64{}
	}
	if c.Offset+1 >= s.ends[c.Partition] {
		s.ends[c.Partition] = c.Offset + 1
		c.newest = !s.wasNewest
	}
	c.lot = scramble(uint64(c.Offset) + scramble(uint64(c.Partition)<<32+s.round))
	if !s.hasBest || c.beats(&s.best) {
		s.best = c
		s.hasBest = true
	}
}

func (s *search) wants(job Place) bool { return s.hasBest && s.best.Place == job }

func (s *search) wantsOther(job Place) bool { return s.hasBest && s.best.Place != job }

// restart begins the search for the probe after this one.
func (s *search) restart(probe Place) {
	s.found = s.wants(probe)
	s.wasNewest = s.found && s.best.newest
	s.hasBest = false
	s.round++
}

// scramble stands in for a random number, so that tests can be repeated.
func scramble(n uint64) uint64 {
	const odd = 0x9e3779b97f4a7c15
	n *= odd
	n ^= n >> 32
	return n * odd
}
