package console

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// resultView is a result for templates.
type resultView struct {
	*queuewire.Result
	Name    queuewire.JobName
	Preview string
}

// Finished returns when the job succeeded.
func (v resultView) Finished() time.Time { return time.UnixMilli(v.FinishedMillis) }

// Duration returns how long the handler ran.
func (v resultView) Duration() string { return formatDuration(units.Millis(v.DurationMillis)) }

// Success returns the job's result, or nil.
func (j jobView) Success() *resultView {
	if j.Result == nil {
		return nil
	}
	return &resultView{Result: j.Result}
}

type completedView struct {
	Head *queueHead
	*jobs.CompletedPage
	Rows              []resultView
	FirstURL, NextURL string
}

func (r *request) completedPage() error {
	h, err := r.queueHead("Completed")
	if err != nil {
		return err
	}
	view := completedView{Head: h}
	var before jobs.Cursor
	if text := r.get("before"); text != "" {
		view.FirstURL = h.URL("/jobs/completed")
		if before, err = jobs.ParseCursor(text); err != nil {
			return invalid("%v", err)
		}
	}
	if view.CompletedPage, err = jobs.Completed(r.ctx, r.cluster(), h.Queue, before); err != nil {
		return err
	}
	for _, job := range view.Jobs {
		view.Rows = append(view.Rows, resultView{&job.Result, job.Name, job.Preview})
	}
	if view.Next != nil {
		view.NextURL = h.URL("/jobs/completed", "before", view.Next.String())
	}
	return r.page(page{Template: "completed", Title: h.Title(), Section: "queues", Live: before == nil}, view)
}
