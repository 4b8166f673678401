package budget

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

// fill takes claims of one size until the owner gets no more.
func fill(f *Fair, owner Owner, bytes int64) (all []*Claim) {
	for c := f.Claim(owner); c.Try(bytes); c = f.Claim(owner) {
		all = append(all, c)
	}
	return all
}

func TestOwnersThatKeepTheirRoomLeaveSomeForOthers(t *testing.T) {
	f := NewFair(96 * mib)
	for i := range 4 {
		owner := Owner{User: fmt.Sprint("hangs", i)}
		if want, got := f.Fits(owner, mib), len(fill(f, owner, mib)); got == 0 || got != want {
			t.Fatalf("owner %d has got %d claims, and was told %d", i, got, want)
		}
	}
	for i := range 1000 {
		fill(f, Owner{User: fmt.Sprint("more", i)}, mib)
	}
	if n := len(fill(f, Owner{User: "small"}, 32<<10)); n < 50 || f.Used() > 96*mib {
		t.Errorf("%d small claims fit beside large ones, and %d bytes are used", n, f.Used())
	}
}

func TestAUserWithManyQueuesLeavesRoomForOthers(t *testing.T) {
	f := NewFair(96 * mib)
	for i := range 1000 {
		owner := Owner{User: "greedy", Part: fmt.Sprint(i)}
		if want, got := f.Fits(owner, 64<<10), len(fill(f, owner, 64<<10)); got != want {
			t.Fatalf("queue %d has got %d claims, and was told %d", i, got, want)
		}
	}
	if !f.Claim(Owner{User: "other"}).Try(8 * mib) {
		t.Errorf("another user gets no room while %d bytes are used", f.Used())
	}
}

func TestSmallClaimsDoNotKeepAFirstLargeOneOut(t *testing.T) {
	f := NewFair(96 * mib)
	for i := range 6 {
		fill(f, Owner{User: "shop", Part: fmt.Sprint("hangs", i)}, 48<<10)
	}
	if !f.Claim(Owner{User: "shop", Part: "works"}).Try(mib) || !f.Claim(Owner{User: "other"}).Try(10*mib) {
		t.Errorf("a newcomer gets nothing while %d bytes are used", f.Used())
	}
}

func TestANewOwnerPassesOneThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFair(64 * mib)
		held := fill(f, Owner{User: "a"}, mib)
		next, granted := f.Claim(Owner{User: "a"}), make(chan bool, 1)
		go func() { granted <- next.Wait(mib, nil) }()
		synctest.Wait()
		if len(granted) > 0 || !f.Contended() || f.Waits() != 1 {
			t.Fatal("the owner does not wait")
		}
		if other := f.Claim(Owner{User: "b"}); !other.Wait(mib, nil) {
			t.Fatal("another owner gets nothing")
		}
		held[0].Release()
		held[1].Release()
		if !<-granted || next.Bytes() != mib {
			t.Error("the room that was given back is not passed on")
		}
	})
}

func TestOneLargeClaimAtATimeOverdraws(t *testing.T) {
	f := NewFair(64 * mib)
	first, second := f.Claim(Owner{User: "a"}), f.Claim(Owner{User: "b"})
	if !first.Try(100*mib) || second.Try(100*mib) || !f.Claim(Owner{User: "c"}).Try(mib) {
		t.Fatal("want the first large claim and the small one")
	}
	first.Release()
	if !second.Try(100*mib) || f.Used() != 101*mib {
		t.Errorf("%d bytes are used", f.Used())
	}
}

func TestAllRoomComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFair(1000)
		var all sync.WaitGroup
		for i := range uint64(50) {
			all.Go(func() {
				random, c := rand.New(rand.NewPCG(i, 0)), f.Claim(Owner{User: fmt.Sprint(i % 5)})
				for range 100 {
					cancel := make(chan struct{})
					timer := time.AfterFunc(time.Duration(random.IntN(20)), func() { close(cancel) })
					if c.Wait(random.Int64N(400), cancel) {
						time.Sleep(time.Duration(random.IntN(5)))
						c.Force(random.Int64N(400))
					}
					timer.Stop()
				}
				c.Release()
			})
		}
		all.Wait()
		if f.Used() != 0 || f.mu.free != 1000 || f.mu.overdrawn || len(f.mu.held)+len(f.mu.byUser) > 0 || f.Contended() {
			t.Errorf("%d bytes are used and %d free, by %v", f.Used(), f.mu.free, f.mu.held)
		}
	})
}
