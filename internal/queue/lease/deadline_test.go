package lease

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestSharedDeadlineGivesEachCallItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d sharedDeadline
		if first := d.next(t.Context()); d.next(t.Context()) != first {
			t.Error("two calls at the same moment do not share a context")
		}
		var calls sync.WaitGroup
		for _, start := range []time.Duration{0, deadlineSharedFor - 1, deadlineSharedFor + 1, attemptTimeout, time.Hour} {
			calls.Go(func() {
				began := <-time.After(start)
				<-d.next(t.Context()).Done()
				if had := time.Since(began); had < attemptTimeout || had > attemptTimeout+deadlineSharedFor {
					t.Errorf("the call that began after %v had %v", start, had)
				}
			})
		}
		calls.Wait()
	})
}
