package client

import (
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// stock returns a delivery of some messages, whose handlers are slow, fast, or end their goroutine.
func stock(random *rand.Rand, n int) *delivery {
	d := &delivery{messages: make([]Message, n), states: make([]incoming, n)}
	for i := range d.messages {
		d.messages[i] = Message{Offset: random.Int64N(3), in: &d.states[i]}
	}
	return d
}

// No message waits while there could be a worker for it, and each one is handled once.
func TestPoolLeavesNothingLying(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			limit, added := 1+random.IntN(8), 0
			var taken, busy atomic.Int64
			finish := make(chan struct{})
			ready := newBuffer()
			p := &pool{ready: ready, limit: limit, work: func(_ *worker, m *Message) {
				taken.Add(1)
				switch m.Offset {
				case 0:
					busy.Add(1)
					<-finish
					busy.Add(-1)
				case 1:
					runtime.Goexit()
				}
			}}
			ready.more = p.more
			check := func() {
				t.Helper()
				synctest.Wait()
				if left := added - int(taken.Load()); left < 0 || left > 0 && int(busy.Load()) != limit {
					t.Errorf("seed %d: %d messages wait, and %d of %d workers are busy", seed, left, busy.Load(), limit)
				}
			}
			for range 6 {
				var all []*delivery
				for range 1 + random.IntN(4) {
					n := random.IntN(6)
					all, added = append(all, stock(random, n)), added+n
				}
				ready.add(all)
				check()
				for range min(random.IntN(5), int(busy.Load())) {
					finish <- struct{}{}
					check()
				}
			}
			close(finish)
			check()
			p.wg.Wait()
		})
	}
}
