package jobs

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// QueueState describes a queue. Counts that the brokers did not report are nil, because only Fanfold brokers
// report job states. Its JSON form is released and must not change. The interface that displays it fills in
// Configs and Advice.
type QueueState struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
	// State is the state of the share group.
	State  string `json:"state"`
	Paused bool   `json:"paused"`
	// Mirror is true if the topic is a mirror, so that the queue delivers nothing.
	Mirror bool `json:"mirror,omitempty"`
	// NoTopic is true if the queue's topic was deleted.
	NoTopic bool `json:"without_topic,omitempty"`
	// Incomplete is true if a partition could not be counted. The queue's counts and Oldest are then nil.
	Incomplete bool `json:"incomplete,omitempty"`

	Ready   *int64 `json:"ready"`
	Locked  *int64 `json:"locked"`
	Delayed *int64 `json:"delayed"`
	// Blocked counts the jobs that wait behind a job with the same key, or behind an open transaction.
	Blocked *int64 `json:"blocked"`
	// Limited is the part of Ready that waits for a rate or concurrency limit. It is nil instead of 0.
	Limited *int64 `json:"limited,omitempty"`
	// Snoozed is the part of Delayed that was snoozed.
	Snoozed *int64 `json:"snoozed,omitempty"`
	// Retrying is the part of Delayed that waits for a retry. It is nil unless all leaders report it.
	Retrying *int64 `json:"retrying"`
	// CutOff is the part of Locked whose push requests were cut off. It is nil instead of 0.
	CutOff *int64 `json:"cut_off,omitempty"`
	// Unread counts the records that the brokers have not examined yet. Until then they count as Ready.
	Unread *int64 `json:"unread"`
	// Dying counts the dead jobs whose dead letters have not been written yet.
	Dying     *int64 `json:"dying"`
	DeadTopic string `json:"dead_letter_topic,omitempty"`
	// Dead counts this queue's dead letters in DeadTopic.
	Dead *int64 `json:"dead_letters,omitempty"`
	// Oldest is the timestamp of the oldest unfinished job, in milliseconds since 1970.
	Oldest *int64 `json:"oldest_timestamp"`
	// Priority is the highest priority among the ready jobs.
	Priority uint8              `json:"next_priority,omitempty"`
	Removed  *Removed           `json:"removed,omitempty"`
	Members  []queuewire.Member `json:"members"`
	// Workers lists the workers of all protocols. A very long list is truncated.
	Workers []queuewire.Worker `json:"workers"`
	// NumWorkers is the total number of workers, which can exceed len(Workers).
	NumWorkers int `json:"-"`
	// WorkerCount equals NumWorkers, or is nil if the number is unknown.
	WorkerCount *int `json:"worker_count"`
	// Unheard lists the nodes that did not respond. They may have further workers.
	Unheard    []int32          `json:"unheard_nodes,omitempty"`
	Partitions []QueuePartition `json:"partitions"`
	Configs    []ShownConfig    `json:"configs"`
	Advice     []string         `json:"advice"`
	// Hidden names the permission that the user lacks to see Configs or Dead.
	Hidden error `json:"-"`

	Push *queuewire.PushStatus `json:"push,omitempty"`
	// Stall is set while the queue has ready jobs and idle workers, but delivers far fewer jobs than its limits allow.
	Stall *queuewire.Stall `json:"stall,omitempty"`
	// Stuck is set while the queue has jobs and workers, but has finished no job for an unusually long time.
	Stuck *queuewire.Trouble `json:"stuck,omitempty"`
	// Failing is set while too many of the queue's jobs fail.
	Failing *queuewire.Trouble `json:"failing,omitempty"`

	// Findings lists what is holding up the queue's jobs.
	Findings []Finding `json:"-"`
	// AllConfigs holds the configs that were requested.
	AllConfigs ConfigList `json:"-"`
	// ConfigsDenied is set if AllConfigs is empty because the user may not read the configs.
	ConfigsDenied error `json:"-"`
	// Registered is true if the brokers reported the queue's workers.
	Registered bool `json:"-"`
	// DeadShared says that Dead may count the dead letters of other queues too. Only lists set it.
	DeadShared bool `json:"-"`
	// OfDead is true if this queue holds the dead letters of another queue.
	OfDead bool `json:"-"`

	// died is true if a job has died within queuewire.DyingFor.
	died bool
	// memoryWaits counts the idle workers that wait for their node's memory budget.
	memoryWaits int
	// deadMissing is true if the dead-letter topic does not exist.
	deadMissing bool
	// deadUnheld is true if the dead-letter topic has no queue of its own.
	deadUnheld bool
	// deadUnread is the part of Dead that was not read, and so may belong to other queues.
	deadUnread int64
	// inTransaction is the part of Blocked that waits behind an open transaction.
	inTransaction int64
}

