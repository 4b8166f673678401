package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// An Action is what Change does with jobs. The zero value deletes them: they become no dead letters, and their records
// stay in the topic for other groups.
type Action struct {
	// Redrive gives dead jobs back to their queue. Other groups of the topic do not get them again.
	Redrive bool
	// Republish allows the copies of records that the topic does not have any more, even if other groups get them too.
	Republish bool
	// Everywhere deletes dead letters in all topics that get them, and not only in Selection.In.
	Everywhere bool
	DryRun     bool
	// Patience is how long one request to the cluster may take; 0: 15 seconds.
	Patience time.Duration
}

func (a *Action) patience() time.Duration { return cmp.Or(a.Patience, 15*time.Second) }

// How many jobs one step redrives, and how many spans one request deletes.
const (
	redriveStep  = 100
	deletedSpans = 500
)

// Change takes one step: it changes the next jobs of a selection that no worker has, at most so many, or with 0 as many as
// a step can. The first step has the zero cursor, and later ones leave out the jobs that have come since. So a job
// that fails again is redriven once. When the step has begun to change jobs, the end of ctx does not interrupt it.
// The counts are valid with an error too.
func Change(ctx context.Context, c Cluster, s Selection, a Action, at queuewire.JobsCursor, most int) (changed queuewire.ChangedJobs, _ error) {
	named := s.In != ""
	places, err := s.placesToChange(ctx, c, &a)
	topics := places.topics
	if err != nil {
		return changed, err
	} else if at.Part < 0 || at.Part >= len(topics) {
		return changed, errPlacesChanged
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
			step = steps.DryRunJobs // a second step would count the queue's room again
		}
		apply = func(jobs []Job) error { return d.redrive(ctx, jobs, &changed) }
	}
	if at.After != nil {
		s.Ends, s.TopicID = at.Ends, at.TopicID
	}
	page, err := Find(ctx, c, Query{Selection: s, Cursor: at.After, Most: min(cmp.Or(most, step), step)})
	if errors.Is(err, ErrOtherTopic) && at.After != nil {
		err = errPlacesChanged
	}
	if err != nil {
		return changed, err
	}
	changed.In = holder.Topic
	if places.hidden != nil {
		changed.Note = "some dead letters may stay: " + places.hidden.Error()
	}
	if named && at.After == nil && len(page.Jobs) == 0 && page.Next() == nil {
		if l := firstLetterIn(ctx, c, s.In); l != nil && l.Queue != s.Queue {
			changed.Note = fmt.Sprintf("a dead letter goes back only to its own queue, and the first one in %s is of %s", s.In, l.Queue)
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

var errPlacesChanged = queuewire.Fail(kerr.PolicyViolation, "", "the topic with these jobs was deleted or replaced meanwhile; begin again")

// placesToChange returns the topics that have the selected records.
func (s *Selection) placesToChange(ctx context.Context, c Cluster, a *Action) (deadPlaces, error) {
	switch {
	case !s.Dead && a.Redrive:
		return deadPlaces{}, invalid("only dead jobs can be redriven")
	case !s.Dead:
		return deadPlaces{topics: []string{s.Queue.Topic}}, nil
	case a.Everywhere:
		return holders(ctx, c, s.Queue)
	}
	topic, err := chooseHolder(ctx, c, s.Queue, s.In)
	return deadPlaces{topics: []string{topic}}, err
}

// delete has a queue give up the records of jobs, which may be their dead letters.
func (a *Action) delete(ctx context.Context, c Cluster, q Queue, jobs []Job, changed *queuewire.ChangedJobs) error {
	slices.SortStableFunc(jobs, func(x, y Job) int { return cmp.Compare(x.Record.Partition, y.Record.Partition) })
	var spans []Span
	for i := range jobs {
		spans = withOffset(spans, jobs[i].Record.Partition, jobs[i].Record.Offset)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.patience()) // so that the count is right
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
