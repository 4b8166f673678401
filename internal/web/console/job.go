package console

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/payload"
)

var singleJobRoutes = []route{
	{"GET /job", (*request).jobPage},
	{"GET /job/change", (*request).jobDialog},
	{"POST /job/change", (*request).changeJob},
	{"GET /jobs/search", (*request).searchPage},
}

// JobURL returns the address of a route for one job of the queue.
func (q queueLink) JobURL(path string, name queuewire.JobName, pairs ...any) string {
	return q.r.url(path, append([]any{"name", name, "group", q.OwnGroup()}, pairs...)...)
}

// job returns the job that the request names: by its name, or by a queue, a state and a place as the lists select it.
func (r *request) job() (q queueLink, name queuewire.JobName, err error) {
	if r.get("name") != "" {
		if name, err = queuewire.ParseJobName(r.get("name")); err != nil {
			return q, name, invalid("%v", err)
		}
		return r.queueLink(admin.Queue{Topic: name.Topic, Group: cmp.Or(r.get("group"), name.Topic)}), name, nil
	}
	if q, err = r.queue(); err != nil {
		return q, name, err
	}
	s, err := r.selection(q)
	switch {
	case err != nil:
		return q, name, err
	case len(s.Only) != 1:
		return q, name, invalid("the URL must specify one job")
	case !s.Dead:
		return q, queuewire.JobName{Topic: q.Topic, Partition: s.Only[0].Partition, Offset: s.Only[0].First}, nil
	}
	found, err := jobs.Find(r.ctx, r.cluster(), jobs.Query{Selection: s, Partial: true})
	switch {
	case err != nil:
		return q, name, err
	case len(found.Jobs) == 0:
		return q, name, cmp.Or(append(found.Problems, notFound("this job is no longer dead"))...)
	}
	return q, found.Jobs[0].Name, nil
}

// jobView is a job for templates.
type jobView struct {
	*admin.ShownJob
	Queue queueLink
	// The page of a job has these.
	TopicID            string
	MayChange, MayEdit bool
	Waits, Dead        bool
}

// Key returns the beginning of the key.
func (j jobView) Key() string { return shortPayload(j.Record.Key, 40) }

// Value returns the beginning of the value.
func (j jobView) Value() string { return shortPayload(j.Record.Value, 160) }

func shortPayload(text *string, length int) string {
	if text == nil {
		return ""
	}
	return payload.Line([]byte(*text), length)
}

// Published returns the job's timestamp.
func (j jobView) Published() time.Time { return time.UnixMilli(j.Record.Timestamp) }

// Ends returns when its lock or its delay ends.
func (j jobView) Ends() time.Time { return time.UnixMilli(j.Until) }

// Body returns the record to show: the dead letter of a dead job, because its own may be deleted.
func (j jobView) Body() queuewire.JobName { return *cmp.Or(j.DeadLetter, &j.Name) }

// In returns the job's queue with another group.
func (j jobView) In(group string) queueLink {
	return j.Queue.r.queueLink(admin.Queue{Topic: j.Queue.Topic, Group: group})
}

// ChangeURL returns the address of the dialog for an action.
func (j jobView) ChangeURL(action string) string {
	return j.Queue.JobURL("/job/change", j.Name, "action", action, "topic-id", j.TopicID)
}

func (r *request) jobPage() error {
	q, name, err := r.job()
	if err != nil {
		return err
	}
	p := page{Template: "job", Title: "Job " + name.String(), Section: "queues"}
	job, err := r.queues.Job(r.ctx, r.caller, queuewire.JobCall{Name: name, Group: q.Group})
	if err != nil {
		return err
	}
	view := jobView{ShownJob: admin.ShownJobOf(job), Queue: q, Dead: job.DeadLetter != nil, MayChange: r.may(queue.OpDiscard, q.Topic, q.Group)}
	view.Waits = job.State == queuewire.Ready || job.State == queuewire.Delayed || job.State == queuewire.Blocked
	view.MayEdit = r.may(queue.OpPublish, q.Topic, "")
	log, err := jobs.LogOf(r.ctx, r.cluster(), q.Topic, jobs.Want{})
	if err != nil {
		return err
	}
	view.TopicID = log.IDText()
	return r.page(p, view)
}

// jobActions has the dialog of each action, and the word for its result. edit is a retry.
var jobActions = map[string]struct {
	verb, text, done string
	danger           bool
}{
	"cancel":         {"Cancel", "The job will not be delivered, and does not become a dead letter. Other groups of the topic still receive it.", "was cancelled", true},
	"cancel running": {"Cancel", "The job ends, and does not become a dead letter. Its worker finds out when it next extends the visibility timeout, except over AMQP. Work that is already done is not rolled back.", "was cancelled", true},
	"run":            {"Run", "The job becomes due now. Earlier jobs with its key still come first, and the limits of the queue still apply.", "is due now", false},
	"reschedule":     {"Reschedule", "With order by key, later jobs with its key wait for it.", "was rescheduled", false},
	"retry":          {"Retry", "The job is delivered again as if it were new.", "will be retried", false},
	"edit":           {"Edit and retry", "A corrected copy with the same key replaces the job, and gets a new name.", "will be retried", false},
	"delete":         {"Delete", "Its dead letter is removed, so the job can no longer be redriven.", "was deleted", true},
}

