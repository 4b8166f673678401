package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A Pager returns one page of a peek. It runs [PagesOf], either locally or on a broker.
type Pager func(context.Context, queuewire.PeekJobs) (queuewire.Peeked, error)

// Peek returns a queue's oldest jobs in the given states, limited to most. Dead jobs are ordered by when they died. The
// notes describe anything omitted.
func Peek(ctx context.Context, next Pager, q Queue, states []string, most int) (all []queuewire.Job, notes []string, _ error) {
	for topics := []string{""}; len(topics) > 0; topics = topics[1:] {
		ask := queuewire.PeekJobs{Queue: q, States: states, In: topics[0]}
		for left := most; left > 0; {
			ask.Most = min(left, queuewire.MaxPeeked)
			page, err := next(ctx, ask)
			if err != nil {
				return nil, nil, err
			}
			all = append(all, page.Jobs...)
			notes = append(notes, page.Notes...)
			topics = append(topics, page.DeadIn...)
			left -= len(page.Jobs)
			if ask.After = page.Next; ask.After == nil {
				break
			}
		}
	}
	all = listedOnce(all)
	since := func(j *queuewire.Job) int64 { return cmp.Or(j.DeadSince, j.Record.Timestamp) }
	slices.SortStableFunc(all, func(x, y queuewire.Job) int { return cmp.Compare(since(&x), since(&y)) })
	slices.Sort(notes)
	return all[:min(len(all), most)], slices.Compact(notes), nil
}

// listedOnce removes duplicates: a dying job is listed twice if its dead letter is written during the peek. The dead
// letter's entry is kept.
func listedOnce(all []queuewire.Job) []queuewire.Job {
	written := map[queuewire.JobName]bool{}
	for i := range all {
		if all[i].DeadSince != 0 {
			written[all[i].Name] = true
		}
	}
	return slices.DeleteFunc(all, func(j queuewire.Job) bool { return j.State == queuewire.Dead && j.DeadSince == 0 && written[j.Name] })
}

// peekBytes is the size at which a peek page ends early.
const peekBytes = 2 << 20

// PagesOf returns the Pager that asks a cluster.
func PagesOf(c Cluster) Pager {
	return func(ctx context.Context, ask queuewire.PeekJobs) (queuewire.Peeked, error) {
		return peekPage(ctx, c, ask)
	}
}

func peekPage(ctx context.Context, c Cluster, ask queuewire.PeekJobs) (peeked queuewire.Peeked, _ error) {
	if ask.Most < 1 || ask.Most > queuewire.MaxPeeked {
		return peeked, invalid("a page has 1 to %d jobs, not %d", queuewire.MaxPeeked, ask.Most)
	}
	if slices.ContainsFunc(ask.States, func(state string) bool { return !slices.Contains(States(), state) }) {
		return peeked, invalid("a state is one of %v", States())
	}
	q := Query{Selection: Selection{Queue: ask.Queue, States: ask.States}, Cursor: ask.After, Most: ask.Most, Bytes: peekBytes, Partial: true}
	if ask.In != "" {
		q.Selection, q.Partial = Selection{Queue: ask.Queue, Dead: true, In: ask.In}, false
	}
	page, err := Find(ctx, c, q)
	if err != nil {
		return peeked, err
	}
	for _, problem := range page.Problems {
		if q.Dead || !errors.As(problem, new(leftOut)) {
			return peeked, problem
		}
		peeked.Notes = append(peeked.Notes, notShown(problem))
	}
	for i := range page.Jobs {
		j := &page.Jobs[i]
		if j.State == queuewire.Ready && j.WaitsFor == "" && j.priority() < page.priority {
			j.WaitsFor = fmt.Sprintf("behind priority %d", page.priority)
		}
		peeked.Jobs = append(peeked.Jobs, j.Told())
	}
	peeked.Next = page.Next()
	if !q.Dead && ask.After == nil && q.wants(queuewire.Dead) {
		err = addDeadTopics(ctx, c, ask, &peeked)
	}
	return peeked, err
}

func notShown(why error) string { return "not shown: " + why.Error() }

// addDeadTopics lists which topics have the dead jobs of a peek. An AMQP queue that the user may not read is left out
// with a note, unless the peek would have nothing else to show.
func addDeadTopics(ctx context.Context, c Cluster, ask queuewire.PeekJobs, peeked *queuewire.Peeked) error {
	p, err := deadLetterTargetsOf(ctx, c, ask.Queue)
	onlyDead := len(ask.States) == 1
	switch {
	case p.hidden != nil && onlyDead && len(p.topics) == 0:
		return p.hidden
	case p.hidden != nil:
		peeked.Notes = append(peeked.Notes, notShown(p.hidden))
	}
	for _, topic := range p.topics {
		if p.router != "" && !onlyDead && permissionsOn(ctx, c, topic).Unreadable {
			peeked.Notes = append(peeked.Notes, notShown(fmt.Errorf("the dead letters in %s; that needs permission to read topic %[1]s", topic)))
		} else {
			peeked.DeadIn = append(peeked.DeadIn, topic)
		}
	}
	return err
}

// permissionsOn returns facts that show which permissions on a topic the user is known to lack.
func permissionsOn(ctx context.Context, c Cluster, topic string) *Facts {
	if f, err := c.Facts(ctx, Queue{Topic: topic}, Want{Rights: true}); err == nil {
		return f
	}
	return &Facts{}
}

func (j *Job) priority() (priority uint8) {
	for _, h := range j.Record.Headers {
		if h.Key == queuewire.HeaderPriority {
			priority, _ = queuewire.ParsePriority(h.Value) // an invalid priority counts as 0
		}
	}
	return priority
}
