package budget

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
)

func TestBudgetGrantsInOrder(t *testing.T) {
	b := New(100)
	first, _ := b.Acquire(60, nil)
	type grant struct{ n, granted int64 }
	grants := make(chan grant)
	var done sync.WaitGroup
	ask := func(n int64) {
		before := b.Waiting()
		done.Go(func() {
			granted, _ := b.Acquire(n, nil)
			grants <- grant{n, granted}
		})
		for b.Waiting() == before {
			runtime.Gosched()
		}
	}
	ask(500) // larger than all
	ask(10)  // would fit, but comes later
	if _, ok := b.TryAcquire(10); ok {
		t.Error("one passes those who wait")
	}
	b.Release(first)
	if g := <-grants; g.n != 500 || g.granted != 100 {
		t.Errorf("granted %d of %d; want all of the budget to the large one", g.granted, g.n)
	}
	if b.Waiting() != 1 {
		t.Error("the small one does not wait for the large one")
	}
	b.Release(100)
	if g := <-grants; g.granted != 10 {
		t.Errorf("granted %d; want 10", g.granted)
	}
	b.Release(10)
	done.Wait()
	if b.Used() != 0 {
		t.Errorf("%d bytes are used", b.Used())
	}
}

func TestBudgetUnderCancellation(t *testing.T) {
	b := New(1000)
	var done sync.WaitGroup
	for seed := range uint64(8) {
		done.Go(func() {
			r := rand.New(rand.NewPCG(seed, 1))
			for range 2000 {
				cancel := make(chan struct{})
				if r.IntN(3) == 0 {
					close(cancel)
				}
				if granted, ok := b.Acquire(r.Int64N(1200), cancel); ok {
					b.Release(granted)
				}
			}
		})
	}
	done.Wait()
	if b.Used() != 0 || b.Waiting() != 0 {
		t.Errorf("%d bytes are used, %d wait", b.Used(), b.Waiting())
	}
}