// Key returns the topic and the group.
func (s *QueueState) Key() Queue { return Queue{Topic: s.Topic, Group: s.Group} }

// QueuePartition is the state of a queue in one partition.
type QueuePartition struct {
	Partition int32 `json:"partition"`
	// Start is the offset of the first unfinished record.
	Start   int64  `json:"start_offset"`
	Ready   *int64 `json:"ready"`
	Locked  *int64 `json:"locked"`
	Delayed *int64 `json:"delayed"`
	Blocked *int64 `json:"blocked"`
	Limited *int64 `json:"limited,omitempty"`
	// Snoozed is the part of Delayed that was snoozed.
	Snoozed  *int64 `json:"snoozed,omitempty"`
	Retrying *int64 `json:"retrying"`
	CutOff   *int64 `json:"cut_off,omitempty"`
	Unread   *int64 `json:"unread"`
	Dying    *int64 `json:"dying"`
	Oldest   *int64 `json:"oldest_timestamp"`
	Priority uint8  `json:"next_priority,omitempty"`
	// Spared is the size of the finished records that stay on disk because the record at Start is unfinished.
	Spared int64  `json:"spared_bytes,omitempty"`
	Note   string `json:"note,omitempty"`
	// Warning reports dead letters that cannot be written, an ignored delay, or an expired lock.
	Warning string `json:"warning,omitempty"`

	removed queuewire.Removed
}

// Untold reports whether the brokers do not report job states, as with Apache Kafka. It is false if the group has
// not started reading the partition.
func (p QueuePartition) Untold() bool { return p.Ready == nil && p.Note == "" && p.Start >= 0 }

// StateOf converts the brokers' description of a queue to a QueueState.
func StateOf(d *queuewire.Described) (*QueueState, error) {
	s := &QueueState{Topic: d.Topic, Group: d.Group, State: d.State, Paused: d.Paused, Mirror: d.Mirror, NoTopic: d.NoTopic, Push: d.Push, AllConfigs: d.Configs, OfDead: d.DeadLetters}
	if w := d.Workers; w != nil {
		s.Workers, s.NumWorkers, s.WorkerCount, s.Unheard, s.Registered = w.Listed, w.Total, &w.Total, w.Unheard, true
		s.memoryWaits = w.WaitingForMemory
	}
	if d.ConfigsHidden {
		s.ConfigsDenied = configsDenied(d.Queue)
	}
	s.Partitions = make([]QueuePartition, len(d.Partitions))
	for i := range d.Partitions {
		told := &d.Partitions[i]
		s.Partitions[i] = QueuePartition{Partition: told.Partition, Start: told.Start}
		switch v, err := ViewOf(told); {
		case err != nil:
			return nil, fmt.Errorf("look at %s: %w", d.Queue, err)
		case v != nil:
			s.Partitions[i].setView(v)
			s.died = s.died || v.Died
		case told.Failure != nil:
			s.Partitions[i].Note = ProtocolText(told.Failure, told.Failure.Text)
		}
	}
	s.Sum()
	if !s.Paused && (s.Ready == nil || *s.Ready > 0) { // these are newer than the coordinator's verdict
		s.Stall = d.Stall
	}
	if !s.Paused && (s.Ready == nil || *s.Ready+count(s.Locked) > 0) {
		s.Stuck = d.Stuck
	}
	if !s.Paused {
		s.Failing = d.Failing
	}
	return s, nil
}

// StatesOf is StateOf for the queues of a page.
func StatesOf(described []queuewire.Described) ([]QueueState, error) {
	states := make([]QueueState, len(described))
	for i := range described {
		s, err := StateOf(&described[i])
		if err != nil {
			return nil, err
		}
		states[i] = *s
	}
	return states, nil
}

func (p *QueuePartition) setView(v *queuewire.View) {
	p.Ready, p.Locked, p.Delayed, p.Dying = &v.Ready, &v.Locked, &v.Delayed, &v.Dead
	p.Blocked, p.Unread, p.Warning = &v.Blocked, &v.Unread, v.Warning
	p.Priority, p.Spared = v.Priority, v.SparedBytes
	p.removed = v.Removed
	if v.Snoozed > 0 {
		p.Snoozed = &v.Snoozed
	}
	if !v.RetryingUnknown {
		p.Retrying = &v.Retrying
	}
	if v.CutOff > 0 {
		p.CutOff = &v.CutOff
	}
	if v.Limited > 0 {
		p.Limited = &v.Limited
	}
	if !v.Oldest.IsZero() {
		ms := v.Oldest.UnixMilli()
		p.Oldest = &ms
	}
}

