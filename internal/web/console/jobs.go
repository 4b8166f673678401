package console

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/payload"
	"github.com/fanfold/fanfold/internal/text/units"
)

var jobRoutes = []route{
	{"GET /jobs", (*request).jobsPage},
	{"GET /jobs/completed", (*request).completedPage},
	{"GET /jobs/errors", (*request).frequentErrors},
	{"GET /jobs/download", (*request).downloadJobs},
}

// searchWithin is how long one page searches. It then offers to go on.
const searchWithin = 2 * time.Second

// maxSelected is how many single jobs a request may name.
const maxSelected = 1000

// selection returns the jobs that the parameters state, q and job select.
func (r *request) selection(q queueLink) (s jobs.Selection, err error) {
	s = jobs.Selection{Queue: q.Queue, TopicID: r.get("topic-id")}
	switch state := r.get("state"); {
	case !slices.Contains(jobs.States(), state):
		return s, invalid("the state of a job is one of %s", strings.Join(jobs.States(), ", "))
	case state != admin.DeadState:
		s.States = []string{state}
	case q.misleads():
		return s, invalid("the dead letters of %s do not go to %.255q, or you may not describe that queue; if a binding was removed, add it again", q.Title(), q.DeadIn)
	default:
		s.Dead, s.In = true, q.DeadIn
	}
	if s.Filter, err = jobs.ParseFilter(r.get("q")); err != nil {
		return s, invalid("%v", err)
	}
	if len(r.all("job")) > maxSelected {
		return s, invalid("at most %d jobs can be selected", maxSelected)
	}
	for _, id := range r.all("job") {
		partition, offset, _ := strings.Cut(id, "-")
		p, partitionErr := strconv.ParseUint(partition, 10, 31)
		o, offsetErr := strconv.ParseUint(offset, 10, 62)
		if partitionErr != nil || offsetErr != nil {
			return s, invalid("%.40q is not a job; specify its partition and offset, as in 0-17", id)
		}
		s.Only = append(s.Only, jobs.Span{Partition: int32(p), First: int64(o), Last: int64(o)})
	}
	return s, nil
}

// jobRow is a job for templates.
type jobRow struct{ *jobs.Job }

// ID names the job in a request: by the place of its record, or of its dead letter.
func (j jobRow) ID() string { return fmt.Sprintf("%d-%d", j.Record.Partition, j.Record.Offset) }

// Worker returns who has locked the job.
func (j jobRow) Worker() string { return jobs.WorkerOf(&j.JobState) }

// Until returns when its lock or its delay ends.
func (j jobRow) Until() time.Time { return time.UnixMilli(j.UntilMillis) }

// Key returns the beginning of the key.
func (j jobRow) Key() string {
	if j.Record.Key == nil {
		return ""
	}
	return payload.Line(j.Record.Key, 40)
}

// Value returns the beginning of the value.
func (j jobRow) Value() string { return payload.Line(j.Record.Value, 160) }

// Task returns the name of the task that the job calls, or "".
func (j jobRow) Task() string { return jobs.TaskOf(j.Record) }

// ShortReason returns the beginning of the reason.
func (j jobRow) ShortReason() string { return payload.Line([]byte(j.Reason()), 160) }

type jobsView struct {
	Head         *queueHead
	State, Query string
	Error        string // why there is no list
	Routed       *routedDead
	*jobs.Page
	Rows                  []jobRow
	Searched, All         int64
	InState               *int64
	ByDue                 bool // otherwise the oldest come first
	PreviousURL, NextURL  string
	ContinueURL, FirstURL string
}

// ShortenedNote returns the warning for Page.Shortened.
func (jobsView) ShortenedNote() string { return jobs.ShortenedNote }

