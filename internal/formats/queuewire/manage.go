package queuewire

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// The arguments and results of the calls that manage queues.

// Queue is a topic and the share group that works on it.
type Queue struct {
	Topic string `json:"topic"`
	Group string `json:"group"`
}

func (q Queue) String() string {
	if q.Group == q.Topic {
		return fmt.Sprintf("queue %q", q.Topic)
	}
	return fmt.Sprintf("queue %q of group %q", q.Topic, q.Group)
}

// Args are how the command line names the queue.
func (q Queue) Args() string {
	if q.Group == q.Topic {
		return q.Topic
	}
	return q.Topic + " --group " + shellWord(q.Group)
}

// shellWord quotes a name that a user has chosen, because people paste the commands that messages suggest.
func shellWord(name string) string {
	escaped := strconv.Quote(name)
	switch escaped = escaped[1 : len(escaped)-1]; {
	case name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-:@/") == "":
		return name
	case escaped == name && !strings.Contains(name, "'"):
		return "'" + name + "'"
	}
	return "$'" + strings.ReplaceAll(escaped, "'", `\'`) + "'" // bash and zsh read Go's escapes in this form
}

// Spec is a queue to create, or what to change in one. A zero field keeps the existing value, or selects
// the default.
type Spec struct {
	Queue
	Mode   Mode `json:"mode,omitempty"`
	DryRun bool `json:"dry_run,omitempty"`

	Configs map[string]string `json:"configs,omitempty"`
	Unset   []string          `json:"unset,omitempty"` // configs that get their defaults again
	// RetryForMillis asks the broker to choose the delivery limit, so that a failing job's pauses last at least this
	// long. It is not stored. Only the broker knows the backoff that the queue will have.
	RetryForMillis int64 `json:"retry_for_ms,omitempty"`

	DeadLetters     string `json:"dead_letter_topic,omitempty"`
	SomeDeadLetters bool   `json:"some_dead_letters,omitempty"` // a queue without any gets the usual topic for them
	NoDeadLetters   bool   `json:"no_dead_letters,omitempty"`
	DeadLetterQueue string `json:"dead_letter_queue,omitempty"` // a queue that exists, where dead letters become jobs

	Push Push `json:"push,omitzero"`

	// These are for topics that are new.
	Partitions   int32             `json:"partitions,omitempty"`
	Replicas     int32             `json:"replicas,omitempty"`
	TopicConfigs map[string]string `json:"topic_configs,omitempty"`

	// From is where a new queue begins on a topic that has records. nil: as Configs say, or else with the oldest.
	From *Position `json:"from,omitempty"`
	// KeepDeleted refuses a queue that was deleted while its topic stayed, unless the spec says where it begins.
	KeepDeleted bool `json:"keep_deleted,omitempty"`
}

// Mode says what a Spec does if its queue exists, and if it does not.
type Mode string

// The modes.
const (
	CreateOrChange Mode = ""
	OnlyChange     Mode = "change" // a missing queue is an error
	OnlyCreate     Mode = "create" // a queue that exists stays as it is
	// ForWorker is for a worker that is about to join. A group that exists stays as it is, a new one begins
	// where its config says, and a deleted queue is refused.
	ForWorker Mode = "worker"
)

// A Position is a place in a log whose offset is not known yet.
type Position struct {
	Kind PositionKind `json:"kind"`
	N    int64        `json:"n,omitempty"` // an offset, a number of records, or milliseconds since 1970
}

// PositionKind says what a Position counts from.
type PositionKind int

// The kinds, with their numbers on the wire.
const (
	AtBeginning PositionKind = iota
	AtEnd
	AtOffset
	BeforeEnd
	AtTime
)

// Made reports what a Spec has done, or would do.
type Made struct {
	Existed   bool           `json:"existed"`
	DeadTopic string         `json:"dead_letter_topic,omitempty"`
	Created   []Topic        `json:"created_topics,omitempty"`
	Changes   []ConfigChange `json:"changes,omitempty"`
	Jobs      *int64         `json:"jobs,omitempty"`  // that a new queue has from the records of its topic
	Notes     []string       `json:"notes,omitempty"` // where it differs from what was asked for
	Effect

	PushSecret string `json:"push_secret,omitempty"` // that was just made; no later answer has it

	// WasDeleted says that the spec made a deleted queue again without saying where it begins, so its finished
	// jobs run again. Spec.KeepDeleted would have refused that.
	WasDeleted bool `json:"was_deleted,omitempty"`

	// Retries is set with OnlyCreate, whose caller cannot know which settings apply. Brokers before 0.7 leave it out.
	Retries *Retries `json:"retries,omitempty"`
	// Missing lists, as name=value, the requested configs that a queue kept by OnlyCreate lacks, or has with another
	// value. It leaves out the configs of retries, because the libraries add defaults for them to each request.
	Missing []string `json:"missing,omitempty"`
	// MissingRetryMillis is the requested retry period, if a queue kept by OnlyCreate gives up sooner.
	MissingRetryMillis int64 `json:"missing_retry_ms,omitempty"`
}

