package budget

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestGrowingHoldersAllFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, step, steps = 64 << 20, 100_000, 100
		g := NewGrowing(size)
		var all sync.WaitGroup
		for range 40 {
			all.Go(func() {
				var h Holding
				for range steps {
					if !g.Grow(&h, step, false, nil) || g.Used() > size+step*steps {
						t.Errorf("refused, or too much: %d bytes are taken", g.Used())
					}
					<-time.After(20 * time.Millisecond)
				}
				g.Shrink(&h, step*steps)
			})
		}
		<-time.After(time.Second)
		var brief Holding
		began := time.Now()
		if !g.Contended() || !g.Grow(&brief, step, true, nil) || time.Since(began) > 0 {
			t.Error("a small message does not pass those that wait")
		}
		g.Shrink(&brief, step)
		all.Wait()
		if g.Used() != 0 {
			t.Errorf("%d bytes are left", g.Used())
		}
	})
}
