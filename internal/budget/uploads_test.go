package budget

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWhichUploadIsCutOff(t *testing.T) {
	const size = 1_000_000
	for name, c := range map[string]struct {
		unproven        bool
		first, eachTick int
		newcomer        int64
		cut             bool
	}{
		"slow and steady":           {eachTick: size / 90, newcomer: size / 10},
		"too slow to finish":        {eachTick: size / 500, newcomer: size, cut: true},
		"silent":                    {newcomer: size, cut: true},
		"trickles at its end":       {first: size - 100, eachTick: 1, newcomer: size, cut: true},
		"unproven, for its like":    {unproven: true, eachTick: size / 90, newcomer: size - 1},
		"unproven, for a small one": {unproven: true, eachTick: size / 90, newcomer: size / 10, cut: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			all := NewUploads(size)
			var old *Upload
			old = all.Begin(size, c.unproven, func() { old.Release() })
			old.Grow(t.Context(), size)
			old.Arrived(c.first)
			for range 50 {
				old.Arrived(c.eachTick)
				<-time.After(100 * time.Millisecond)
			}
			admitted := all.Begin(c.newcomer, false, nil).Grow(t.Context(), c.newcomer)
			if cut := !old.Finish(); cut != c.cut || admitted != c.cut {
				t.Errorf("%s: cut off: %v; the newcomer has room: %v", name, cut, admitted)
			}
		})
	}
}