// MissingNote explains Missing and MissingRetryMillis. It returns "" if nothing is missing.
func (m *Made) MissingNote(q Queue) string {
	if len(m.Missing) == 0 && m.MissingRetryMillis == 0 {
		return ""
	}
	command := "fanfold queue create " + q.Topic
	if q.Group != q.Topic {
		command += " --group " + q.Group
	}
	if m.MissingRetryMillis > 0 {
		command += " --retry-for " + units.FormatMillis(m.MissingRetryMillis)
	}
	for _, config := range m.Missing {
		command += " -c " + config
	}
	return "the queue already existed, and its settings differ from the requested ones; to apply them, run: " + command
}

// Retries summarizes how a queue retries a failing job. Workers can observe that, so it needs no permission to read configs.
type Retries struct {
	// MaxDeliveries is the delivery limit, or −1 if there is none.
	MaxDeliveries int `json:"max_deliveries"`
	// PeriodMillis is the sum of the pauses between the attempts, without jitter. It is 0 if there is no limit.
	PeriodMillis int64 `json:"period_ms"`
}

// Topic describes a topic.
type Topic struct {
	Name       string   `json:"name"`
	ID         [16]byte `json:"id"`
	Partitions int32    `json:"partitions"`
	Replicas   int32    `json:"replicas"`
}

// ConfigChange is a config with its old and its new value.
type ConfigChange struct {
	Name   string `json:"name"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// Delete says how to delete a queue.
type Delete struct {
	Queue
	ID      uint64    `json:"id,omitempty,string"` // only this queue, and no later one of its name; 0: the present one
	Topics  TopicFate `json:"topics,omitempty"`
	IfEmpty bool      `json:"if_empty,omitempty"` // jobs that workers have do not count
	DryRun  bool      `json:"dry_run,omitempty"`
}

// TopicFate says what becomes of the topic and the dead-letter topic of a deleted queue.
type TopicFate string

// The fates.
const (
	KeepTopics   TopicFate = ""
	DeleteTopics TopicFate = "delete" // the deletion is refused if another queue needs one
	// DeleteUnread keeps them if another queue works on one. Queues that have this one as their dead-letter
	// queue do not keep it: their dead letters wait until a queue has its name again.
	DeleteUnread TopicFate = "unread"
)

// Deleted reports what a Delete has done, or would do.
type Deleted struct {
	ID     uint64   `json:"id,string"`
	Counts *Counts  `json:"counts,omitempty"`      // just before; nil: a partition did not answer
	Topics []Topic  `json:"topics,omitempty"`      // that went too; one that was missing has no partitions
	Kept   []string `json:"kept_topics,omitempty"` // the others
	// GetsDeadLetters says that other queues still send dead letters to the queue's topic, which was kept.
	GetsDeadLetters bool `json:"gets_dead_letters,omitempty"`
	// Needed says that other queues use a topic of Kept, and GroupStays that the group has other queues.
	Needed     bool `json:"needed,omitempty"`
	GroupStays bool `json:"group_stays,omitempty"`
}

// Cause tells apart refusals for which a program or a person has a remedy of its own.
type Cause string

// The causes.
const (
	WasDeleted     Cause = "deleted"          // see Spec.KeepDeleted
	NotShareGroup  Cause = "group_type"       // the group's name is taken by a group of another type
	BadDeadName    Cause = "dead_letter_name" // the dead-letter topic needs another name
	BadBackoff     Cause = "backoff"          // the first backoff is longer than the longest
	OnlyWorker     Cause = "only_worker"      // with ForWorker: the user may not configure the new group, and may still join it
	NotEmpty       Cause = "not_empty"        // see Delete.IfEmpty
	HasWorkers     Cause = "workers"          // members of the share group work on the queue
	OtherState     Cause = "job_state"        // the state of a job does not allow the change
	WithoutTopic   Cause = "without_topic"    // the queue's topic was deleted
	NoHolder       Cause = "no_holder"        // no queue notes which dead letters of a topic are finished
	Full           Cause = "full"             // a queue has no room for the jobs of a redrive
	SeveralHolders Cause = "several_holders"  // the call must say from which topic to take dead letters
	NoTopic        Cause = "no_topic"         // the topic does not exist
	Overran        Cause = "ran_too_long"     // the delivery exceeded the queue's maximum running time
	JobCancelled   Cause = "cancelled"        // the job was cancelled while the member held it
	NoRenewal      Cause = "no_renewal"       // the member still holds the job, but the group does not allow renewals
	ResultPending  Cause = "result_pending"   // the broker keeps an acknowledged job until its result is stored
	Unsupported    Cause = "unsupported"      // the broker is too old for the call; the client determines this
)

// ParsePosition reads a position as people write it.
func ParsePosition(s string, now time.Time) (Position, error) {
	switch s {
	case "beginning", "earliest", "start":
		return Position{Kind: AtBeginning}, nil
	case "end", "latest":
		return Position{Kind: AtEnd}, nil
	}
	if n, err := strconv.ParseInt(s, 10, 64); err == nil {
		if n < 0 {
			return Position{Kind: BeforeEnd, N: -n}, nil
		}
		return Position{Kind: AtOffset, N: n}, nil
	}
	t, err := units.ParseTime(s, now)
	if err != nil {
		return Position{}, fmt.Errorf("%q is not a position; write beginning, end, an offset, -N for the last N, or a time such as 2026-01-31T12:00:00Z or -1h", s)
	}
	return Position{Kind: AtTime, N: t.UnixMilli()}, nil
}
