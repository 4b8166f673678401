//go:build ci

package combinations

import (
	"slices"
	"time"
)

// deliverWithin is how long a waiting worker may stay without a job while one is eligible.
const deliverWithin = time.Second

// checkKeyOrder checks that no job is delivered before an earlier one with its key is finished.
func (s *story) checkKeyOrder(b *batch) {
	if !s.model.config.OrderByKey {
		return
	}
	for _, j := range b.jobs {
		for _, earlier := range s.model.open[j.Partition] {
			if earlier.Offset >= j.Offset || j.key == "" {
				break
			}
			together := b.sameKey && slices.Contains(b.jobs, earlier)
			open := !earlier.finished && !earlier.doubtful && !s.model.mayHaveDied(earlier, time.Now())
			if earlier.key == j.key && open && !together {
				s.fail("order", "%v is delivered before %v is finished", j, earlier)
			}
		}
	}
}

// passedOver returns the jobs of e that the limits of their keys would have allowed in addition to those of a take.
func passedOver(e eligible, taken []*job) (others []*job) {
	used := map[string]int{}
	for _, j := range taken {
		used[j.key]++
	}
	for _, j := range e.jobs {
		if !slices.Contains(taken, j) && used[j.key] < e.key(j.key) {
			used[j.key]++
			others = append(others, j)
		}
	}
	return others
}

// checkChoice checks that a take has passed over no job with a higher priority, or with an earlier place.
func (s *story) checkChoice(taken, others []*job) {
	m := &s.model
	for _, j := range taken {
		for _, other := range others {
			earlier := other.Offset < j.Offset && !other.isBehind() && (!m.config.Fair || other.key == j.key)
			if m.priorityOf(other) > m.priorityOf(j) || m.priorityOf(other) == m.priorityOf(j) && earlier {
				s.fail("order", "%v is delivered before %v", j, other)
			}
		}
	}
}

// checkFull checks that a take has at least half of the jobs that it could have. Under limits, a single take may
// be short because it gets the permits that earlier ones have left over.
func (s *story) checkFull(b *batch, e eligible, taken, others []*job) {
	m := &s.model
	if b.paced { // it asks for few permits, so it leaves a new remainder for the next take
		s.lastWasShort = false
		return
	}
	if m.config.DeliveryCountLimit > 0 && slices.ContainsFunc(m.open[taken[0].Partition], mayComeAlone) {
		return
	}
	could := len(taken)
	for _, j := range others {
		if m.priorityOf(j) == m.priorityOf(taken[0]) && !j.isBehind() { // a take has jobs of one priority
			could++
		}
	}
	if b.member > 0 && m.config.Paced { // members share the ready jobs
		could /= s.members
	}
	could = min(could, e.most, b.max)
	short := 2*len(b.jobs) < could
	leftOver := m.hasLimits() && !s.lastWasShort
	s.lastWasShort = short
	if short && !leftOver {
		s.fail("full takes", "a take of %d has %d jobs, although %d are eligible", b.max, len(b.jobs), could)
	}
}

// mayComeAlone reports whether a job is so close to its delivery limit that it gets a take of its own.
func mayComeAlone(j *job) bool { return j.failures >= 2 }

// tenant names the jobs that share their turns in a fair queue.
type tenant struct {
	partition int32
	priority  uint8
	key       string
}

// fairness counts the jobs that each tenant has got while others were waiting.
type fairness struct {
	takes   int
	waiting map[tenant]int   // since which take it has had an eligible job, and has got none
	served  map[tenant][]int // the take of each job that it has got
}

func (f *fairness) reset() {
	f.waiting = map[tenant]int{}
	f.served = map[tenant][]int{}
}

func (m *model) tenantOf(j *job) tenant { return tenant{j.Partition, m.priorityOf(j), j.key} }

// noteWaiting is called with the eligible jobs before each take.
func (s *story) noteWaiting(before []eligible) {
	f := &s.fairness
	f.takes++
	waiting := map[tenant]int{}
	for _, e := range before {
		for _, j := range e.jobs {
			if j.lost && j.isBehind() { // it may have crashed its workers, so it goes behind all tenants
				continue
			}
			t := s.model.tenantOf(j)
			since, ok := f.waiting[t]
			if !ok {
				since = f.takes
			}
			waiting[t] = since
		}
	}
	f.waiting = waiting
}

// checkFairness checks that no tenant gets more than a few full takes while another one waits.
func (s *story) checkFairness(b *batch) {
	f := &s.fairness
	for _, j := range b.jobs {
		t := s.model.tenantOf(j)
		f.served[t] = append(f.served[t], f.takes)
		delete(f.waiting, t)
	}
	if !s.model.config.Fair {
		return
	}
	most := 3*s.load.take + 2
	for _, j := range b.jobs {
		t := s.model.tenantOf(j)
		served := f.served[t]
		if len(served) <= most {
			continue
		}
		for other, since := range f.waiting {
			if other.partition == t.partition && other.priority == t.priority && since <= served[len(served)-1-most] {
				s.fail("order", "key %q has got more than %d jobs while key %q waits", t.key, most, other.key)
			}
		}
	}
}
