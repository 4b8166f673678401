package server

import (
	"runtime/debug"
	"testing"
)

func TestOnlySmallHeapsGrowMore(t *testing.T) {
	for live, want := range map[uint64]int{0: 400, 3 << 20: 400, 5 << 20: 300, 6 << 20: 200, 7 << 20: 100, 1 << 40: 100} {
		if got := gcPercentFor(live); got != want {
			t.Errorf("%d bytes in use: %d %%, want %d", live, got, want)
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
