package share

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// configure changes the group's configs, now and then. What members have keeps its lock.
func (m *model) configure() {
	if rapid.IntRange(0, 4).Draw(m.t, "seldom") > 0 {
		return
	}
	m.p.Tick(m.now)
	m.time()
	m.cfg.LockDuration = rapid.SampledFrom([]time.Duration{5 * time.Second, 30 * time.Second, time.Minute}).Draw(m.t, "lock duration")
	m.cfg.DeliveryLimit = rapid.IntRange(1, 5).Draw(m.t, "limit")
	m.cfg.MaxAcquired = rapid.SampledFrom([]int{1, 20, 1000}).Draw(m.t, "max acquired")
	m.cfg.DeadLetters = rapid.Bool().Draw(m.t, "dead letters")
	m.cfg.Paused = rapid.IntRange(0, 4).Draw(m.t, "paused") == 0
	m.cfg.NoRenewal = rapid.IntRange(0, 4).Draw(m.t, "no renewal") == 0
	m.cfg.MaxRunning = drawMaxRunning(m.t)
	m.p.SetConfig(m.cfg)
}

// A record that kills each worker that has it becomes a dead letter, alone: all others of its
// batch are accepted before their deliveries are used up.
func TestPoisonTakesNoOthers(t *testing.T) {
	for limit := 3; limit <= 7; limit++ {
		for size := int64(1); size <= 12; size++ {
			for poison := range size {
				t.Run(fmt.Sprintf("limit %d, record %d of %d", limit, poison, size), func(t *testing.T) { onePoison(t, limit, size, poison) })
			}
		}
	}
}

func onePoison(t *testing.T, limit int, size, poison int64) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, DeliveryLimit: limit, MaxAcquired: 100, DeadLetters: true}, State{})
	log := []Read{{Last: size - 1}}
	accepted := int64(0)
	for deliveries := 0; p.Count(Archiving) == 0 || accepted < size-1; deliveries++ {
		first, _, ok := p.Next(now)
		if !ok || deliveries > 100 {
			t.Fatalf("after %d deliveries %d records are accepted, and %d dead", deliveries, accepted, p.Count(Archiving))
		}
		killed := false
		all := p.Acquire(now, "a", Reading{From: first, To: size, Batches: log}, Limits{MaxRecords: 100})
		for _, d := range all {
			killed = killed || d.First <= poison && poison <= d.Last
		}
		if killed {
			p.Leave(now, "a")
		}
		for _, d := range all {
			if killed {
				break
			}
			if _, err := p.Acknowledge(now, "a", []Acknowledgement{{First: d.First, Last: d.Last, Verdicts: []Verdict{Ack}}}, nil); err != nil {
				t.Fatal(err)
			}
			accepted += d.Last - d.First + 1
		}
		p.Flush()
		p.Written(now)
	}
	if deadLetters := p.DeadLetters(100); len(deadLetters) != 1 || deadLetters[0].Offset != poison || int(deadLetters[0].Deliveries) != limit {
		t.Errorf("dead letters: %+v", deadLetters)
	}
}
