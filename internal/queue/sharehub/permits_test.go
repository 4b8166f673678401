package sharehub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/wait"
)

// Jobs that one slow write has held up go back. If all writes are slow, the queue still works.
func TestTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Partition{}
		p.mu.permits = &permits{limits: limiter.Limits{Queue: limiter.Limit{Rate: 100, Per: time.Minute}}}
		for i, step := range []struct {
			takes time.Duration
			late  bool
		}{{time.Second, false}, {3 * time.Second, true}, {3 * time.Second, false}, {0, false}, {3 * time.Second, true}} {
			one, other := &Taken{at: time.Now()}, &Taken{at: time.Now()}
			wait.For(t.Context(), step.takes)
			if p.TooLate(one) != step.late || p.TooLate(other) != step.late || p.TooLate(&Taken{}) {
				t.Errorf("step %d: want %v", i, step.late)
			}
		}
	})
}
