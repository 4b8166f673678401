package flow

import "time"

// At a limit for the whole endpoint, it is chance which jobs fail. That shows in two ways: a second attempt
// succeeds about as often as a first one, and the keys that fail also have successes.

// unluckyFor is how many failures of one job may be chance.
const unluckyFor = 5

// odds has the recent shares of failures among first and second attempts.
type odds [2]float64

func (o *odds) add(r *Request, failed bool) {
	const weight = 1.0 / 16
	if r.failures >= len(o) {
		return
	}
	o[r.failures] *= 1 - weight
	if failed {
		o[r.failures] += weight
	}
}

func (o *odds) retriesHelp() bool { return 1-o[1] > (1-o[0])/3 }

func (f *Flow) noteGoodKey(key uint64) {
	if f.goodKeys == nil && key != 0 {
		f.goodKeys = new([1024]uint64)
	}
	if key != 0 {
		f.goodKeys[key%uint64(len(f.goodKeys))] = key
	}
}

func (f *Flow) isGoodKey(key uint64) bool {
	return key != 0 && f.goodKeys != nil && f.goodKeys[key%uint64(len(f.goodKeys))] == key
}

// wasUnlucky reports whether a job that has failed is treated like one that was not tried.
func (f *Flow) wasUnlucky(now time.Time, j Job, s *suspect) bool {
	if f.isGoodKey(j.Key) {
		return s.failures < unluckyFor
	}
	return s.failures == 1 && f.endpoint.pause == nil && f.endpoint.isLimited(now) && f.odds.retriesHelp()
}
