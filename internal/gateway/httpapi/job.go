package httpapi

import (
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// onJob returns the handler of an action that has no parameters.
func onJob(action queuewire.JobAction) func(*request) error {
	return func(r *request) error { return r.callJob(queuewire.JobCall{Action: action}) }
}

// nameJob sets the fields of a call that select its job.
func (r *request) nameJob(call *queuewire.JobCall) (err error) {
	if call.Name, err = queuewire.ParseJobName(r.http.PathValue("job")); err != nil {
		r.fail("%v", err)
	}
	call.Group = r.queueOf(call.Name.Topic).Group
	call.From = r.query.Get("from")
	call.Identity = r.query.Get("identity")
	return r.wrong
}

func (r *request) callJob(call queuewire.JobCall) error {
	if err := r.nameJob(&call); err != nil {
		return err
	}
	job, err := r.queues.Job(r.http.Context(), r.caller, call)
	if err != nil {
		return err
	}
	return r.reply(admin.ShownJobOf(job), nil)
}

func (r *request) showJob() error {
	show := reading(onJob(queuewire.ShowJob))
	call := queuewire.JobCall{WaitMillis: r.duration("wait", r.durationParameter("wait")).Milliseconds()}
	if call.WaitMillis == 0 {
		return show(r)
	}
	if err := r.nameJob(&call); err != nil {
		return err
	}
	job, err := r.queues.AwaitJob(r.http.Context(), r.caller, call, r.closing)
	if err != nil {
		return err
	}
	// A wait reserves no memory. If there is none for its response now, the job is read again once there is.
	r.room = r.queues.Memory.Answers.Claim(budget.Owner{User: r.caller.Principal.Name})
	r.repeatable = true
	err = r.reply(admin.ShownJobOf(job), nil)
	if errors.As(err, new(noRoomFor)) {
		r.room.Release()
		return show(r)
	}
	return err
}

// jobNames is the body of the request and of the response of endedJobs.
type jobNames struct {
	Jobs []string `json:"jobs"`
}

func (r *request) endedJobs() error {
	var body jobNames
	if err := r.decode(&body); err != nil {
		return err
	}
	names := make([]queuewire.JobName, len(body.Jobs))
	for i, text := range body.Jobs {
		name, err := queuewire.ParseJobName(text)
		if err != nil {
			return refuse(queueapi.Invalid, "%v", err)
		}
		names[i] = name
	}
	ended, err := r.queues.EndedJobs(r.http.Context(), r.caller, r.queue(), names)
	response := jobNames{Jobs: make([]string, len(ended))}
	for i, name := range ended {
		response.Jobs[i] = name.String()
	}
	return r.reply(response, err)
}

func (r *request) cancelJob() error {
	if r.flag("running") {
		return r.callJob(queuewire.JobCall{Action: queuewire.CancelRunningJob})
	}
	return r.callJob(queuewire.JobCall{Action: queuewire.CancelJob})
}

func (r *request) rescheduleJob() error {
	call := queuewire.JobCall{Action: queuewire.RescheduleJob}
	if delay := r.given("delay", r.durationParameter("delay")); delay != nil {
		call.DelayMillis = new(delay.Milliseconds())
	}
	if text := r.text("at"); text != nil {
		at, err := time.Parse(time.RFC3339, *text)
		if err != nil {
			r.fail("at is %.50q; write a time with its zone, such as 2027-01-31T08:00:00Z, and a + as %%2B", *text)
		}
		call.AtMillis = new(units.UnixMillis(at))
	}
	return r.callJob(call)
}

// retryJob takes an optional body that edits the job.
func (r *request) retryJob() error {
	call := queuewire.JobCall{Action: queuewire.RetryJob, Republish: r.flag("republish")}
	if len(r.body) == 0 || string(r.body) == emptyObject {
		return r.callJob(call)
	}
	var body struct {
		Value         *string         `json:"value"`
		ValueEncoding string          `json:"value_encoding"`
		Headers       []*admin.Header `json:"headers"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	if !isUnicode(r.body) {
		return errNotUnicode
	}
	if slices.Contains(body.Headers, nil) {
		return refuse(queueapi.Invalid, "a header is null; each must be an object")
	}
	call.Edit = &queuewire.JobEdit{Value: r.bytesOf("value", body.Value, body.ValueEncoding)}
	for _, h := range body.Headers {
		call.Edit.Headers = append(call.Edit.Headers, queuewire.JobHeader{Key: h.Key, Value: r.bytesOf("the value of a header", h.Value, h.ValueEncoding)})
	}
	return r.callJob(call)
}

// maySend checks the right for a large body, before that is read.
func (r *request) maySend() error {
	if r.http.PathValue("job") == "" {
		return r.mayPublish()
	}
	name, err := queuewire.ParseJobName(r.http.PathValue("job"))
	if err != nil {
		return refuse(queueapi.Invalid, "%v", err)
	}
	err = r.queues.Allow(r.caller, queueapi.Need{Op: queueapi.OpDiscard, Queue: r.queueOf(name.Topic)})
	if err != nil {
		gateway.Drain(r.http)
	}
	return err
}

func (r *request) findJobs() error {
	find := queuewire.FindJobs{
		Queue: r.queue(), ID: r.query.Get("id"), Key: r.bytesOf("key", r.text("key"), ""), Filter: r.query.Get("q"),
		States: r.query["state"], After: r.query.Get("after"), Most: r.most(10, queuewire.MaxFound),
	}
	if r.query.Has("id") && find.ID == "" {
		r.fail("id is empty; leave it out to search jobs with any id")
	}
	if r.wrong != nil {
		return r.wrong
	}
	found, err := r.queues.FindJobs(r.http.Context(), r.caller, find)
	if err != nil {
		return err
	}
	return r.reply(admin.ShownJobsOf(found), nil)
}