// jobToChange returns the call for the request's action, without what its form says.
func (r *request) jobToChange() (q queueLink, call queuewire.JobCall, err error) {
	if q, call.Name, err = r.job(); err != nil {
		return q, call, err
	}
	if _, ok := jobActions[r.get("action")]; !ok {
		return q, call, invalid("the URL does not specify a valid action for a job")
	}
	if call.Group, call.Action = q.Group, queuewire.JobAction(r.get("action")); call.Action == "edit" {
		call.Action = queuewire.RetryJob
	}
	if err := r.queues.Allow(r.caller, queueapi.Need{Op: queue.OpDiscard, Queue: q.Queue}); err != nil {
		return q, call, err
	}
	if r.get("topic-id") == "" {
		return q, call, nil
	}
	log, err := jobs.LogOf(r.ctx, r.cluster(), q.Topic, jobs.Want{})
	if err == nil && log.IDText() != r.get("topic-id") {
		err = jobs.ErrOtherTopic
	}
	return q, call, err
}

// maxEditedBytes is the largest value that the dialog shows.
const maxEditedBytes = 256 << 10

// editableValue returns the value of a job as its dialog has it. ok is false if it is no short text.
func (r *request) editableValue(call queuewire.JobCall) (value string, ok bool, _ error) {
	job, err := r.queues.Job(r.ctx, r.caller, queuewire.JobCall{Name: call.Name, Group: call.Group})
	if err != nil || job.Record == nil {
		return "", false, err
	}
	return string(job.Record.Value), len(job.Record.Value) <= maxEditedBytes && payload.IsText(job.Record.Value), nil
}

func (r *request) jobDialog() error {
	q, call, err := r.jobToChange()
	if err != nil {
		return err
	}
	action, value, editable := r.get("action"), "", false
	if action == "edit" {
		if value, editable, err = r.editableValue(call); err != nil {
			return err
		}
	}
	a := jobActions[action]
	return r.part("job-question", dict("Action", action, "Verb", a.verb, "Text", a.text, "Danger", a.danger, "Name", call.Name, "Value", value, "Editable", editable,
		"Zone", cmp.Or(r.zone().String(), "of this page"),
		"URL", q.JobURL("/job/change", call.Name), "Fields", url.Values{"action": {action}, "topic-id": r.all("topic-id")}))
}

func (r *request) changeJob() error {
	q, call, err := r.jobToChange()
	switch action := r.get("action"); {
	case err != nil:
	case action == "reschedule":
		if err = call.SetTime(r.get("at"), r.queues.Now().In(r.zone())); err != nil {
			err = invalid("%v", err)
		}
	case action == "edit":
		call.Edit, err = r.jobEdit(call)
	}
	if err != nil {
		return err
	}
	call.Republish = r.get("republish") != ""
	job, err := r.queues.Job(r.ctx, r.caller, call)
	if err != nil {
		return err
	}
	message := fmt.Sprintf("Job %s %s", call.Name, jobActions[r.get("action")].done)
	if job.Name != call.Name {
		message += ", as " + job.Name.String()
	}
	return r.done(strings.Join(append([]string{message + "."}, job.Notes...), " "), q.JobURL("/job", job.Name))
}

// jobEdit reads the form of an edit. Browsers send line ends as they like, so a value that differs only in those stays.
func (r *request) jobEdit(call queuewire.JobCall) (*queuewire.JobEdit, error) {
	before, editable, err := r.editableValue(call)
	if err != nil {
		return nil, err
	}
	var edit queuewire.JobEdit
	lines := strings.NewReplacer("\r\n", "\n", "\r", "\n")
	if value := lines.Replace(r.get("value")); editable && r.all("value") != nil && value != lines.Replace(before) {
		if strings.Contains(before, "\r\n") {
			value = strings.ReplaceAll(value, "\n", "\r\n")
		}
		edit.Value = []byte(value)
	}
	for line := range strings.SplitSeq(lines.Replace(r.get("headers")), "\n") {
		if name, value, sets := strings.Cut(line, "="); sets {
			edit.Headers = append(edit.Headers, queuewire.JobHeader{Key: strings.TrimSpace(name), Value: []byte(value)})
		} else if name = strings.TrimSpace(name); name != "" {
			edit.Headers = append(edit.Headers, queuewire.JobHeader{Key: name})
		}
	}
	return &edit, nil
}

func (r *request) searchPage() error {
	h, err := r.queueHead("Find a job")
	if err != nil {
		return err
	}
	find := queuewire.FindJobs{Queue: h.Queue, Filter: strings.TrimSpace(r.get("q")), ID: strings.TrimSpace(r.get("id")), After: r.get("after"), Most: rowsOfPage}
	if name, err := queuewire.ParseJobName(find.Filter); err == nil && name.Topic == h.Topic {
		http.Redirect(r.w, r.http, h.JobURL("/job", name), http.StatusSeeOther)
		return nil
	}
	view, p := dict("Head", h, "Query", find.Filter, "ID", find.ID), page{Template: "job-search", Title: h.Title(), Section: "queues"}
	if find.Filter == "" && find.ID == "" {
		return r.page(p, view)
	}
	found, err := r.queues.FindJobs(r.ctx, r.caller, find)
	if err != nil {
		e := queueapi.ErrorOf(err, queueapi.Conflict)
		view["Error"], p.status = sentence(e.Text), failures[e.Kind].status
		return r.page(p, view)
	}
	var rows []jobView
	for _, job := range admin.ShownJobsOf(found).Jobs {
		rows = append(rows, jobView{ShownJob: job, Queue: h.queueLink})
		found.Notes = append(found.Notes, job.Notes...)
	}
	view["Found"], view["Rows"], view["All"], view["Notes"] = found, rows, found.Searched+found.Left, slices.Compact(found.Notes)
	if found.Next != "" {
		view["NextURL"] = r.here("after", found.Next)
	}
	return r.page(p, view)
}