// Sum adds up the counts of the partitions. If one of them could not be counted, it only sets Incomplete, because a
// partial sum looks as if jobs were lost.
func (s *QueueState) Sum() {
	s.Incomplete = slices.ContainsFunc(s.Partitions, func(p QueuePartition) bool { return p.Note != "" })
	if s.Incomplete {
		return
	}
	add := func(sum **int64, n *int64) {
		if n == nil {
			return
		}
		if *sum == nil {
			*sum = new(int64)
		}
		**sum += *n
	}
	s.Removed = sumRemoved(s.Partitions)
	for _, p := range s.Partitions {
		add(&s.Ready, p.Ready)
		add(&s.Locked, p.Locked)
		add(&s.Delayed, p.Delayed)
		add(&s.Blocked, p.Blocked)
		add(&s.Limited, p.Limited)
		add(&s.Snoozed, p.Snoozed)
		add(&s.Retrying, p.Retrying)
		add(&s.CutOff, p.CutOff)
		add(&s.Unread, p.Unread)
		add(&s.Dying, p.Dying)
		s.Priority = max(s.Priority, p.Priority)
		if p.Oldest != nil && (s.Oldest == nil || *p.Oldest < *s.Oldest) {
			s.Oldest = p.Oldest
		}
	}
	if slices.ContainsFunc(s.Partitions, func(p QueuePartition) bool { return p.Delayed != nil && p.Retrying == nil }) {
		s.Retrying = nil
	}
}

// count returns *n, or 0 if the brokers did not report the number.
func count(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

// Unfinished returns the total of ready, locked, delayed and blocked jobs.
func (s *QueueState) Unfinished() int64 {
	return count(s.Ready) + count(s.Locked) + count(s.Delayed) + count(s.Blocked)
}

// Removed counts the jobs that a queue has removed automatically since its partitions' current leaders took over.
type Removed struct {
	Expired int64 `json:"expired"`
	// Overflowed counts the oldest jobs that were removed because the queue was full.
	Overflowed int64 `json:"overflowed"`
	// Dropped counts the jobs that were removed without a dead letter.
	Dropped int64 `json:"dropped"`
	// Replaced counts the jobs that a newer job with the same key has replaced.
	Replaced int64 `json:"replaced,omitempty"`
}

// sumRemoved adds up what the partitions have removed. It is nil if that is nothing.
func sumRemoved(partitions []QueuePartition) *Removed {
	var sum Removed
	for _, p := range partitions {
		sum.Expired += p.removed.Expired
		sum.Overflowed += p.removed.Overflowed
		sum.Replaced += p.removed.Replaced
		sum.Dropped += p.removed.Dropped
	}
	if sum == (Removed{}) {
		return nil
	}
	return &sum
}

func (r *Removed) String() string {
	text := fmt.Sprintf("%d expired, %d overflowed, %d dropped without a dead letter (since the last restart or change of leader)", r.Expired, r.Overflowed, r.Dropped)
	if r.Replaced > 0 {
		return fmt.Sprintf("%d replaced, %s", r.Replaced, text)
	}
	return text
}

// ShownConfig is a config as people see it.
type ShownConfig struct {
	Name   string  `json:"name"`
	Value  *string `json:"value"`
	Source string  `json:"source"`
}

// ConfigList has configs of a queue.
type ConfigList []queuewire.Config

// Find returns a config, or nil.
func (l ConfigList) Find(name string) *queuewire.Config {
	if i := slices.IndexFunc(l, func(c queuewire.Config) bool { return c.Name == name }); i >= 0 {
		return &l[i]
	}
	return nil
}

// Value returns the value of a config, or "".
func (l ConfigList) Value(name string) string {
	if c := l.Find(name); c != nil && c.Value != nil {
		return *c.Value
	}
	return ""
}

// Number is the value of a config that is a number, or 0.
func (l ConfigList) Number(name string) int64 {
	n, _ := strconv.ParseInt(l.Value(name), 10, 64)
	return n
}

// OwnDeadTopic returns the topic that is there for the group's dead letters. It is empty if they go to
// another queue or through a router.
func (l ConfigList) OwnDeadTopic() string {
	if to := l.Value(setting.DeadLettersTo); to != "" && to != "topic" {
		return ""
	}
	return l.Value(setting.DeadLetters)
}

// DeadTopic returns the topic that has the group's dead letters. It is empty if they go through a router.
func (l ConfigList) DeadTopic() string {
	if l.Value(setting.DeadLettersTo) == setting.ToRouter {
		return ""
	}
	return l.Value(setting.DeadLetters)
}

// Router returns the name by which the group's dead letters are routed, or "".
func (l ConfigList) Router() string {
	if l.DeadTopic() != "" {
		return ""
	}
	return l.Value(setting.DeadLetters)
}

// DeadRouter returns the AMQP exchange or queue to which the dead letters are routed, or "".
func (s *QueueState) DeadRouter() string { return s.AllConfigs.Router() }
