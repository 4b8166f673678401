package mirrorwire

import (
	"encoding/json"
	"fmt"
	"time"
)

// StatePrefix begins the key of the definition that has a topic's State. The topic's name follows.
const StatePrefix = "mirror/state/"

// State is what a cluster knows of a topic that is a mirror, or was one. Times are milliseconds since 1970, by the
// cluster's own clocks.
type State struct {
	Source        Source `json:"source"`
	CreatedMillis int64  `json:"created_ms"`
	// SourceAncestry is set if the source is itself a promoted mirror, as when a failover is reversed.
	SourceAncestry Ancestry `json:"source_ancestry,omitempty"`
	// Temporary says that the source is an auto-delete or expiring queue, so that the copy is removed with it.
	Temporary bool `json:"temporary,omitempty"`
	// Configs holds the configs last copied from the source. A config is overwritten at the target only when it
	// changes at the source.
	Configs map[string]string `json:"configs,omitempty"`
	// Starts has an offset for each partition. Records below it were gone before the mirror began, or count in Lost. −1
	// says that the partition had no leader then.
	Starts []int64 `json:"starts,omitempty"`
	// Lost counts the offsets that the source deleted before they were copied. Losses has the newest ranges.
	Lost   int64  `json:"lost,omitempty"`
	Losses []Loss `json:"losses,omitempty"`
	// MissedTombstones says that the source's compaction may have removed tombstones before they were copied.
	MissedTombstones bool `json:"missed_tombstones,omitempty"`

	Progress       Progress `json:"progress"`
	ReportedMillis int64    `json:"reported_ms,omitempty"`
	// SeenMillis is the time of the last report for which the source returned its end offsets.
	SeenMillis int64 `json:"seen_ms,omitempty"`
	// CompleteMillis is the latest time up to which all of the source's records are in the copy. It is 0 if the copy
	// has never caught up.
	CompleteMillis int64 `json:"complete_ms,omitempty"`

	PromotedMillis int64 `json:"promoted_ms,omitempty"`
	// PromotedAt holds the end offset of each partition at the promotion.
	PromotedAt []int64 `json:"promoted_at,omitempty"`
	// Ticks is a copy of Promote.Ticks.
	Ticks map[string]int64 `json:"ticks,omitempty"`
}

// Source names the topic of which a mirror is a copy.
type Source struct {
	Cluster string `json:"cluster"`
	// Topic is the topic id, or zero if the source does not support topic ids.
	Topic   ID       `json:"topic"`
	Brokers []string `json:"brokers"`
}

// Is reports whether two sources are the same topic. It compares topic ids where available, because restoring a backup
// changes the cluster id.
func (s Source) Is(other Source) bool {
	if s.Topic == (ID{}) || other.Topic == (ID{}) {
		return s.Cluster == other.Cluster
	}
	return s.Topic == other.Topic
}

// ID is the id of a topic.
type ID = [16]byte

// Loss is a range of offsets that the source deleted before they were copied. It ends before To.
type Loss struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"`
	To        int64 `json:"to"`
}

func (l Loss) String() string {
	return fmt.Sprintf("the source deleted offsets %d to %d of partition %d before they were copied", l.From, l.To-1, l.Partition)
}

// Progress is what `fanfold mirror run` has last seen. It is stored, so that it is known when the source is lost.
type Progress struct {
	// Ends holds the source's high watermarks.
	Ends []int64 `json:"ends,omitempty"`
	// Lag is the number of offsets below Ends that have not been copied.
	Lag      int64    `json:"lag,omitempty"`
	Problems []string `json:"problems,omitempty"`
	// Held describes an open transaction at the source that blocks the copy, if there is one.
	Held   string  `json:"held,omitempty"`
	Groups []Group `json:"groups,omitempty"`
	Queues []Queue `json:"queues,omitempty"`
	// QueuesKnown is true once the source has listed its queues.
	QueuesKnown bool `json:"queues_known,omitempty"`
	// Left lists the chosen topics that cannot be mirrored. They have no State, so one of the mirrored topics reports
	// them.
	Left []Left `json:"left,omitempty"`
	// Stopped says that the command has ended after this report.
	Stopped bool `json:"stopped,omitempty"`
}

// Group is a consumer group of the source that has offsets in a topic.
type Group struct {
	Name  string     `json:"name"`
	State GroupState `json:"state"`
	// Why explains the state, or adds a warning.
	Why string `json:"why,omitempty"`
}

// GroupState says whether a group's consumers can move.
type GroupState string

// The states. They are stored.
const (
	// Failing means that the group's offsets cannot be read or written.
	Failing GroupState = "failing"
	// Behind means that the group has read records that are not copied yet.
	Behind GroupState = "behind"
	// Active means that the group has members at the source, or still commits there.
	Active GroupState = "active"
	// Ready means that the group is idle at the source, and has the same offsets at the target.
	Ready GroupState = "ready"
	// Writes is like Ready, but the group writes to Kafka Streams topics that are still mirrors.
	Writes GroupState = "writes"
	// Moved means that the group has joined or committed at the target, so its offsets are no longer copied.
	Moved GroupState = "moved"
	// Both means that the group has moved, but still has members at the source.
	Both GroupState = "both"
)

// Queue is a share group of the source that works on a topic.
type Queue struct {
	Group string `json:"group"`
	// Starts has an offset for each partition, below which the copy may delete or compact the queue's jobs. The queue resumes
	// there if it has no copied state. −1 stands for the oldest record.
	Starts []int64 `json:"starts"`
	// Unfinished counts the open jobs at the source. It is −1 if the number is unknown.
	Unfinished int64 `json:"unfinished"`
	// Configs holds the queue's explicitly set configs. It is nil if they are unknown.
	Configs map[string]string `json:"configs"`
}

// Left is a topic that cannot be mirrored.
type Left struct {
	Topic string `json:"topic"`
	Why   string `json:"why"`
}

// ParseState reads the value of a definition.
func ParseState(value string) (State, error) {
	var s State
	if err := json.Unmarshal([]byte(value), &s); err != nil {
		return State{}, fmt.Errorf("read the state of a mirror: %w", err)
	}
	return s, nil
}

// Value returns the state as the value of a definition.
func (s *State) Value() string {
	text, _ := json.Marshal(s) // marshalling this type cannot fail
	return string(text)
}

// Promoted reports whether the topic is no longer a mirror.
func (s *State) Promoted() bool { return s.PromotedMillis != 0 }

// Behind returns an upper bound on the age of the oldest record that has not been copied.
func (s *State) Behind(nowMillis int64) time.Duration {
	return age(max(s.CompleteMillis, s.CreatedMillis), nowMillis)
}

// ReportInterval is the longest time between two reports of a running mirror.
const ReportInterval = 10 * time.Second

// Silence returns the time since the last report. running is false once three report intervals have passed.
func (s *State) Silence(nowMillis int64) (_ time.Duration, running bool) {
	silence := age(max(s.ReportedMillis, s.CreatedMillis), nowMillis)
	return silence, silence < 3*ReportInterval && !s.Progress.Stopped
}

// age returns the absolute time between millis and now, so that an old timestamp does not look recent after the clock
// is set back.
func age(millis, nowMillis int64) time.Duration {
	return (time.Duration(nowMillis-millis) * time.Millisecond).Abs()
}
