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
	if got, want := leastLimit(live, beside), int64(len(held))*5/4; got < want {
		t.Errorf("with %d and %d bytes in use the limit is %d, want at least %d", live, beside, got, want)
	}
	runtime.KeepAlive(held)
	if got := leastLimit(8<<20, 12<<20); got > 32<<20 {
		t.Errorf("the limit of a small broker is %d, above the lowest setting", got)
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
