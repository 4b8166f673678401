package declare

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/schedule"
)

func (s *Service) declareSchedule(ctx context.Context, c queueapi.Caller, wanted *declared.Schedule, m declared.Mode) (o declared.Outcome, _ error) {
	call, err := scheduleCall(wanted)
	if err != nil {
		return o, err
	}
	call.StartMillis = m.StartMillis
	before, after, err := s.Queues.PlanSchedule(ctx, c, &call, m.Plans(declared.KindTopic))
	if err != nil {
		return o, err
	}
	o = wanted.Outcome(before != nil)
	if o.Result == declared.Exists {
		has, wants := scheduleFields(before), scheduleFields(after)
		for name := range has {
			wants[name] += "" // a field that the file lacks is removed
		}
		o.CompareAll("", has, wants, nil)
		was, is := queueapi.OwnerChange(before.RunAs, after.RunAs)
		o.Compare("owner", was, is)
		if stopped := s.Queues.Stopped(s.Queues.Definitions(), schedule.Prefix+before.Name); stopped != nil && was == is {
			o.Detail = stopped.Error()
		}
	}
	if after != nil && o.Detail == "" {
		o.Detail = s.Queues.ScheduleWarning(after)
	}
	return m.Do(o, func() error {
		_, err := s.Queues.Schedules(ctx, c, call)
		return err
	})
}

func scheduleCall(d *declared.Schedule) (call queuewire.ScheduleCall, wrong error) {
	if d.Absent {
		return queuewire.ScheduleCall{Action: queuewire.DeleteSchedule, Name: d.Name}, nil
	}
	bytesOf := func(text string) []byte {
		if !d.Base64 {
			return []byte(text)
		}
		b, err := base64.StdEncoding.DecodeString(text)
		wrong = cmp.Or(wrong, err)
		return b
	}
	call = queuewire.ScheduleCall{Action: queuewire.CreateSchedule, Name: d.Name, Rules: queuewire.ScheduleRules{
		Topic: d.Topic, Cron: d.Cron, Zone: d.Zone, Every: d.Every, Missed: d.Missed, MaxMissed: d.MaxMissed, Overlap: d.Overlap,
	}}
	call.Message.Value = bytesOf(d.Value)
	if d.Key != nil {
		call.Message.Key = bytesOf(*d.Key)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Headers)) {
		call.Message.Headers = append(call.Message.Headers, queuewire.JobHeader{Key: name, Value: bytesOf(d.Headers[name])})
	}
	return call, wrong
}

func declaredSchedule(s *schedule.Stored) *declared.Schedule {
	m := &s.Message
	d := &declared.Schedule{
		Name: s.Name, Topic: s.Topic, Cron: s.Cron, Zone: s.Zone, Every: s.Every, Missed: s.Missed, MaxMissed: s.MaxMissed, Overlap: s.Overlap,
		Base64: !utf8.Valid(m.Key) || !utf8.Valid(m.Value) || slices.ContainsFunc(m.Headers, func(h queuewire.JobHeader) bool { return !utf8.Valid(h.Value) }),
	}
	textOf := func(b []byte) string { return string(b) }
	if d.Base64 {
		textOf = base64.StdEncoding.EncodeToString
	}
	d.Value, d.Headers = textOf(m.Value), declared.Texts{}
	if m.Key != nil {
		d.Key = new(textOf(m.Key))
	}
	for _, h := range m.Headers {
		d.Headers[h.Key] = textOf(h.Value)
	}
	return d
}

func scheduleFields(s *schedule.Stored) declared.Texts {
	var fields map[string]json.RawMessage
	text, _ := json.Marshal(declaredSchedule(s)) // neither step can fail for this type
	_ = json.Unmarshal(text, &fields)
	texts := declared.Texts{}
	for name, value := range fields {
		texts[name] = string(value)
	}
	return texts
}
