package console

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

var jobChangeRoutes = []route{
	{"GET /jobs/delete", deleting.ask},
	{"POST /jobs/delete", deleting.run},
	{"GET /jobs/redrive", redriving.ask},
	{"POST /jobs/redrive", redriving.run},
	{"GET /jobs/retry-now", retryingNow.ask},
	{"POST /jobs/retry-now", retryingNow.run},
}

// jobAction is something to do with jobs. Its request names single jobs, or has all=1 and the offsets
// at which the page ended.
type jobAction struct {
	jobs.Action
	Verb, Text string
	Danger     bool
	path, done string
}

var (
	deleting = jobAction{
		Verb: "Delete", Text: "The jobs will not be delivered. Other groups of the topic are not affected.", Danger: true, path: "/jobs/delete", done: "deleted",
	}
	redriving = jobAction{
		Verb: "Redrive", Text: "The jobs are delivered again as if they were new, and only to this queue.", path: "/jobs/redrive", done: "redriven",
		Action: jobs.Action{Redrive: true},
	}
	retryingNow = jobAction{
		Verb: "Run", Text: "Their backoff ends now. Each retry counts as an attempt, so fix the cause first.", path: "/jobs/retry-now", done: "retried",
		Action: jobs.Action{RetryNow: true},
	}
)

// countWithin is how long the question before an action counts the jobs that match.
const countWithin = 5 * time.Second

func (r *request) jobsToChange() (q queueLink, s jobs.Selection, err error) {
	if q, err = r.queueToDiscard(); err != nil {
		return q, s, err
	}
	s, err = r.selection(q)
	switch {
	case err != nil:
	case r.get("state") == "locked":
		err = invalid("locked jobs cannot be changed here, because workers hold them")
	case r.get("all") != "" && s.Only == nil:
		s.Ends, err = r.ends()
	case r.get("all") != "" || s.Only == nil:
		err = invalid("select some jobs, or all that match")
	}
	return q, s, err
}

func (a jobAction) ask(r *request) error {
	q, s, err := r.jobsToChange()
	if err != nil {
		return err
	}
	var n int64
	err = jobs.Each(r.ctx, r.cluster(), s, time.Now().Add(countWithin), func(*jobs.Job) (goOn bool) {
		n++
		return true
	})
	complete := !errors.Is(err, jobs.ErrTooMany)
	if err != nil && complete {
		return err
	} else if n == 0 && complete {
		return notFound("none of these jobs is %s now", r.get("state"))
	}
	fields, amount := url.Values{}, units.Plural(n, r.get("state")+" job")
	for _, name := range []string{"state", "q", "job", "all", "ends", "topic-id"} {
		fields[name] = r.all(name)
	}
	if complete {
		fields.Set("total", fmt.Sprint(n))
	} else {
		amount = "at least " + amount
	}
	return r.part("jobs-question", dict("Action", a, "Queue", q, "URL", q.URL(a.path), "Fields", fields, "Amount", amount, "Query", strings.TrimSpace(r.get("q")), "All", s.Only == nil,
		"Republish", a.Redrive && r.suggestsCopies(q.Queue)))
}

// suggestsCopies reports whether a redrive is likely to need copies, and no other group would get them.
func (r *request) suggestsCopies(q admin.Queue) bool {
	if move, err := jobs.DeadLettersMove(r.ctx, r.cluster(), q); err != nil || !move || !r.may(queue.OpPublish, q.Topic, "") {
		return false
	}
	return admin.HasOneReader(r.ctx, r.admin, q.Topic)
}

func (a jobAction) run(r *request) error {
	q, s, err := r.jobsToChange()
	if err != nil {
		return err
	}
	total, err := r.number("total", 0)
	if err != nil {
		return err
	}
	action := a.Action
	action.Republish = r.get("republish") != ""
	run := func(ctx context.Context, _ *admin.Client, progress func(int64)) (string, error) {
		cluster := r.queues.Cluster(ctx, r.caller)
		steps := jobs.Steps{Progress: func(changed queuewire.ChangedJobs) { progress(reached(changed)) }}
		changed, err := steps.Run(ctx, func(at queuewire.JobsCursor, most int) (queuewire.ChangedJobs, error) {
			return jobs.Change(ctx, cluster, s, action, at, most)
		})
		if err != nil && reached(changed) == 0 {
			return "", err
		}
		return a.result(changed, err == nil && reached(changed) < total), err
	}
	return r.startTask(task{Title: fmt.Sprintf("%s %s jobs of %s", a.Verb, r.get("state"), q.Title()), Total: total, Run: run})
}

func reached(changed queuewire.ChangedJobs) int64 {
	return changed.Done + changed.Locked + changed.Gone
}

// result says what was done. fewer says that the question had counted more jobs.
func (a jobAction) result(changed queuewire.ChangedJobs, fewer bool) string {
	text := fmt.Sprintf("%s %s.", units.Plural(changed.Done, "job"), a.done)
	if changed.Locked > 0 {
		text += fmt.Sprintf(" Skipped because workers hold them: %s.", units.FormatCount(changed.Locked))
	}
	if changed.Gone > 0 {
		text += fmt.Sprintf(" Still dead, because the topic does not have their records any more: %s. Redrive these again with “Publish copies”.", units.FormatCount(changed.Gone))
	}
	if fewer {
		text += " The other jobs changed state in the meantime."
	}
	return text
}
