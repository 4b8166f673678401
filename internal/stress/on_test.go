//go:build stress

package stress

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysTakeRealTime(t *testing.T) {
	began := time.Now()
	for range 100 {
		delay(1, 2*time.Millisecond)
	}
	if took := time.Since(began); took < 40*time.Millisecond {
		t.Errorf("100 delays of 1 ms on average took %v", took)
	}
}

func TestDelayUnderAMutexEndsInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var wg sync.WaitGroup
		began := time.Now()
		for range 10 {
			wg.Go(func() {
				mu.Lock()
				defer mu.Unlock()
				delay(1, 50*time.Millisecond)
			})
		}
		wg.Wait()
		if took := time.Since(began); took != 0 {
			t.Errorf("virtual time moved by %v", took)
		}
	})
}
