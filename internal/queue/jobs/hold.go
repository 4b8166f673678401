package jobs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/wait"
)

// Several redrives, a single-job retry and a worker on the dead-letter queue may compete for the same dead letter. A
// caller therefore takes a hold before acting on it. The partition's leader grants the hold to one caller at a time,
// and only while the dead letter is waiting.

// holdPause is how long a caller waits before it asks again for a dead letter that another one holds.
const holdPause = 50 * time.Millisecond

// eachHeld takes holds on dead letters and passes them to do in order. It waits for letters that another caller holds,
// and skips those that are by then finished or locked by a worker. do reports whether it finished all the letters that
// it received.
func (d *redriveRun) eachHeld(ctx context.Context, letters []Letter, do func([]Letter) (finished bool, _ error)) error {
	for waits := false; len(letters) > 0; {
		asked := letters
		if waits {
			asked = letters[:1]
		}
		held, passed, err := d.holdFirst(ctx, asked)
		if err != nil {
			return err
		}
		if len(held) > 0 {
			finished, err := do(held)
			if !finished || err != nil {
				d.release(ctx, held)
			}
			if err != nil {
				return err
			}
		}
		letters, waits = letters[passed:], passed == 0
		if waits && !wait.For(ctx, holdPause) {
			return steps.Ended(ctx)
		}
	}
	return nil
}

// holdFirst holds the dead letters up to the first one that somebody else holds. passed is how many come before that one.
func (d *redriveRun) holdFirst(ctx context.Context, letters []Letter) (held []Letter, passed int, _ error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), d.requestTimeout()) // an interruption would leave them held
	defer cancel()
	failures, err := changeEach(ctx, d.c, d.holder, letterSpans(letters), queuewire.Hold)
	if err != nil {
		return nil, 0, err
	}
	var later []Letter
	passed = len(letters)
	for i, l := range letters {
		switch f := failures[i]; {
		case f == nil && i < passed:
			held = append(held, l)
		case f == nil:
			later = append(later, l)
		case errors.Is(f, kerr.OperationNotAttempted):
			passed = min(passed, i)
		case !errors.Is(f, kerr.InvalidRecordState):
			err = cmp.Or(err, f)
		}
	}
	if err != nil {
		later = append(later, held...)
	}
	d.release(ctx, later)
	return held, passed, err
}

// release ends the hold of dead letters that are not finished.
func (d *redriveRun) release(ctx context.Context, letters []Letter) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(d.requestTimeout(), queuewire.HoldFor))
	defer cancel()
	_ = ChangeSpans(ctx, d.c, d.holder, letterSpans(letters), queuewire.EndHold) // after an error, the hold expires by itself
}
