package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// An Action is what Change does with jobs. The zero value deletes them without creating dead letters. Their
// records stay in the topic for other groups.
type Action struct {
	// Redrive gives dead jobs back to their queue. Other groups of the topic do not get them again.
	Redrive bool
	// RetryNow ends the backoff of retrying jobs. The Cluster must be a Node.
	RetryNow bool
	// Republish allows publishing a copy of a record that is no longer in the topic, even if other groups would
	// receive the copy too.
	Republish bool
	// Everywhere deletes dead letters in all topics that get them, and not only in Selection.In.
	Everywhere bool
	DryRun     bool
	// Patience is the timeout of one request to the cluster. Zero means 15 seconds.
	Patience time.Duration
}

func (a *Action) requestTimeout() time.Duration { return cmp.Or(a.Patience, 15*time.Second) }

// How many jobs one step redrives, and how many spans one request deletes.
const (
	redriveStep  = 100
	deletedSpans = 500
)

// Change performs one step of a bulk change: it applies the action to the next unlocked jobs of the selection.
// most limits their number, and 0 means the step's maximum. The first step takes the zero cursor. Later steps
// ignore jobs that have arrived since, so a job that fails again is redriven only once. Once a step has begun to
// change jobs, cancelling ctx does not interrupt it. The counts are valid even with an error.
func Change(ctx context.Context, c Cluster, s Selection, a Action, at queuewire.JobsCursor, most int) (changed queuewire.ChangedJobs, _ error) {
	named := s.In != ""
	targets, err := s.topicsToChange(ctx, c, &a)
	topics := targets.topics
	if err != nil {
		return changed, err
	} else if at.Part < 0 || at.Part >= len(topics) {
		return changed, errTopicsChanged
	}
	holder := s.Queue
	if s.Dead {
		s.In, holder = topics[at.Part], holderOf(topics[at.Part])
	}
	step := largePage
	apply := func(jobs []Job) error { return a.delete(ctx, c, holder, jobs, &changed) }
	if a.Redrive {
		d, err := beginRedrive(ctx, c, s.Queue, holder, a)
		if err != nil {
			return changed, err
		}
		step = redriveStep
		if a.DryRun {
			step = steps.DryRunJobs // a second step would count the queue's free capacity again
		}
		apply = func(jobs []Job) error { return d.redrive(ctx, jobs, &changed) }
	}
	if a.RetryNow {
		n, err := beginRetryNow(ctx, c, s.Queue)
		if err != nil {
			return changed, err
		}
		apply = func(jobs []Job) error { return a.retryNow(ctx, n, s.Queue, jobs, &changed) }
	}
	if at.After != nil {
		s.Ends, s.TopicID = at.Ends, at.TopicID
	}
	page, err := Find(ctx, c, Query{Selection: s, Cursor: at.After, Most: min(cmp.Or(most, step), step), maxRuns: largePage})
	if errors.Is(err, ErrOtherTopic) && at.After != nil {
		err = errTopicsChanged
	}
	if err != nil {
		return changed, err
	}
	changed.In = holder.Topic
	if page.Shortened {
		changed.Note = ShortenedNote
	}
	if targets.hidden != nil {
		changed.Note = "some dead letters may stay: " + targets.hidden.Error()
	}
	if named && at.After == nil && len(page.Jobs) == 0 && page.Next() == nil {
		if l := firstLetterIn(ctx, c, s.In); l != nil && l.Queue != s.Queue {
			changed.Note = fmt.Sprintf("a dead letter can only be redriven to its original queue, and the first one in %s is from %s", s.In, l.Queue)
		}
	}
	free := slices.DeleteFunc(page.Jobs, func(j Job) bool { return j.locked })
	changed.Locked = int64(len(page.Jobs) - len(free))
	if len(free) > 0 {
		err = apply(free)
	}
	if next := page.Next(); next != nil {
		changed.Next = &queuewire.JobsCursor{Part: at.Part, TopicID: page.TopicID, After: next, Ends: page.Ends}
	} else if at.Part+1 < len(topics) {
		changed.Next = &queuewire.JobsCursor{Part: at.Part + 1}
	}
	return changed, cmp.Or(err, errors.Join(page.Problems...))
}

var errTopicsChanged = queuewire.Fail(kerr.PolicyViolation, "", "the topic with these jobs was deleted or replaced in the meantime; start again")

// topicsToChange returns the topics that have the selected records.
func (s *Selection) topicsToChange(ctx context.Context, c Cluster, a *Action) (deadLetterTargets, error) {
	switch {
	case !s.Dead && a.Redrive:
		return deadLetterTargets{}, invalid("only dead jobs can be redriven")
	case a.RetryNow && !s.onlyRetrying():
		return deadLetterTargets{}, invalid("only retrying jobs can be retried now")
	case !s.Dead:
		return deadLetterTargets{topics: []string{s.Queue.Topic}}, nil
	case a.Everywhere:
		return holders(ctx, c, s.Queue)
	}
	topic, err := chooseHolder(ctx, c, s.Queue, s.In)
	return deadLetterTargets{topics: []string{topic}}, err
}

// delete discards the records of jobs from a queue. For dead jobs, those records are their dead letters.
func (a *Action) delete(ctx context.Context, c Cluster, q Queue, jobs []Job, changed *queuewire.ChangedJobs) error {
	slices.SortStableFunc(jobs, func(x, y Job) int { return cmp.Compare(x.Record.Partition, y.Record.Partition) })
	var spans []Span
	for i := range jobs {
		spans = withOffset(spans, jobs[i].Record.Partition, jobs[i].Record.Offset)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.requestTimeout()) // so that the count is right
	defer cancel()
	for some := range slices.Chunk(spans, deletedSpans) {
		var found int64
		for _, s := range some {
			found += s.Last - s.First + 1
		}
		if a.DryRun {
			changed.Done += found
			continue
		}
		removed, err := discard(ctx, c, q, some)
		if removed == queuewire.Uncounted {
			removed = found
		}
		changed.Done += removed
		if err != nil {
			return err
		}
	}
	return nil
}
