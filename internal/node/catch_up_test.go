//go:build ci

package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

// A barrier that began before a call may have missed a change, and one that failed says nothing.
// All other callers share one.
func TestCallersShareBarriers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, outcomes, results := newBarriers(), make(chan error), make(chan error, 10)
		call := func() { results <- b.await(t.Context(), func(context.Context) error { return <-outcomes }) }
		end := func(outcome error, returned int) {
			t.Helper()
			synctest.Wait()
			outcomes <- outcome
			synctest.Wait()
			if len(results) != returned {
				t.Fatalf("%d calls have returned, want %d", len(results), returned)
			}
			for range returned {
				if err := <-results; !errors.Is(err, outcome) {
					t.Errorf("a call returns %v, want %v", err, outcome)
				}
			}
		}
		go call()
		synctest.Wait()
		for range 9 {
			go call()
		}
		end(nil, 1)
		end(errors.New("no leader"), 1)
		end(nil, 8)
	})
}
