package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// CallSchedules shows or changes one schedule, or returns a page of the list.
func CallSchedules(ctx context.Context, c *Client, call queuewire.ScheduleCall) (none queuewire.Schedules, _ error) {
	switch a, _, err := c.send(ctx, queuewire.Call{Schedule: &call}); {
	case err != nil:
		return none, err
	case a == nil:
		return none, withCode(kerr.UnsupportedVersion, errors.New(queuewire.NoSchedules))
	case a.Failure != nil:
		return none, a.Failure
	default:
		return a.Schedules, nil
	}
}

// ListSchedules returns all schedules that the user may see, by name.
func ListSchedules(ctx context.Context, c *Client) ([]queuewire.Schedule, error) {
	all := []queuewire.Schedule{}
	for call := (queuewire.ScheduleCall{Action: queuewire.ListSchedules}); ; {
		page, err := CallSchedules(ctx, c, call)
		all, call.After = append(all, page.Schedules...), page.Next
		if err != nil || page.Next == "" {
			return all, err
		}
	}
}

// ShownSchedule is a schedule in JSON, with its message and states as text.
type ShownSchedule struct {
	*queuewire.Schedule
	LastStates []JobInGroup  `json:"last_job_states,omitempty"`
	Message    *ShownMessage `json:"message,omitempty"`
}

// ShownMessage is the message of a schedule in JSON. Its fields are those of a Record.
type ShownMessage struct {
	Key           *string  `json:"key"`
	KeyEncoding   string   `json:"key_encoding,omitempty"`
	Value         *string  `json:"value"`
	ValueEncoding string   `json:"value_encoding,omitempty"`
	Headers       []Header `json:"headers,omitempty"`
}

// ShownScheduleOf returns a schedule for output.
func ShownScheduleOf(s *queuewire.Schedule) ShownSchedule {
	shown := ShownSchedule{Schedule: s, LastStates: ShownJobOf(&queuewire.Job{Others: s.LastStates}).Others}
	if m := s.Message; m != nil {
		r := ShownJobOf(&queuewire.Job{Record: &queuewire.JobRecord{Key: m.Key, Value: m.Value, Headers: m.Headers}}).Record
		shown.Message = &ShownMessage{r.Key, r.KeyEncoding, r.Value, r.ValueEncoding, r.Headers}
	}
	return shown
}

// NextTexts returns the next ticks in plain words, in the schedule's zone.
func (s ShownSchedule) NextTexts() (texts []string) {
	for _, t := range s.Next {
		texts = append(texts, t.Format("Monday, 2 January 2006 at 15:04:05 ")+cmp.Or(s.Zone, "UTC")+", in "+units.FormatAge(max(0, time.Until(t).Milliseconds())))
	}
	return texts
}

// OutcomeText says what a change has done.
func (s ShownSchedule) OutcomeText() string {
	if s.Outcome == "run" && s.LastJob != nil {
		return "schedule " + s.Name + " has published job " + s.LastJob.String()
	}
	text := "schedule " + s.Name + " is " + s.Outcome
	if s.Outcome == "changed" && s.Owner != "" && s.Owner != principal.Anonymous.String() { // a change may give it another one
		text += "; its owner is " + s.Owner
	}
	if len(s.Next) > 0 {
		return text + "; its next job comes on " + s.NextTexts()[0]
	}
	if s.State != s.Outcome {
		text += "; it is " + s.State
	}
	return text
}

// MissedText returns the rule for missed ticks, and what it has done.
func (s ShownSchedule) MissedText() string {
	rule := map[string]string{
		queuewire.MissedLatest: "the latest gets a job",
		queuewire.MissedNone:   "none gets a job",
		queuewire.MissedAll:    fmt.Sprintf("the last %d get jobs", s.MaxMissed),
	}[s.Missed]
	return fmt.Sprintf("%s; %d skipped so far", rule, s.MissedTicks)
}

// OverlapText returns the rule for overlap, and what it has done.
func (s ShownSchedule) OverlapText() string {
	if s.Overlap == queuewire.OverlapAllow {
		return "allowed"
	}
	return fmt.Sprintf("no job while the last one is unfinished; %d skipped so far", s.Overlaps)
}
