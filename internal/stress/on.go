//go:build stress

package stress

import (
	"math/rand/v2"
	"runtime"
	"time"
)

// Sync sometimes delays a sync, as a busy disk does.
func Sync() { delay(10, 20*time.Millisecond) }

// Metadata sometimes delays a change of the metadata, so that this node lags behind the others.
func Metadata() { delay(4, 50*time.Millisecond) }

// Lock sometimes delays a goroutine before it takes a lock, so that another gets the lock first.
func Lock() { delay(200, 2*time.Millisecond) }

// yieldEvery is the part of a delay that one yield stands for in virtual time.
const yieldEvery = 100 * time.Microsecond

// delay delays one call in oneIn, for a random time below longest.
func delay(oneIn int, longest time.Duration) {
	if rand.IntN(oneIn) != 0 {
		return
	}
	d := rand.N(longest)
	if !inVirtualTime() {
		time.Sleep(d)
		return
	}
	for range d / yieldEvery {
		runtime.Gosched()
	}
}

// started is the real time at which the process started.
var started = time.Now()

// inVirtualTime reports whether the caller runs under testing/synctest, whose clock starts in 2000.
func inVirtualTime() bool { return time.Now().Year() < started.Year() }
