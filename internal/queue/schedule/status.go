package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/protocol"
)

// status is what the leader of a schedule's partition knows.
type status struct {
	Last    lastJob `json:"last"`
	Manual  lastJob `json:"manual"`
	Problem string  `json:"problem,omitempty"`
	Holder  *holder `json:"holder,omitempty"` // ticks were skipped since the last job, and it still waits for this
}

type lastJob struct {
	TickMillis int64 `json:"tick_ms"` // 0: there is none
	Offset     int64 `json:"offset"`
}

func (s *Scheduler) ask(ctx context.Context, def *Stored, runMillis int64) (st status, _ error) {
	key := peercall.Key{Group: def.Name, Topic: def.TopicID, Partition: def.Partition}
	a, err := peercall.AwaitLeader(ctx, s.cfg.Peers, peercall.Schedule, peercall.ScheduleRequest{Key: key, RunMillis: runMillis})
	if err == nil {
		a.Result, err = peercall.Decode(a.Result)
	}
	if err == nil {
		err = json.Unmarshal(a.Result, &st)
	}
	return st, err
}

// Answer is the handler of peercall.Schedule. After an error the caller asks again.
func (s *Scheduler) Answer(ctx context.Context, req peercall.ScheduleRequest, _ node.Replica) (none peercall.ResultAnswer, _ error) {
	f, err := s.begin(s.cfg.Queues.Image(), req.Group)
	if err != nil {
		return none, err
	}
	manual := f.def.manualProducer()
	if last, _ := f.replica.LastTick(manual); req.RunMillis > last {
		switch err := f.publish(ctx, manual, time.UnixMilli(req.RunMillis)); {
		case errors.Is(err, kerr.NotLeaderForPartition), errors.Is(err, kerr.DuplicateSequenceNumber), errors.Is(err, errNotCommitted):
			return none, err
		case err != nil:
			return peercall.ResultAnswer{Result: peercall.Failure(err)}, nil
		}
	}
	var st status
	st.Last.TickMillis, st.Last.Offset = f.replica.LastTick(f.def.Producer)
	st.Manual.TickMillis, st.Manual.Offset = f.replica.LastTick(manual)
	if req.RunMillis == 0 && !f.def.Paused && f.skips.Overlaps > 0 && f.skips.UntilMillis > st.Last.TickMillis {
		if st.Holder, err = f.holder(ctx); err != nil {
			return none, err
		}
	}
	s.mu.Lock()
	if e := s.mu.entries[req.Group]; e != nil {
		st.Problem = e.problem
	}
	s.mu.Unlock()
	return peercall.ResultAnswer{Result: peercall.Encode(json.Marshal(st))}, nil
}

// heldBy returns why no schedule of a topic fires for now, or "".
func heldBy(image *cluster.Image, topic string) string {
	switch {
	case image.Hold() != cluster.NoHold:
		return "this cluster was restored or put on hold, and fires no schedule until the cluster is resumed"
	case image.IsMirror(topic):
		return "its topic is a mirror, and gets no jobs from schedules until it is promoted"
	}
	return ""
}

// DoneUntil returns the time up to which all ticks of a schedule have a job or were skipped.
func (s *Scheduler) DoneUntil(ctx context.Context, def *Stored) (time.Time, error) {
	st, err := s.ask(ctx, def, 0)
	image := s.cfg.Queues.Image()
	return def.continuesAfter(image, def.skipsIn(image), st.Last.TickMillis, s.Now()), err
}

// RunNow publishes one job beside the ticks. Calls at the same moment may share it.
func (s *Scheduler) RunNow(ctx context.Context, def *Stored) error {
	if held := heldBy(s.cfg.Queues.Image(), def.Topic); held != "" {
		return protocol.Errorf(kerr.PolicyViolation, "%s", held)
	}
	st, err := s.ask(ctx, def, 0)
	if err == nil {
		_, err = s.ask(ctx, def, max(s.Now().UnixMilli(), st.Manual.TickMillis+1))
	}
	return err
}

// Reset makes def begin again if it has got further than the clock. Any other schedule could repeat a tick by
// that, and stays as it is. The caller stores def.
func (s *Scheduler) Reset(ctx context.Context, def *Stored) error {
	st, err := s.ask(ctx, def, 0)
	if err != nil {
		return err
	}
	now, err := s.agreedNow()
	if err == nil && def.doneUntil(def.skipsIn(s.cfg.Queues.Image()), st.Last.TickMillis).Sub(now) > maxSkew {
		def.Begin(now)
	}
	return err
}

// Describe returns a schedule with so many of its next ticks. Its state is unknown if no leader answers before ctx ends.
// It names only the groups that the caller may see.
func (s *Scheduler) Describe(ctx context.Context, def *Stored, ticks int, maySee func(group string) bool) queuewire.Schedule {
	st, err := s.ask(ctx, def, 0)
	image := s.cfg.Queues.Image()
	k := def.skipsIn(image)
	d := queuewire.Schedule{
		Name: def.Name, ScheduleRules: def.ScheduleRules, Partition: def.Partition, State: "active", MissedTicks: k.Missed, Overlaps: k.Overlaps,
	}
	last := st.Last
	if st.Manual.Offset > last.Offset {
		last = st.Manual
	}
	if last.TickMillis != 0 {
		d.LastTick = time.UnixMilli(last.TickMillis).UTC()
		d.LastJob = &queuewire.JobName{Topic: def.Topic, Partition: def.Partition, Offset: last.Offset}
	}
	held := heldBy(image, def.Topic)
	switch stopped := s.cfg.Queues.Stopped(image, Prefix+def.Name); {
	case held != "":
		d.State, d.Problem, ticks = "held", held, 0
	case def.Paused:
		d.State, ticks = "paused", 0
	case stopped != nil:
		d.State, d.Problem, ticks = "failing", stopped.Error(), 0
	case err != nil:
		d.State, d.Problem = "unknown", textOf(err)
	case st.Problem != "":
		d.State, d.Problem = "failing", st.Problem
	case st.Holder != nil && !st.Holder.Usual:
		d.State, d.Problem = "waiting", st.Holder.text(def, maySee(st.Holder.Group))
	}
	if series, err := def.series(); err == nil { // the leader reports the error
		from := def.doneUntil(k, max(st.Last.TickMillis, s.Now().UnixMilli()))
		for t := series.Next(from); len(d.Next) < ticks && !t.IsZero(); t = series.Next(t) {
			d.Next = append(d.Next, t)
		}
	}
	return d
}
