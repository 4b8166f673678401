//go:build ci

package broker

import (
	"errors"
	"runtime"
	"testing"
	"time"
)

func TestClosedPipesAreFreedBeforeTheirDeadlines(t *testing.T) {
	inUse := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const pipes = 20_000 // with their timers, more than 30 MiB
	before, later := inUse(), time.Now().Add(time.Hour)
	for range pipes {
		client, server := newPipe()
		if err := errors.Join(client.SetDeadline(later), server.SetReadDeadline(later), server.SetWriteDeadline(later), client.Close(), server.Close()); err != nil {
			t.Fatal(err)
		}
	}
	// The runtime drops stopped timers some time later.
	for end := time.Now().Add(10 * time.Second); inUse()-before > 16<<20; {
		if time.Now().After(end) {
			t.Fatalf("%d closed pipes hold %d bytes", pipes, inUse()-before)
		}
	}
}
