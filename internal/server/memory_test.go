//go:build ci

package server

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestOnlySmallHeapsGrowMore(t *testing.T) {
	for live, want := range map[uint64]int{0: 400, 3 << 20: 400, 5 << 20: 300, 6 << 20: 200, 7 << 20: 200, 9 << 20: 100, 1 << 40: 100} {
		if got := gcPercentFor(live); got != want {
			t.Errorf("%d bytes in use: %d %%, want %d", live, got, want)
		}
	}
}

func TestTheLimitLeavesRoomAboveWhatIsInUse(t *testing.T) {
	held := make([]byte, 64<<20)
	runtime.GC()
	live, beside := memoryInUse()
	if got, want := leastLimit(live, beside, 0), int64(len(held))*5/4; got < want {
		t.Errorf("with %d and %d bytes in use the limit is %d, want at least %d", live, beside, got, want)
	}
	runtime.KeepAlive(held)
	if got := leastLimit(8<<20, 12<<20, 0); got > 32<<20 {
		t.Errorf("the limit of a small broker is %d, above the lowest setting", got)
	}
}

func TestHeadroomGrowsWithBusyReplicas(t *testing.T) {
	const liveEach, besideEach, garbageEach = 32 << 10, 40 << 10, 8 << 10
	for _, replicas := range []uint64{400, 4000, 40_000} {
		live, beside := replicas*liveEach, replicas*besideEach
		var h headroom
		var allocated uint64
		afterSecond := func(writesToEach uint64) int64 {
			allocated += writesToEach * replicas * garbageEach
			return leastLimit(live, beside, h.update(allocated, int(replicas)))
		}
		idle := afterSecond(0)
		busy := afterSecond(1)
		if writes := (uint64(busy) - live - beside) / (replicas * garbageEach); writes < 4 {
			t.Errorf("%d replicas: a collection is due after %d writes to each, want at least 4", replicas, writes)
		}
		if got := afterSecond(1000); got != busy {
			t.Errorf("%d replicas: a heavy load raises the limit from %d to %d", replicas, busy, got)
		}
		for range 15 {
			afterSecond(0)
		}
		if got := afterSecond(0); got != idle {
			t.Errorf("%d replicas: the limit is %d after the load, and was %d before it", replicas, got, idle)
		}
	}
}

func TestGOGCWins(t *testing.T) {
	const chosen = 77
	defer debug.SetGCPercent(debug.SetGCPercent(chosen))
	for gogc, stays := range map[string]bool{"77": true, "": false} {
		t.Setenv("GOGC", gogc)
		paceCollector()
		if got := debug.SetGCPercent(chosen); (got == chosen) != stays {
			t.Errorf("GOGC=%s: the pace is %d %%", gogc, got)
		}
	}
}
