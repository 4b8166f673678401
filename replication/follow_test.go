//go:build ci

package replication

import (
	"testing"
	"time"
)

// TestCaughtUpUnderLoad: a follower that never has all there is, since as much comes as it
// takes, lags by the time that it takes for that, and not for as long as the load lasts.
func TestCaughtUpUnderLoad(t *testing.T) {
	const behind = 30 // entries, ten of them a request
	var p progress
	now := time.Unix(1000, 0)
	for i := uint64(1); i <= 1000; i++ {
		now = now.Add(time.Millisecond)
		p.match = 10 * i
		p.reached(p.match+behind, now)
		if lag := now.Sub(p.caughtUp); i > 2*behind/10 && lag > 2*behind/10*time.Millisecond {
			t.Fatalf("after %d requests it lags by %v", i, lag)
		}
	}
	for range 100 {
		now = now.Add(time.Millisecond)
		if p.reached(p.match+behind, now) {
			t.Fatal("a follower that takes nothing catches up")
		}
	}
	p.match += behind
	if !p.reached(p.match, now) || p.caughtUp != now {
		t.Error("a follower that has everything has not caught up")
	}
}
