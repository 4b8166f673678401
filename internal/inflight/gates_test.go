package inflight

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// burst sends 120 requests of 200 kB at once to a partition that confirms so many bytes a second. It returns how many were
// admitted, and the longest time from an admission to its confirmation.
func burst(t *testing.T, rate int) (admitted int32, longest time.Duration) {
	const size = 200_000
	var gates Gates[string]
	var count atomic.Int32
	var mu sync.Mutex
	var free time.Time
	var sending sync.WaitGroup
	for range 120 {
		sending.Go(func() {
			if !gates.Enter(t.Context(), "p", size, 5*time.Second) {
				return
			}
			count.Add(1)
			mu.Lock()
			took := max(time.Until(free), 0) + size*time.Second/time.Duration(rate)
			free = time.Now().Add(took)
			longest = max(longest, took)
			mu.Unlock()
			wait.For(t.Context(), took)
			gates.Leave("p", size, true)
		})
	}
	sending.Wait()
	if len(gates.gates) > 0 {
		t.Error("an idle gate is kept")
	}
	return count.Load(), longest
}

func TestBurstWaitsBeforeItIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if admitted, longest := burst(t, 500_000); admitted < 12 || longest > 3*time.Second {
			t.Errorf("on a slow link, %d requests are admitted, and one is confirmed after %v", admitted, longest)
		}
		began := time.Now()
		if admitted, _ := burst(t, 100_000_000); admitted != 120 || time.Since(began) > 250*time.Millisecond {
			t.Errorf("on a fast link, %d requests are admitted in %v", admitted, time.Since(began))
		}
	})
}
