package demotion

import (
	"slices"
	"sync"
	"time"
)

// A meter keeps its last meterSamples readings, and reports the meterRank-th longest. So a few slow operations do not
// count, and neither do the fast ones of a process that runs for only part of the time.
const (
	meterSamples = 10
	meterRank    = 3
)

// Meter measures an operation that is repeated, one at a time. An operation that does not end counts with its age. The
// zero value is ready to use, and it is safe for concurrent use.
type Meter struct {
	mu struct {
		sync.Mutex
		began, ended time.Time     // of the running operation and of the last one; zero: there is none
		took         time.Duration // the last operation
		samples      [meterSamples]time.Duration
		next         int
	}
}

// Begin reports whether an operation may begin, and then counts it as running. It may if the last one has ended, and as
// much time has passed since as rest returns for that operation's duration. rest may be nil.
func (m *Meter) Begin(now time.Time, rest func(took time.Duration) time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.mu.began.IsZero() || rest != nil && now.Sub(m.mu.ended) < rest(m.mu.took) {
		return false
	}
	m.mu.began = now
	return true
}

// End ends the running operation. If it has failed, it says nothing about speed.
func (m *Meter) End(now time.Time, succeeded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if succeeded {
		m.mu.took = now.Sub(m.mu.began)
	}
	m.mu.ended = now
	m.mu.began = time.Time{}
}

// Forget discards the last result, because the operation is not being repeated.
func (m *Meter) Forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.took = 0
}

// Read takes a sample, and returns how long the operation has lately taken. Call it once for each report.
func (m *Meter) Read(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	sample := m.mu.took
	if !m.mu.began.IsZero() {
		sample = max(sample, now.Sub(m.mu.began))
	}
	m.mu.samples[m.mu.next] = sample
	m.mu.next = (m.mu.next + 1) % meterSamples
	sorted := m.mu.samples
	slices.Sort(sorted[:])
	return sorted[meterSamples-meterRank]
}
