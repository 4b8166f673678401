package quota

import (
	"sync"
	"time"
)

// Window limits bursts: an idle client saves up unused quota for at most this long.
const Window = 10 * time.Second

// Meters measure what clients do.
type Meters struct {
	mu    sync.Mutex
	all   map[meterKey]*meter
	sweep int // with so many meters, those that are not needed are removed
}

type meterKey struct {
	kind   Kind
	shared Entity
}

// meter counts up with each use, and down at the rate of the limit.
type meter struct {
	used float64
	at   time.Time
}

// fewMeters is the number of meters up to which unused ones are not removed.
const fewMeters = 1000

// Take charges an amount to a client's quota, and returns how long the client must be throttled.
func (m *Meters) Take(now time.Time, s Set, k Kind, user, client string, amount float64) time.Duration {
	if len(s) == 0 {
		return 0
	}
	limit, shared := s.find(k, user, client)
	return m.take(now, k, limit, shared, amount, false)
}

// TakeIfAllowed is Take if the client need not wait. Otherwise it notes nothing.
func (m *Meters) TakeIfAllowed(now time.Time, s Set, k Kind, user, client string, amount float64) time.Duration {
	if len(s) == 0 {
		return 0
	}
	limit, shared := s.find(k, user, client)
	return m.take(now, k, limit, shared, amount, true)
}

// Left returns how much a client can do now without having to wait for much longer than a second
// afterwards. ok is false if there is no limit.
func (m *Meters) Left(now time.Time, s Set, k Kind, user, client string) (amount float64, ok bool) {
	limit, shared := s.find(k, user, client)
	if limit == 0 {
		return 0, false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	used := 0.0
	if one := m.all[meterKey{k, shared}]; one != nil {
		used = max(0, one.used-limit*now.Sub(one.at).Seconds())
	}
	return max(limit, limit*Window.Seconds()-used), true
}

// Connect notes a new connection from an address. If the address has to wait, it notes
// nothing.
func (m *Meters) Connect(now time.Time, s Set, ip string) time.Duration {
	if len(s) == 0 {
		return 0
	}
	limit, shared := s.findIP(Connections, ip)
	return m.take(now, Connections, limit, shared, 1, true)
}

func (m *Meters) take(now time.Time, k Kind, limit float64, shared Entity, amount float64, ifAllowed bool) time.Duration {
	if limit == 0 {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	key := meterKey{k, shared}
	one := m.all[key]
	if one == nil {
		if amount == 0 {
			return 0
		}
		m.makeRoom(now)
		one = &meter{at: now}
		m.all[key] = one
	}
	if passed := now.Sub(one.at); passed > 0 {
		one.used = max(0, one.used-limit*passed.Seconds())
		one.at = now
	}
	if ifAllowed {
		if wait := one.wait(limit); wait > 0 {
			return wait
		}
		one.used += amount
		return 0
	}
	one.used += amount
	return one.wait(limit)
}

// wait returns how long it takes until the client is within its limit.
func (m *meter) wait(limit float64) time.Duration {
	over := m.used/limit - Window.Seconds()
	if over <= 0 {
		return 0
	}
	return time.Duration(min(over, maxWait.Seconds()) * float64(time.Second))
}

// maxWait limits how long a client waits at a time.
const maxWait = time.Minute

// makeRoom removes meters that were not used for long, if there are many. The caller holds mu.
func (m *Meters) makeRoom(now time.Time) {
	if m.all == nil {
		m.all, m.sweep = map[meterKey]*meter{}, fewMeters
	}
	if len(m.all) < m.sweep {
		return
	}
	for key, one := range m.all {
		if now.Sub(one.at) > Window+maxWait {
			delete(m.all, key)
		}
	}
	m.sweep = max(fewMeters, 2*len(m.all))
}
