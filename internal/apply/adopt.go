package apply

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// maxTimeouts is how many entries may time out before Adopt concludes that the cluster is at fault.
const maxTimeouts = 3

// Adopt applies another cluster's definitions without overriding local ones: it creates what is missing, and sets only
// values that are not set here. A failed entry blocks only the entries that depend on it. An interrupted call can be
// repeated. The local definitions whose entry IDs are in replace do not take precedence.
func Adopt(ctx context.Context, c *admin.Client, d *Definitions, dryRun bool, replace ...string) (r Report, _ error) {
	own, err := exportWithKinds(ctx, c, &FileCall{Export: true, Whole: true, Partial: true})
	if err != nil {
		return nil, fmt.Errorf("read the definitions of this cluster: %w", err)
	}
	a := &adoption{client: c, own: indexLocal(&own), paused: map[string]bool{}, confirmed: d.Confirmed, salts: d.TopicSalts}
	a.starts = d.History.IntervalStarts
	for _, id := range replace {
		a.own.replace[id] = true
	}
	for _, comment := range d.Comments {
		if comment.Kind == declared.IsPaused {
			a.paused[comment.Entry] = true
		}
	}
	err = Declarer(a.declare).walk(ctx, a.own.withQueuesOf(d.File).Wanted(), dryRun, func(done Applied) { r = append(r, done) })
	return r, err
}

// Entry returns the entry that was applied.
func (a *Applied) Entry() declared.Entry { return a.entry }

// adoption is one call of Adopt.
type adoption struct {
	client *admin.Client
	own    *localDefinitions
	// paused holds the IDs of the entries that are paused at the source.
	paused    map[string]bool
	confirmed bool
	salts     map[string]string
	starts    map[string]int64
	timeouts  int
}

func (a *adoption) declare(ctx context.Context, e declared.Entry, m declared.Mode) (declared.Outcome, error) {
	limited, cancel := context.WithTimeout(ctx, a.client.Timeout())
	defer cancel()
	o, err := a.adopt(limited, e, m)
	if s, ok := e.Thing.(*declared.Schedule); ok && err == nil && a.paused[e.ID()] && !m.DryRun {
		_, err = admin.CallSchedules(limited, a.client, queuewire.ScheduleCall{Action: queuewire.PauseSchedule, Name: s.Name})
	}
	if err == nil {
		return o, nil
	}
	if limited.Err() != nil {
		a.timeouts++
	}
	if a.timeouts == maxTimeouts {
		return o, fmt.Errorf("%s: %w", e.Ref, err)
	}
	return failed(err), ctx.Err()
}

func (a *adoption) adopt(ctx context.Context, e declared.Entry, m declared.Mode) (o declared.Outcome, _ error) {
	thing, err := a.own.merge(e)
	if thing == nil || err != nil {
		return e.Outcome(true), err
	}
	switch t := thing.(type) {
	case *declared.Queue:
		return a.adoptQueue(ctx, t, m)
	case *declared.SNSTopic, *declared.Schedule:
		continued := m
		continued.Salt = a.salts[e.ID()]
		if s, ok := t.(*declared.Schedule); ok {
			continued.StartMillis = a.starts[s.Name]
		}
		if o, err := declare(ctx, a.client, t, continued); queuewire.CauseOf(err) != queuewire.Unsupported {
			return o, err
		}
	case *declared.Subscription:
		m.Confirmed = t.URL != "" && a.own.things[e.ID()] == nil
		if m.Confirmed && !a.confirmed {
			return declared.Outcome{Result: declared.Failed, Detail: "a 0.5 source does not report whether its endpoint has confirmed it; subscribe again"}, nil
		}
	case *declared.Policy: // its pattern may also match queues that are in use here
		o, err := declare(ctx, a.client, t, declared.Mode{DryRun: true, Planned: m.Planned})
		if err != nil || o.Risks != nil {
			return o, cmp.Or(err, fmt.Errorf("in this cluster %s", strings.Join(o.Risks, "; ")))
		}
	}
	return declare(ctx, a.client, thing, m)
}

// adoptQueue gives a queue its settings even if its push is refused, as when this cluster does not allow the host.
func (a *adoption) adoptQueue(ctx context.Context, q *declared.Queue, m declared.Mode) (declared.Outcome, error) {
	o, refusal := declareQueue(ctx, a.client, q, m)
	if refusal == nil || q.Push == "" {
		return o, refusal
	}
	q.Push = ""
	q.PushTimeout = ""
	o, err := declareQueue(ctx, a.client, q, m)
	o.Result = declared.Skipped
	o.Detail = "its push is left out: " + admin.PlainText(refusal)
	return o, err
}
