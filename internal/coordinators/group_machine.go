package coordinators

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// GroupMachine is the state machine of a group coordinator, in the form that a shard runs.
type GroupMachine struct {
	*group.Machine
	memory *groupMemory
	logs   *groupLogs
	topics group.Topics // new topics for its next step; nil: none
}

// shard describes the shard of a partition of __consumer_offsets.
func (g *Groups) shard() shard.Config[*GroupMachine] {
	memory := &groupMemory{all: &g.memberBytes}
	return shard.Config[*GroupMachine]{
		New: func() *GroupMachine {
			memory.set(0)
			cfg, logs := g.config(memory), &groupLogs{groups: g}
			cfg.Logs = logs
			return &GroupMachine{Machine: group.New(cfg, g.view.Load()), memory: memory, logs: logs}
		},
		Holds:   "groups and their offsets",
		Batches: g.metrics.batches,
		Records: g.metrics.records,
	}
}

// GroupRequest returns the Request for a client's request, with what it needs from the
// shard.
func GroupRequest(req *group.Request) shard.Request[*GroupMachine] {
	r := shard.Request[*GroupMachine]{
		Token: req.Token.(machine.Token),
		Step:  func(m *GroupMachine, now time.Time, out *machine.Effects) { m.Apply(now, req, out) },
	}
	read := func(m *GroupMachine, out *machine.Effects) { m.tell(m.Machine.Read(req), out) }
	switch req.Body.(type) {
	case *kmsg.OffsetFetchRequest:
		r.Read = read
	case *kmsg.ListGroupsRequest, *kmsg.DescribeGroupsRequest, *kmsg.ConsumerGroupDescribeRequest, *kmsg.ShareGroupDescribeRequest:
		r.Read, r.Unconfirmed = read, true
	case *kmsg.OffsetCommitRequest, *kmsg.TxnOffsetCommitRequest:
	case *kmsg.HeartbeatRequest:
		r.Urgent = true
		r.Halted = kerr.CoordinatorLoadInProgress // the client then sees no error, and goes on
	default:
		r.Urgent = true
	}
	return r
}

// Replay takes a committed record.
func (m *GroupMachine) Replay(batch *record.Header, r *record.Record) error {
	switch {
	case batch.IsControl():
		if marker, ok := markerOf(batch, r); ok {
			m.ReplayMarker(marker)
		}
		return nil
	case batch.IsTransactional():
		return m.ReplayPending(r.Key, r.Value, group.Producer{ID: batch.ProducerID, Epoch: batch.ProducerEpoch})
	}
	return m.Machine.Replay(r.Key, r.Value, time.UnixMilli(batch.RecordTimestamp(r)))
}

// markerOf returns the marker that is the record of a control batch.
func markerOf(batch *record.Header, r *record.Record) (m record.Marker, ok bool) {
	if len(r.Key) < 4 || len(r.Value) < 6 || r.Key[2] != 0 || r.Key[3] > 1 {
		return m, false // of a type that is not known
	}
	return record.Marker{
		ProducerID: batch.ProducerID, ProducerEpoch: batch.ProducerEpoch, Commit: r.Key[3] == 1,
		CoordinatorEpoch: int32(binary.BigEndian.Uint32(r.Value[2:])),
	}, true
}

// Activate starts the members' timers.
func (m *GroupMachine) Activate(now time.Time, out *machine.Effects) {
	m.logs.activated(out.Epoch)
	m.noteTopics(now, out)
	m.tell(m.Machine.Activate(now), out)
}

// Tick does what is due.
func (m *GroupMachine) Tick(now time.Time, out *machine.Effects) {
	m.Apply(now, group.Tick{}, out)
}

// Deadline returns when Tick must be called.
func (m *GroupMachine) Deadline() (at time.Time, ok bool) {
	if m.topics != nil {
		return time.Time{}, true
	}
	return m.Machine.Deadline()
}

// Apply takes a step, and passes on what the step asks for.
func (m *GroupMachine) Apply(now time.Time, e group.Event, out *machine.Effects) {
	m.noteTopics(now, out)
	m.tell(m.Machine.Step(now, e), out)
}

// showTopics sets the newest topics. Reads use them at once. What they change in groups has
// to be written, so that waits for the next step.
func (m *GroupMachine) showTopics(topics group.Topics) {
	m.ShowTopics(topics)
	m.topics = topics
}

func (m *GroupMachine) noteTopics(now time.Time, out *machine.Effects) {
	if topics := m.topics; topics != nil {
		m.topics = nil
		m.tell(m.Machine.Step(now, group.TopicsChanged{Topics: topics}), out)
	}
}

// tell passes on what a step asks for.
func (m *GroupMachine) tell(e group.Effects, out *machine.Effects) {
	for _, r := range e.Records {
		committed := machine.Record{Key: r.Key, Value: r.Value, Producer: (*machine.Producer)(r.Producer)}
		if r.Marker != nil {
			committed.Marker = &machine.Marker{Marker: r.Marker.Marker, Version: r.Marker.Version}
		}
		out.Commit(committed)
	}
	for _, a := range e.Answers {
		if a.Refused != nil {
			out.Answer(a.Token.(machine.Token), a.Refused)
			continue
		}
		out.Answer(a.Token.(machine.Token), a.Response)
	}
	for _, n := range e.Notes {
		out.Note(n.Text, "group", host.Clip(n.Group))
	}
	for _, b := range e.Begin {
		out.Call(b)
	}
	for _, r := range e.Read {
		out.Call(r)
	}
	m.memory.set(int64(m.MemberBytes()))
}

// groupMemory counts the bytes of metadata and assignments of one coordinator's members,
// and adds them to the count of all coordinators on this node. The shard's lock guards it.
type groupMemory struct {
	all  *atomic.Int64
	mine int64 // the part of all that this coordinator has added
}

func (m *groupMemory) set(bytes int64) {
	m.all.Add(bytes - m.mine)
	m.mine = bytes
}

// room reports whether a coordinator may keep more bytes. All coordinators share a limit.
// It is for new members. Members that are in a group already may use half as much again, so
// that they can go on.
func (m *groupMemory) room(held, more int, isNew bool, most int64) bool {
	if !isNew {
		most += most / 2
	}
	return m.all.Load()-m.mine+int64(held)+int64(more) <= most
}
