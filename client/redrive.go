package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// RedriveOptions select dead jobs. All conditions must hold. The zero value selects all.
type RedriveOptions struct {
	Reason string // a case-insensitive substring of the reason why the job is dead
	Key    []byte // nil: any
	Most   int    // stop after so many jobs; 0: no limit
	// From is the queue with the dead letters: a former or restored dead-letter topic, or one of several to which AMQP routes them.
	From string
	// Republish allows publishing copies even if the topic's other groups would receive them too, or the topic is
	// compacted.
	Republish bool
}

// Redriven counts what a redrive has done.
type Redriven struct {
	Jobs int // jobs that will be redelivered
	// Gone counts the jobs that stay dead because their records were deleted and no copy may be published. See
	// [RedriveOptions.Republish].
	Gone     int
	Locked   int  // jobs that stay dead because a worker holds their dead letters
	Complete bool // false: there may be more
}

// Redrive redelivers the dead jobs of a queue to this group only, oldest first. It covers the jobs that are dead when
// it starts, so a job that fails again stays dead. It requires the same permissions as `fanfold queue redrive`.
//
// After an error, the counts may omit up to 100 jobs. Call Redrive again within 10 minutes: until then those jobs are
// held back, so that none runs twice. With Apache Kafka the error is [errors.ErrUnsupported], and nothing is changed.
// The error is [ErrQueueFull] if jobs stay dead because a queue is full.
func (j Jobs) Redrive(ctx context.Context, queue string, o RedriveOptions) (counts Redriven, _ error) {
	if o.Most < 0 {
		return counts, fmt.Errorf("redrive queue %s: Most is %d; leave it 0 for all dead jobs", queue, o.Most)
	}
	r := steps.Redrive{
		Queue:  queuewire.Queue{Topic: queue, Group: cmp.Or(j.group, queue)},
		Reason: o.Reason, Key: o.Key, From: o.From, Republish: o.Republish, Steps: steps.Steps{Most: o.Most},
	}
	done, err := r.Run(ctx, j.client.changeJobs)
	if done != nil {
		counts = Redriven{Jobs: done.Jobs, Gone: done.Gone, Locked: done.Locked, Complete: done.Complete}
	}
	if queuewire.CauseOf(err) == queuewire.Full {
		err = taggedError{err, ErrQueueFull}
	}
	if err != nil {
		return counts, fmt.Errorf("redrive queue %s: %w", queue, cmp.Or(ctx.Err(), err))
	}
	return counts, nil
}

var errNoRedrive = taggedError{
	errors.New("the library can redrive only with Fanfold 0.5 or later, and a group name of at most 255 bytes; try `fanfold queue redrive`"), errors.ErrUnsupported,
}

// changeJobs is a steps.Stepper. It asks one broker after the other, because some may be down.
func (c *Client) changeJobs(ctx context.Context, ask queuewire.ChangeJobs) (none queuewire.ChangedJobs, failure error) {
	if err := c.checkVersion(ctx, c.producer); err != nil {
		return none, c.dials.explain(err)
	}
	call := queuewire.Call{Change: &ask, TimeoutMillis: jobCallMillis}
	if len(c.producer.DiscoveredBrokers()) == 0 {
		_, _ = (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c.producer) // the call has its own error
	}
	for _, b := range append(c.producer.DiscoveredBrokers(), c.producer.SeedBrokers()...) {
		switch a, err := call.Ask(ctx, b); {
		case err != nil && !ask.MayRepeatAfter(err):
			return none, c.dials.explain(err)
		case err != nil:
			failure = c.dials.explain(err)
		case a == nil:
		case a.Failure == nil:
			return a.Changed, nil
		case errors.Is(a.Failure, kerr.BrokerNotAvailable) && a.Changed.Done == 0:
			failure = a.Failure
		default:
			return a.Changed, a.Failure
		}
	}
	return none, cmp.Or(failure, error(errNoRedrive))
}
