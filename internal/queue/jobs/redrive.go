package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/text/units"
)

// redriveHold is the longest time that redriven jobs are held back while their dead letters are being removed.
const redriveHold = 10 * time.Minute

// redriveRun is one step of a redrive. Every interface moves its dead letters with it.
type redriveRun struct {
	Action
	c             Cluster
	queue, holder Queue
	// ordered is true if the queue orders jobs by key.
	ordered bool
	// limit is the length limit of a queue that drops its oldest jobs, or nil. See droppingLimit.
	limit *capacity

	// private caches whether the user may publish copies that no other group would receive. It is nil until the
	// brokers have been asked.
	private  *bool
	lastCopy *queuewire.JobName
}

func beginRedrive(ctx context.Context, c Cluster, q, holder Queue, a Action) (*redriveRun, error) {
	// Check the permission to remove dead letters first. Without it, jobs would be requeued and also remain dead.
	if _, err := c.Change(ctx, holder, nil, queuewire.GiveUp); err != nil {
		return nil, err
	}
	f, err := rulesOf(ctx, c, q)
	if err != nil {
		return nil, err
	} else if f.ConfigsHidden {
		return nil, configsDenied(q)
	}
	return &redriveRun{Action: a, c: c, queue: q, holder: holder, ordered: setting.OrdersByKey(f.Config), limit: droppingLimit(f)}, nil
}

// redrive holds the dead letters of the given jobs, and requeues those that no other caller has taken.
func (d *redriveRun) redrive(ctx context.Context, jobs []Job, changed *queuewire.ChangedJobs) error {
	letters := make([]Letter, len(jobs))
	for i := range jobs {
		letters[i] = *jobs[i].Letter
	}
	if d.DryRun {
		return d.count(ctx, letters, changed)
	}
	return d.eachHeld(ctx, letters, func(held []Letter) (finished bool, _ error) {
		before := changed.Done
		err := d.requeueWithinCapacity(ctx, held, changed)
		return changed.Done-before == int64(len(held)), err
	})
}

// requeueWithinCapacity requeues dead letters for as long as the queue has capacity for any of them.
func (d *redriveRun) requeueWithinCapacity(ctx context.Context, letters []Letter, changed *queuewire.ChangedJobs) error {
	for len(letters) > 0 {
		f, err := d.splitByCapacity(ctx, letters)
		switch {
		case err != nil:
			return err
		case len(f.fit) == 0 && f.stop:
			return steps.NoRoom("the other dead letters stay")
		case len(f.fit) == 0:
			changed.Full += int64(len(f.rest))
			return nil
		}
		back, gone, err := d.requeue(ctx, f.fit)
		changed.Done += int64(back)
		changed.Gone += int64(gone)
		if err != nil {
			return err
		}
		letters = f.rest
	}
	return nil
}

// count says what requeue would do with dead letters.
func (d *redriveRun) count(ctx context.Context, letters []Letter, changed *queuewire.ChangedJobs) error {
	f, err := d.splitByCapacity(ctx, letters)
	if err != nil {
		return err
	}
	log, present, lost, err := d.split(ctx, f.fit)
	if err != nil {
		return err
	}
	copies, err := d.toCopy(ctx, log, lost)
	changed.Done += int64(len(present) + len(copies))
	changed.Gone += int64(len(lost) - len(copies))
	if err == nil && len(f.rest) > 0 {
		return steps.NoRoom("the other dead letters would stay")
	}
	return err
}

// uninterrupted returns the context for the steps of requeue.
func (d *redriveRun) uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), 3*d.requestTimeout())
}

// requeue brings the records of dead letters back to their queue in three steps, each of which
// is stored:
//
//  1. the records are in the queue again, but held back for redriveHold, and get their histories back;
//  2. the dead letters are removed from their queue;
//  3. the records are ready.
//
// After a crash the next redrive finds the dead letters that were not removed, and does
// the steps again. No worker had their records in the meantime, so none is done twice, if
// that is within redriveHold. Without another redrive the records are ready after that time.
//
// If the topic does not have a record any more, or has another one at that offset, its dead letter is
// published as a copy, or else stays. A step is not interrupted.
func (d *redriveRun) requeue(ctx context.Context, letters []Letter) (back, gone int, err error) {
	ctx, cancel := d.uninterrupted(ctx)
	defer cancel()
	log, present, lost, err := d.split(ctx, letters)
	if err != nil {
		return 0, 0, err
	}
	heldBack := func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, redriveHold) }
	failures, err := changeEach(ctx, d.c, d.queue, jobSpans(present), heldBack)
	if IsDenied(err) {
		return 0, 0, err
	} else if err != nil {
		return 0, 0, fmt.Errorf("%s may be both dead and delayed for %s; redrive again before that time is over: %w",
			units.Plural(int64(len(present)), "job"), units.FormatMillis(redriveHold.Milliseconds()), err)
	}
	var returned, oldCopies []Letter
	past := Histories{}
	for i, l := range present {
		switch f := failures[i]; {
		case f == nil:
			returned = append(returned, l)
			past.addLetter(&l, l.job)
			if d.ordered && slices.ContainsFunc(l.original().Headers, marksCopy) {
				oldCopies = append(oldCopies, l)
			}
		case errors.Is(f, kerr.OffsetOutOfRange):
			lost = append(lost, l)
		case d.limit != nil && queuewire.CauseOf(f) == queuewire.Full:
			err = cmp.Or(err, steps.NoRoom("the other dead letters stay"))
		default:
			err = cmp.Or(err, f)
		}
	}
	err = cmp.Or(err, ChangeSpans(ctx, d.c, d.queue, jobSpans(oldCopies), queuewire.MoveAhead))
	err = cmp.Or(err, past.Restore(ctx, d.c, d.queue))
	back, gone, copyErr := d.publishCopies(ctx, log, lost)
	if err := ChangeSpans(ctx, d.c, d.holder, letterSpans(returned), queuewire.GiveUp); err != nil {
		return back, gone, fmt.Errorf("%s held back for %s, because it is not known whether their dead letters were removed; run this again before that time is over: %w",
			units.Plural(int64(len(returned)), "job"), units.FormatMillis(redriveHold.Milliseconds()), err)
	}
	deadAgain, readyErr := d.makeReady(ctx, returned)
	return back + len(returned) - deadAgain, gone + deadAgain, cmp.Or(err, copyErr, readyErr)
}

// makeReady is the last step of requeue. If retention has removed a record at the last moment, its dead letter comes back.
func (d *redriveRun) makeReady(ctx context.Context, letters []Letter) (deadAgain int, _ error) {
	failures, err := changeEach(ctx, d.c, d.queue, jobSpans(letters), queuewire.BringBack)
	var again []Letter
	for i, f := range failures {
		if errors.Is(f, kerr.OffsetOutOfRange) {
			again = append(again, letters[i])
		} else {
			err = cmp.Or(err, f)
		}
	}
	return len(again), cmp.Or(err, ChangeSpans(ctx, d.c, d.holder, letterSpans(again), queuewire.BringBack))
}

// letterSpans returns where dead letters are.
func letterSpans(letters []Letter) []Span {
	spans := make([]Span, len(letters))
	for i := range letters {
		spans[i] = letters[i].span()
	}
	return spans
}

// jobSpans returns where the jobs of dead letters are.
func jobSpans(letters []Letter) []Span {
	spans := make([]Span, len(letters))
	for i := range letters {
		name := letters[i].job
		spans[i] = Span{name.Partition, name.Offset, name.Offset}
	}
	return spans
}
