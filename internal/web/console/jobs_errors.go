package console

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

const (
	// shownErrors is the number of rows in the table of frequent errors.
	shownErrors = 10
	// countErrorsWithin limits the time for that table. It loads after its page, so the list of jobs does not wait.
	countErrorsWithin = 10 * time.Second
)

type frequentErrorsView struct {
	Queue  queueLink
	State  string
	Groups []jobs.ErrorGroup
	// Jobs counts the jobs that were read, and Others the part of them that is in none of Groups.
	Jobs, Others int64
	Complete     bool
	// Problem is why some jobs could not be read, or nil.
	Problem error
}

// frequentErrors renders the most frequent errors of a queue's retrying or dead jobs.
func (r *request) frequentErrors() error {
	q, err := r.queue()
	if err != nil {
		return err
	}
	s, err := r.selection(q)
	if err != nil {
		return err
	}
	if !s.Dead && r.get("state") != queuewire.Retrying {
		return invalid("errors are counted only for retrying and dead jobs")
	}
	groups, complete, err := jobs.CountErrors(r.ctx, r.cluster(), s, time.Now().Add(countErrorsWithin))
	if err != nil && groups.Jobs == 0 {
		return err
	}
	view := frequentErrorsView{
		Queue: q, State: r.get("state"), Groups: groups.Largest(shownErrors), Jobs: groups.Jobs, Others: groups.Jobs, Complete: complete, Problem: err,
	}
	for _, g := range view.Groups {
		view.Others -= g.Jobs
	}
	return r.part("job-errors", view)
}
