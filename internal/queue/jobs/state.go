package jobs

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// QueueState is how a queue is. What brokers did not tell is null: only Fanfold tells what
// records do. Its JSON is released. The interface that shows it fills Configs and Advice.
type QueueState struct {
	Topic       string             `json:"topic"`
	Group       string             `json:"group"`
	State       string             `json:"state"` // of the group
	Paused      bool               `json:"paused"`
	Mirror      bool               `json:"mirror,omitempty"`        // its topic is a mirror, so it delivers nothing
	NoTopic     bool               `json:"without_topic,omitempty"` // its topic was deleted
	Ready       *int64             `json:"ready"`
	Locked      *int64             `json:"locked"`
	Delayed     *int64             `json:"delayed"`
	Blocked     *int64             `json:"blocked"`           // behind a job with their key, or behind an open transaction
	Limited     *int64             `json:"limited,omitempty"` // the part of Ready that waits for a limit of rate or concurrency; left out if none
	Snoozed     *int64             `json:"snoozed,omitempty"` // of the delayed ones
	Unread      *int64             `json:"unread"`            // count as ready until the brokers have read them
	Dying       *int64             `json:"dying"`             // given up, and not among the dead letters yet
	DeadTopic   string             `json:"dead_letter_topic,omitempty"`
	Dead        *int64             `json:"dead_letters,omitempty"`  // of this queue in that topic
	Oldest      *int64             `json:"oldest_timestamp"`        // of what is not finished, in ms since 1970
	Priority    uint8              `json:"next_priority,omitempty"` // the highest among the ready jobs
	Removed     *Removed           `json:"removed,omitempty"`
	Members     []queuewire.Member `json:"members"`
	Workers     []queuewire.Worker `json:"workers"`                 // of all protocols
	NumWorkers  int                `json:"-"`                       // Workers has only the first of very many
	WorkerCount *int               `json:"worker_count"`            // the same, if it is known
	Unheard     []int32            `json:"unheard_nodes,omitempty"` // they may have more workers
	Partitions  []QueuePartition   `json:"partitions"`
	Configs     []ShownConfig      `json:"configs"`
	Advice      []string           `json:"advice"`
	Hidden      error              `json:"-"` // the right that is missing for Configs or Dead

	Push *queuewire.PushStatus `json:"push,omitempty"`
	// Stall is set while the queue has ready jobs and idle workers, but delivers far fewer jobs than its limits allow.
	Stall *queuewire.Stall `json:"stall,omitempty"`

	Findings      []Finding  `json:"-"` // what is in the way of its jobs
	AllConfigs    ConfigList `json:"-"` // those that were asked for
	ConfigsDenied error      `json:"-"` // why there are none
	Registered    bool       `json:"-"` // the brokers have told its workers
	OfDead        bool       `json:"-"` // it has the dead letters of another queue

	memoryWaits   int   // idle workers that wait for their node's memory budget
	deadMissing   bool  // the dead-letter topic does not exist
	deadUnread    int64 // records of the dead-letter topic that count in Dead, and may be of other queues
	inTransaction int64 // jobs of Blocked that are behind an open transaction
}

// Key returns the topic and the group.
func (s *QueueState) Key() Queue { return Queue{Topic: s.Topic, Group: s.Group} }

// QueuePartition is how a queue is in a partition.
type QueuePartition struct {
	Partition int32  `json:"partition"`
	Start     int64  `json:"start_offset"` // the first record that is not finished
	Ready     *int64 `json:"ready"`
	Locked    *int64 `json:"locked"`
	Delayed   *int64 `json:"delayed"`
	Blocked   *int64 `json:"blocked"`
	Limited   *int64 `json:"limited,omitempty"`
	Snoozed   *int64 `json:"snoozed,omitempty"` // of the delayed ones
	Unread    *int64 `json:"unread"`
	Dying     *int64 `json:"dying"`
	Oldest    *int64 `json:"oldest_timestamp"`
	Priority  uint8  `json:"next_priority,omitempty"`
	Spared    int64  `json:"spared_bytes,omitempty"` // of finished records that stay on disk because the one at Start is not finished
	Note      string `json:"note,omitempty"`
	Warning   string `json:"warning,omitempty"` // about dead letters that cannot be written, a delay that does not count, or a lock that ran out

	removed queuewire.Removed
}

// Untold reports whether the brokers do not tell what the records do. If the group has not begun
// with the partition, there is nothing to tell.
func (p QueuePartition) Untold() bool { return p.Ready == nil && p.Note == "" && p.Start >= 0 }

// StateOf returns what the brokers have told of a queue.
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
		case told.Failure != nil:
			s.Partitions[i].Note = ProtocolText(told.Failure, told.Failure.Text)
		}
	}
	s.Sum()
	if !s.Paused && (s.Ready == nil || *s.Ready > 0) { // these are newer than the coordinator's verdict
		s.Stall = d.Stall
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
	if v.Limited > 0 {
		p.Limited = &v.Limited
	}
	if !v.Oldest.IsZero() {
		ms := v.Oldest.UnixMilli()
		p.Oldest = &ms
	}
}

// Sum adds up what the partitions tell.
func (s *QueueState) Sum() {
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
		add(&s.Unread, p.Unread)
		add(&s.Dying, p.Dying)
		s.Priority = max(s.Priority, p.Priority)
		if p.Oldest != nil && (s.Oldest == nil || *p.Oldest < *s.Oldest) {
			s.Oldest = p.Oldest
		}
	}
}

// count is a number that the brokers have told, or 0.
func count(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

// Unfinished returns how many jobs a worker has or is still to get.
func (s *QueueState) Unfinished() int64 {
	return count(s.Ready) + count(s.Locked) + count(s.Delayed) + count(s.Blocked)
}

// Removed counts the jobs that rules of a queue have removed, since the leaders of its partitions began.
type Removed struct {
	Expired    int64 `json:"expired"`
	Overflowed int64 `json:"overflowed"` // they were the oldest of a full queue
	Dropped    int64 `json:"dropped"`    // they have no dead letter
}

// sumRemoved adds up what the partitions have removed. It is nil if that is nothing.
func sumRemoved(partitions []QueuePartition) *Removed {
	var sum Removed
	for _, p := range partitions {
		sum.Expired += p.removed.Expired
		sum.Overflowed += p.removed.Overflowed
		sum.Dropped += p.removed.Dropped
	}
	if sum == (Removed{}) {
		return nil
	}
	return &sum
}

func (r *Removed) String() string {
	return fmt.Sprintf("%d expired, %d overflowed, %d dropped without a dead letter (since the leaders began)", r.Expired, r.Overflowed, r.Dropped)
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

// DeadRouter returns the exchange or queue of AMQP to which the dead letters are routed, or "".
func (s *QueueState) DeadRouter() string { return s.AllConfigs.Router() }
