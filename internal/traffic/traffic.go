// Package traffic tells how much a node sends and receives. It reads the counters of the metrics, so it adds nothing to
// the hot path.
package traffic

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Counters count the bytes of some connections.
type Counters struct{ Sent, Received prometheus.Counter }

// Rates are in bytes a second.
type Rates struct{ Sent, Received float64 }

// Meter adds up Counters. The zero value is ready to use, and it is safe for concurrent use.
type Meter struct {
	mu struct {
		sync.Mutex
		counters       []Counters
		sent, received float64 // at the last Read
		read           time.Time
	}
}

// Add includes more connections.
func (m *Meter) Add(counters ...Counters) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.counters = append(m.mu.counters, counters...)
}

// Read returns the rates since its last call.
func (m *Meter) Read(now time.Time) Rates {
	m.mu.Lock()
	defer m.mu.Unlock()
	var sent, received float64
	for _, c := range m.mu.counters {
		sent += valueOf(c.Sent)
		received += valueOf(c.Received)
	}
	seconds := max(now.Sub(m.mu.read), time.Millisecond).Seconds()
	rates := Rates{Sent: (sent - m.mu.sent) / seconds, Received: (received - m.mu.received) / seconds}
	m.mu.sent = sent
	m.mu.received = received
	m.mu.read = now
	return rates
}

func valueOf(c prometheus.Counter) float64 {
	var m dto.Metric
	_ = c.Write(&m) // it fails only for other kinds of metric
	return m.GetCounter().GetValue()
}
