package console

import (
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
)

var scheduleRoutes = []route{
	{"GET /schedules", (*request).schedulesPage},
	{"GET /schedule", (*request).schedulePage},
	{"GET /schedule/create", func(r *request) error { return r.part("schedule-create", nil) }},
	{"POST /schedule/create", (*request).createSchedule},
	{"GET /schedule/delete", (*request).deleteScheduleDialog},
	{"POST /schedule/change", (*request).changeSchedule},
}

func (r *request) schedulesPage() error {
	all, err := admin.ListSchedules(r.ctx, r.admin)
	if err != nil {
		return err
	}
	l := listOf(r, all, listing[queuewire.Schedule]{
		Noun: "schedule", Text: func(s queuewire.Schedule) string { return s.Name + " " + s.Topic + " " + s.State },
	})
	return r.page(page{Template: "schedules", Title: "Schedules", Section: "schedules", Live: true}, l)
}

func (r *request) callSchedule(call queuewire.ScheduleCall) (none admin.ShownSchedule, _ error) {
	call.Name = strings.TrimSpace(r.get("name"))
	result, err := admin.CallSchedules(r.ctx, r.admin, call)
	if err != nil {
		return none, err
	}
	return admin.ShownScheduleOf(&result.Schedules[0]), nil
}

func (r *request) schedulePage() error {
	s, err := r.callSchedule(queuewire.ScheduleCall{Action: queuewire.DescribeSchedule})
	if err != nil {
		return err
	}
	return r.page(page{Template: "schedule", Title: s.Name, Section: "schedules", Live: true}, dict("Schedule", s, "May", r.may(queue.OpPublish, s.Topic, s.Topic)))
}

func (r *request) createSchedule() error {
	// The form has neither headers nor the old value, so it would remove them from an existing schedule.
	if old, err := r.callSchedule(queuewire.ScheduleCall{Action: queuewire.DescribeSchedule}); err == nil {
		return invalid("schedule %q already exists; choose another name, or change it with: fanfold schedule create", old.Name)
	}
	field := func(name string) string { return strings.TrimSpace(r.get(name)) }
	s, err := r.callSchedule(queuewire.ScheduleCall{
		Action: queuewire.CreateSchedule, Message: queuewire.ScheduleMessage{Value: []byte(r.get("value"))},
		Rules: queuewire.ScheduleRules{
			Topic: field("topic"), Cron: field("cron"), Zone: field("zone"), Every: field("every"), Missed: field("missed"), Overlap: field("overlap"),
		},
	})
	if err != nil {
		return err
	}
	return r.done(sentence(s.OutcomeText()), r.url("/schedule", "name", s.Name))
}

func (r *request) deleteScheduleDialog() error {
	return r.confirm(confirmation{
		Title: "Delete schedule " + r.get("name") + "?", Text: "Jobs that it has already published are kept.", Button: "Delete schedule",
		Action: r.url("/schedule/change", "name", r.get("name"), "action", queuewire.DeleteSchedule), Danger: true,
	})
}

func (r *request) changeSchedule() error {
	action, next := queuewire.ScheduleAction(r.get("action")), ""
	switch action {
	case queuewire.PauseSchedule, queuewire.ResumeSchedule, queuewire.RunSchedule, queuewire.ResetSchedule, queuewire.TakeOverSchedule:
	case queuewire.DeleteSchedule:
		next = r.url("/schedules")
	default:
		return invalid("there is no action %.50q for a schedule", action)
	}
	s, err := r.callSchedule(queuewire.ScheduleCall{Action: action})
	if err != nil {
		return err
	}
	return r.done(sentence(s.OutcomeText()), next)
}
