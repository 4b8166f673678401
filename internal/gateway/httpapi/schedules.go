package httpapi

import (
	"net/http"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func (r *request) listSchedules() error {
	page, err := r.queues.Schedules(r.http.Context(), r.caller, queuewire.ScheduleCall{Action: queuewire.ListSchedules, After: r.query.Get("after")})
	if err != nil {
		return err
	}
	for i := range page.Schedules {
		page.Schedules[i].Warning = r.reword(page.Schedules[i].Warning)
	}
	return r.reply(page, nil)
}

// onSchedule returns the handler of an action that has no parameters.
func onSchedule(action queuewire.ScheduleAction) func(*request) error {
	return func(r *request) error { return r.callSchedule(queuewire.ScheduleCall{Action: action}) }
}

func (r *request) callSchedule(call queuewire.ScheduleCall) error {
	call.Name = r.http.PathValue("name")
	result, err := r.queues.Schedules(r.http.Context(), r.caller, call)
	if err != nil {
		return err
	}
	result.Schedules[0].Warning = r.reword(result.Schedules[0].Warning)
	shown := admin.ShownScheduleOf(&result.Schedules[0])
	if shown.Outcome == "created" {
		return r.answer(http.StatusCreated, shown)
	}
	return r.reply(shown, nil)
}

func (r *request) createSchedule() error {
	var body struct {
		queuewire.ScheduleRules
		Every   durationText       `json:"every"` // it hides the field of ScheduleRules, which is a plain string
		Message admin.ShownMessage `json:"message"`
	}
	if err := r.decode(&body); err != nil {
		return err
	}
	if !isUnicode(r.body) {
		return errNotUnicode
	}
	body.ScheduleRules.Every = string(body.Every)
	from := &body.Message
	m := queuewire.ScheduleMessage{Key: r.bytesOf("key", from.Key, from.KeyEncoding), Value: r.bytesOf("value", from.Value, from.ValueEncoding)}
	for _, h := range from.Headers {
		m.Headers = append(m.Headers, queuewire.JobHeader{Key: h.Key, Value: r.bytesOf("the value of a header", h.Value, h.ValueEncoding)})
	}
	if r.wrong != nil {
		return r.wrong
	}
	return r.callSchedule(queuewire.ScheduleCall{Action: queuewire.CreateSchedule, Rules: body.ScheduleRules, Message: m})
}
