//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/history"
)

// settled is how long acknowledgements must have come without a longer pause
// than usual, for a fault to be over.
const settled = 500 * time.Millisecond

// A pulse is an idempotent producer that writes one record after the other, and
// knows when each was acknowledged.
type pulse struct {
	l *load

	mu      sync.Mutex
	last    time.Time                  // of the last acknowledgement
	longest time.Duration              // between two since measure began
	gaps    map[string][]time.Duration // by fault
}

// newPulse starts a pulse, which ends with the load that has its topic, and waits
// until it goes.
func (l *load) newPulse() *pulse {
	l.t.Helper()
	p := &pulse{l: l, last: time.Now(), gaps: map[string][]time.Duration{}}
	l.client(p.run)
	for began := time.Now(); ; pause(l.life, time.Millisecond) {
		if time.Since(began) > syncWithin {
			l.t.Fatal("nothing is acknowledged")
		}
		p.mu.Lock()
		first := p.longest
		p.mu.Unlock()
		if first > 0 {
			break
		}
	}
	return p
}

func (p *pulse) run(client uint32, _ *rand.Rand) {
	c, err := p.l.brokers.newClient(
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProduceRequestTimeout(400*time.Millisecond), kgo.RequestTimeoutOverhead(100*time.Millisecond),
	)
	if err != nil {
		p.l.complain("%v", err)
		return
	}
	defer c.Close()
	// A record that may have been written is given up by no context.
	defer context.AfterFunc(p.l.life, c.Close)()
	p.l.newProducerID(p.l.ctx, c, client)
	for seq := uint64(1); pause(p.l.ctx, 5*time.Millisecond); seq++ {
		v := history.ValueOf(client, seq)
		op := history.Op{Kind: history.Produce, Idempotent: true, Client: client, Topic: pulseTopic, Value: v, Start: p.l.history.Now()}
		ctx, cancel := context.WithTimeout(p.l.life, time.Minute)
		r, err := c.ProduceSync(ctx, &kgo.Record{Topic: pulseTopic, Value: history.AppendPayload(nil, v, 100)}).First()
		cancel()
		op.Offset = r.Offset
		if err != nil {
			op.Outcome, op.Offset = history.Unknown, -1
			p.l.complain("pulse: %v", err)
		} else {
			p.acknowledged()
		}
		p.l.history.Append(op)
	}
}

func (p *pulse) acknowledged() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.longest = max(p.longest, now.Sub(p.last))
	p.last = now
}

// measure does harm, and notes the longest time without an acknowledgement from
// just before it until they come again.
func (p *pulse) measure(what string, harm func()) {
	began := time.Now()
	p.mu.Lock()
	p.longest = began.Sub(p.last)
	p.mu.Unlock()
	harm()
	for pause(p.l.life, time.Millisecond) {
		p.mu.Lock()
		gap, last := p.longest, p.last
		p.mu.Unlock()
		if time.Since(began) > settled+gap && time.Since(last) < settled {
			p.mu.Lock()
			p.gaps[what] = append(p.gaps[what], gap)
			p.mu.Unlock()
			p.l.t.Logf("%s, at %s: %d ms without an acknowledgement", what, began.UTC().Format("15:04:05.000"), gap.Milliseconds())
			return
		}
		if time.Since(began) > syncWithin {
			p.l.complain("%s: no acknowledgement for %s", what, time.Since(last))
			return
		}
	}
}

// String shows the median and the longest for each fault.
func (p *pulse) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var parts []string
	for _, what := range slices.Sorted(maps.Keys(p.gaps)) {
		parts = append(parts, what+": "+spread(p.gaps[what]))
	}
	return strings.Join(parts, "; ")
}

// spread is the median and the longest of some times.
func spread(times []time.Duration) string {
	if len(times) == 0 {
		return "none"
	}
	times = slices.Sorted(slices.Values(times))
	return fmt.Sprintf("median %d ms, longest %d ms of %d", times[len(times)/2].Milliseconds(), times[len(times)-1].Milliseconds(), len(times))
}