func (r *request) jobsPage() error {
	h, err := r.queueHead(r.get("state"))
	if err != nil {
		return err
	}
	view := jobsView{Head: h, State: r.get("state"), Query: strings.TrimSpace(r.get("q"))}
	for _, c := range h.Counts {
		if c.State == view.State {
			view.InState = c.N
		}
	}
	p := page{Template: "jobs", Title: h.Title(), Section: "queues", Live: view.Query == ""} // a search costs too much to repeat it
	if view.State == admin.DeadState && h.State.DeadRouter() != "" {
		if view.Routed = r.routedDead(h); h.DeadIn == "" {
			return r.page(p, view)
		}
	}
	if err := r.findJobs(&view); err != nil {
		e := inprocess.ErrorOf(err, queueapi.Conflict)
		if e.Kind == queueapi.Unavailable {
			return err
		}
		view.Error, p.status, p.Live = sentence(e.Text), failures[e.Kind].status, false
	}
	return r.page(p, view)
}

func (r *request) findJobs(view *jobsView) error {
	s, err := r.selection(view.Head.queueLink)
	if err != nil {
		return err
	}
	if view.State == queuewire.Delayed.String() && view.Query == "" && r.get("before")+r.get("after") == "" {
		return r.findDue(view)
	}
	scan := jobs.Query{Selection: s, Backward: r.get("before") != "", CountBefore: true, Partial: true, Most: rowsOfPage, Within: searchWithin}
	if scan.Cursor, err = jobs.ParseCursor(cmp.Or(r.get("before"), r.get("after"))); err != nil {
		return invalid("%v", err)
	}
	found, err := jobs.Find(r.ctx, r.cluster(), scan)
	if err != nil {
		return err
	}
	view.Page, view.All = found, found.Before+found.Scanned+found.After
	for i := range found.Jobs {
		view.Rows = append(view.Rows, jobRow{&found.Jobs[i]})
	}
	if found.Before > 0 {
		view.PreviousURL = r.here("before", found.Older, "after", "")
	}
	if found.After > 0 {
		view.NextURL = r.here("after", found.Newer, "before", "")
	}
	if scan.Cursor != nil {
		view.FirstURL = r.here("before", "", "after", "")
	}
	goOn := view.NextURL
	if view.Searched = found.Before + found.Scanned; scan.Backward {
		slices.Reverse(view.Rows)
		view.Searched, goOn = found.After+found.Scanned, view.PreviousURL
	}
	if found.Stopped {
		view.ContinueURL = goOn
	}
	return nil
}

// findDue lists the delayed jobs in the order in which they are due.
func (r *request) findDue(view *jobsView) error {
	skip, err := r.number("skip", 0)
	if err != nil || skip < 0 || skip+rowsOfPage > jobs.MaxDue {
		return invalid("this list has the %s delayed jobs that are due first; to find another one, search for it", units.FormatCount(jobs.MaxDue))
	}
	due := jobs.Query{Selection: jobs.Selection{Queue: view.Head.Queue}, Order: jobs.Due, Skip: int(skip), Most: rowsOfPage, Partial: true}
	if view.Page, err = jobs.Find(r.ctx, r.cluster(), due); err != nil {
		return err
	}
	for i := range view.Jobs {
		view.Rows = append(view.Rows, jobRow{&view.Jobs[i]})
	}
	if view.ByDue = true; skip > 0 {
		view.FirstURL, view.PreviousURL = r.here("skip", ""), r.here("skip", max(0, skip-rowsOfPage))
	}
	if view.After > 0 {
		view.NextURL = r.here("skip", skip+rowsOfPage)
	}
	return nil
}

func (r *request) downloadJobs() error {
	q, err := r.queue()
	if err != nil {
		return err
	}
	s, err := r.selection(q)
	if err != nil {
		return err
	}
	// A missing right must show before the file begins.
	if _, err := jobs.Find(r.ctx, r.cluster(), jobs.Query{Selection: s, Partial: true, Most: 1, Within: time.Millisecond}); err != nil {
		return err
	}
	write, err := r.recordLines(q.Topic + "-" + r.get("state") + ".jsonl")
	if err != nil {
		return err
	}
	return jobs.Pages(r.ctx, r.cluster(), s, func(page *jobs.Page) error {
		for i := range page.Jobs {
			if err := write(page.Jobs[i].Record); err != nil {
				return err
			}
		}
		return nil
	})
}
