package queueapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/schedule"
)

const maxScheduleBytes = 32 << 10 // the size limit of a schedule's message

// changeSchedule makes one attempt at a change. The error is [Outdated] if the schedule was changed concurrently.
func (s *Service) changeSchedule(ctx context.Context, c Caller, call *queuewire.ScheduleCall) (d queuewire.Schedule, _ error) {
	def, err := s.scheduleToChange(ctx, c, call)
	if err != nil {
		return d, err
	}
	before := *def
	outcome, err := s.applyToSchedule(ctx, def, call)
	change := def.Change()
	change.Remove = call.Action == queuewire.DeleteSchedule
	change.RunAs = s.nextScheduleOwner(c, &before, def, call)
	if change.RunAs != nil {
		def.RunAs = change.RunAs
	}
	if call.Action == queuewire.CreateSchedule { // other actions are free, so that a user at the quota can still pause
		change = s.Charged(c, change)[0]
	}
	switch {
	case err != nil, call.Action == queuewire.RunSchedule:
	case change.Remove || change.Value != before.Change().Value || change.RunAs != nil:
		_, err = s.queues.Define(ctx, []Change{change})
	default:
		outcome = "unchanged"
	}
	if outcome != "unchanged" && !errors.Is(err, kerr.InvalidUpdateVersion) {
		var failure error
		if err != nil {
			failure = FailureOf(err)
		}
		s.gate.ChangedSchedule(c, call, def.Topic, failure)
	}
	switch {
	case err != nil:
		return d, err
	case change.Remove:
		d = queuewire.Schedule{Name: def.Name, ScheduleRules: def.ScheduleRules, Partition: def.Partition, State: outcome}
	default:
		d = s.withStatus(ctx, c, shownTicks, def)[0]
	}
	d.Outcome = outcome
	return d, nil
}

// nextScheduleOwner returns the schedule's new owner, or nil if the owner is unchanged. The caller becomes the
// owner by requesting a takeover, by changing the declaration, or by declaring its own stopped schedule again.
func (s *Service) nextScheduleOwner(c Caller, before, after *schedule.Stored, call *queuewire.ScheduleCall) *cluster.RunAs {
	takes := call.Action == queuewire.TakeOverSchedule
	if call.Action == queuewire.CreateSchedule {
		takes = after.Change().Value != before.Change().Value || s.Revives(s.Definitions(), c, schedule.Prefix+after.Name)
	}
	next := s.RunAs(c)
	if !takes || before.RunAs != nil && *next == *before.RunAs {
		return nil
	}
	return next
}

// scheduleToChange returns the current schedule, or a new one, if the caller may change it.
func (s *Service) scheduleToChange(ctx context.Context, c Caller, call *queuewire.ScheduleCall) (*schedule.Stored, error) {
	if _, err := s.CatchUp(ctx); err != nil {
		return nil, err
	}
	def, err := s.findSchedule(c, call.Name)
	if call.Action == queuewire.CreateSchedule && errors.Is(err, kerr.ResourceNotFound) {
		if call.Rules.Topic == "" {
			return nil, errorf(Invalid, "a schedule needs a topic for its jobs")
		}
		def = &schedule.Stored{Name: call.Name, ScheduleRules: queuewire.ScheduleRules{Topic: call.Rules.Topic}}
		err = checkTopicName(def.Topic)
	}
	if err != nil {
		return nil, err
	}
	if call.Action == queuewire.RunSchedule {
		m, _ := scheduledMessage(&def.Message) // it was checked when it was stored
		_, err = s.Enter(c, def.Topic, sizeOf(m.Key, m.Value, m.Headers))
		return def, err
	}
	// Charge the call but do not throttle it, because the user's own schedules may be using the whole quota.
	s.gate.Charge(c, OpConfigure, 0)
	return def, s.Allow(c, onTopic(OpPublish, def.Topic))
}

// applyToSchedule performs the call's action on def.
func (s *Service) applyToSchedule(ctx context.Context, def *schedule.Stored, call *queuewire.ScheduleCall) (outcome string, _ error) {
	switch call.Action {
	case queuewire.CreateSchedule:
		if def.Version == 0 {
			return "created", s.declareSchedule(ctx, def, call)
		}
		return "changed", s.declareSchedule(ctx, def, call)
	case queuewire.PauseSchedule:
		def.Paused = true
		return "paused", nil
	case queuewire.ResumeSchedule:
		if def.Paused {
			def.Paused, def.SinceMillis = false, s.queues.Schedules.Now().UnixMilli()
		}
		return "resumed", nil
	case queuewire.ResetSchedule:
		return "reset", s.queues.Schedules.Reset(ctx, def)
	case queuewire.TakeOverSchedule:
		return "taken over", nil
	case queuewire.RunSchedule:
		return "run", s.queues.Schedules.RunNow(ctx, def)
	case queuewire.DeleteSchedule:
		return "deleted", nil
	}
	return "", errorf(Invalid, "there is no action %.50q for a schedule", call.Action)
}

func (s *Service) declareSchedule(ctx context.Context, def *schedule.Stored, call *queuewire.ScheduleCall) error {
	isNew, now := def.Version == 0, s.queues.Schedules.Now()
	if !isNew && (call.Rules.Topic != def.Topic || !bytes.Equal(call.Message.Key, def.Message.Key)) { // only the schedule's partition knows which ticks have fired
		return errorf(Conflict, "schedule %q exists for topic %q, and its topic and key cannot change; choose another name, or delete it first", def.Name, def.Topic)
	}
	m, err := scheduledMessage(&call.Message)
	if err := cmp.Or(err, def.SetRules(call.Rules, now)); err != nil {
		return classify(err, Invalid)
	}
	t, err := s.topicOf(ctx, def.Topic)
	if err != nil {
		return err
	}
	if def.Overlap == queuewire.OverlapSkip && len(slices.Collect(s.queues.Image().QueuesOfTopic(t.Name))) == 0 {
		return errorf(Conflict, "topic %q has no queue, so the schedule cannot know when a job is finished; create the queue first, or allow overlap", t.Name)
	}
	p := publishing{queues: s.queues, topic: t, messages: []Message{m}, results: make([]Published, 1)}
	for number := range p.assignPartitions(s.anyPartition(t)) { // this also validates the message as a publish would
		if isNew {
			def.TopicID, def.Partition = t.ID, number
			def.Begin(now)
			if call.StartMillis > 0 {
				def.StartMillis = min(call.StartMillis, def.StartMillis)
			}
		}
	}
	def.Message = call.Message
	return p.results[0].Err
}

func scheduledMessage(from *queuewire.ScheduleMessage) (Message, error) {
	m := Message{Key: from.Key, Value: from.Value}
	for _, h := range from.Headers {
		switch h.Key {
		case queuewire.HeaderID, queuewire.HeaderEventID, queuewire.HeaderSchedule, queuewire.HeaderTick:
			return m, errorf(Invalid, "a schedule gives each job its own id and tick; leave out the header %s", h.Key)
		}
		m.Headers = append(m.Headers, Header{Key: []byte(h.Key), Value: h.Value})
	}
	if size := sizeOf(m.Key, m.Value, m.Headers); size > maxScheduleBytes {
		return m, refusal(kerr.MessageTooLarge, "", "the message of a schedule may have %d bytes, and this one has %d", maxScheduleBytes, size)
	}
	return m, nil
}
