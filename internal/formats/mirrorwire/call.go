package mirrorwire

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol"
)

// tagCall is the tagged field that carries a Call in a DescribeCluster request, and the Answer in the response.
const tagCall = 10030

const (
	// MaxCallBytes is the largest size of a Call.
	MaxCallBytes = 768 << 10
	// MaxTopics is how many topics a Call may change, and how many a page has.
	MaxTopics = 200
	// AnswerWithin is how long a node works on a Call.
	AnswerWithin = 8 * time.Second
)

// Call asks a node about mirrors. One of its fields is set.
type Call struct {
	List   *List     `json:"list,omitempty"`
	Queues []QueueOp `json:"queues,omitempty"`
	Follow []Follow  `json:"follow,omitempty"`
	Report []Report  `json:"report,omitempty"`
	// Promote is atomic: either all of the topics are promoted, or none.
	Promote []Promote `json:"promote,omitempty"`
	// DryRun validates Follow or Promote without changing anything.
	DryRun bool `json:"dry_run,omitempty"`

	// StoreExport, ReadExport and Remove require a cluster that reports Answer.KeepsExports.
	StoreExport *ExportPart `json:"store_export,omitempty"`
	ReadExport  *ExportPart `json:"read_export,omitempty"`
	// Remove deletes the copy of a temporary queue.
	Remove *ID `json:"remove,omitempty"`

	// ReadApplied and StoreApplied require a cluster that reports Answer.KeepsApplied.
	ReadApplied  bool      `json:"read_applied,omitempty"`
	StoreApplied []Applied `json:"store_applied,omitempty"`
	// MarkDeleted is rejected by brokers older than 0.7.
	MarkDeleted *DeletedQueue `json:"mark_deleted,omitempty"`
}

// List asks for a page of the mirrors that the user may describe, by name.
type List struct {
	After string `json:"after,omitempty"`
	// Topic restricts the list to one topic, unless it is empty.
	Topic string `json:"topic,omitempty"`
}

// Follow makes a topic a mirror, or updates a mirror to its source's current partitions and configs. An ordinary topic
// can become a mirror only if it never had a record.
type Follow struct {
	Topic  string `json:"topic"`
	Source Source `json:"source"`
	// Starts holds the first offset of each partition at the source.
	Starts  []int64           `json:"starts"`
	Configs map[string]string `json:"configs,omitempty"`
	// Unset lists the configs that have their default value at the source.
	Unset    []string `json:"unset,omitempty"`
	Replicas int16    `json:"replicas,omitempty"`
	// SourceAncestry counts only for a new mirror, and needs Answer.KeepsAncestry.
	SourceAncestry Ancestry `json:"source_ancestry,omitempty"`
	// Temporary sets State.Temporary unless it is nil, and needs Answer.KeepsExports.
	Temporary *bool `json:"temporary,omitempty"`
}

// Report updates the stored progress of a mirror.
type Report struct {
	ID       ID        `json:"id"`
	Progress *Progress `json:"progress,omitempty"`
	// SourceSeen is true if the end offsets in Progress were just read from the source.
	SourceSeen bool `json:"source_seen,omitempty"`
	// CompleteAgo is how long ago the source last held only records that are now in the copy. It is a duration instead
	// of a timestamp, because the clocks of the two machines may differ.
	CompleteAgo *time.Duration `json:"complete_ago,omitempty"`
	// Losses lists offsets that the source deleted before they were copied. Reporting a loss twice is harmless.
	Losses           []Loss `json:"losses,omitempty"`
	MissedTombstones bool   `json:"missed_tombstones,omitempty"`
}

// Promote makes a mirror an ordinary topic.
type Promote struct {
	ID   ID      `json:"id"`
	Ends []int64 `json:"ends"`
	// Complete says that the copy has all that the source has now.
	Complete bool `json:"complete,omitempty"`
	// Ticks maps a schedule's name to the time up to which the source has published or skipped its ticks. It requires
	// AppliedLevel.
	Ticks map[string]int64 `json:"ticks,omitempty"`
}

const (
	// MaxTicks limits the size of Promote.Ticks.
	MaxTicks = 100
	// GapOffsets is the size of the gap that a forced promotion leaves.
	GapOffsets = 1_000_000_000
)

// DeletedQueue is a queue that the source has deleted while keeping its topic.
type DeletedQueue struct {
	// Topic is the id of the mirror.
	Topic ID     `json:"topic"`
	Group string `json:"group"`
}

// Answer has a Failure, or the result of its Call.
type Answer struct {
	Failure *queuewire.Failure `json:"error,omitempty"`
	// Queues has a result for each of Call.Queues.
	Queues []QueueResult `json:"queues,omitempty"`
	// Mirrors has a page, or an element for each topic of the call.
	Mirrors   []Mirror `json:"mirrors,omitempty"`
	More      bool     `json:"more,omitempty"`
	NowMillis int64    `json:"now_ms,omitempty"`
	// KeepsExports says that the cluster has reached ExportLevel.
	KeepsExports bool        `json:"keeps_exports,omitempty"`
	Export       *ExportPart `json:"export,omitempty"`
	// KeepsAncestry says that the cluster has reached AncestryLevel.
	KeepsAncestry bool `json:"keeps_ancestry,omitempty"`
	// ReplacesJobs says that the cluster accepts queues that replace waiting jobs.
	ReplacesJobs bool `json:"replaces_jobs,omitempty"`
	// KeepsApplied says that the cluster has reached AppliedLevel.
	KeepsApplied bool      `json:"keeps_applied,omitempty"`
	Applied      []Applied `json:"applied,omitempty"`

	// Broker is filled in by Ask, from the response's own tagged field.
	Broker queuewire.BrokerVersion `json:"-"`
}

// Mirror is a topic with its state, or why a call has failed for it.
type Mirror struct {
	Topic      string             `json:"topic"`
	ID         ID                 `json:"id"`
	Partitions int                `json:"partitions"`
	Failure    *queuewire.Failure `json:"error,omitempty"`
	State
}

// ErrNotServed says that a broker has ignored a call.
var ErrNotServed = errors.New("the broker has no mirrors: it is Apache Kafka, or older than Fanfold 0.5")

// Ask sends the call. A Failure of the whole call is returned as the error.
func (c Call) Ask(ctx context.Context, to kmsg.Requestor) (*Answer, error) {
	req := queuewire.NewTimedRequest(int32(AnswerWithin.Milliseconds()))
	text, _ := json.Marshal(c) // marshalling this type cannot fail
	req.UnknownTags.Set(tagCall, kbin.AppendCompactBytes(nil, text))
	resp, err := to.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	tags := &resp.(*kmsg.DescribeClusterResponse).UnknownTags
	if text = queuewire.TagValue(tags, tagCall); text == nil {
		return nil, ErrNotServed
	}
	a := Answer{Broker: queuewire.BrokerVersionOf(tags)}
	if err := json.Unmarshal(text, &a); err != nil {
		return nil, fmt.Errorf("read the response about mirrors: %w", err)
	}
	if a.Failure != nil {
		return nil, a.Failure
	}
	return &a, nil
}

// CallOf decodes a request's Call, or returns nil, nil if there is none. It rejects unknown fields, because they may be
// preconditions that must not be ignored.
func CallOf(request *kmsg.Tags) (*Call, error) {
	r := kbin.Reader{Src: queuewire.TagValue(request, tagCall)}
	if r.Src == nil {
		return nil, nil
	}
	text := r.CompactBytes()
	if len(text) > MaxCallBytes {
		return nil, protocol.Errorf(kerr.InvalidRequest, "a call about mirrors may have %d bytes, and this one has %d", MaxCallBytes, len(text))
	}
	var c Call
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return nil, protocol.Errorf(kerr.InvalidRequest, "the call about mirrors cannot be read: %.200s; is the client newer than the broker?", err.Error())
	}
	if n := len(c.Follow) + len(c.Report) + len(c.Promote); n > MaxTopics {
		return nil, protocol.Errorf(kerr.InvalidRequest, "a call about mirrors may name %d topics, and this one names %d", MaxTopics, n)
	}
	return &c, nil
}

// Set adds the answer to a response.
func (a *Answer) Set(response *kmsg.Tags) {
	text, _ := json.Marshal(a) // marshalling this type cannot fail
	response.Set(tagCall, text)
}

// FailureOf returns an error of a broker in the form that a client gets. It is nil if err is.
func FailureOf(err error) *queuewire.Failure {
	if err == nil {
		return nil
	}
	code, text := protocol.ErrorOf(err)
	return &queuewire.Failure{Code: code, Text: text}
}

// SetCopy marks a Produce, DeleteRecords, OffsetCommit or AlterShareGroupOffsets request as sent by a mirror. Brokers
// reject a marked request for topics that are not mirrors, except that an OffsetCommit is still accepted after the
// promotion.
func SetCopy(request *kmsg.Tags) { request.Set(protocol.TagMirror, []byte{0}) }

// IsCopy reads what SetCopy has set.
func IsCopy(request *kmsg.Tags) bool { return queuewire.TagValue(request, protocol.TagMirror) != nil }

// SetFill is like SetCopy, but marks an OffsetCommit that is accepted even if the group has moved to the target. The
// commit applies to partitions in which the group has no offset. If the group has read some topics at the target, it
// also applies to the topics that the group has not read there.
func SetFill(request *kmsg.Tags) { request.Set(protocol.TagMirror, []byte{1}) }

// IsFill reads what SetFill has set.
func IsFill(request *kmsg.Tags) bool {
	return bytes.Equal(queuewire.TagValue(request, protocol.TagMirror), []byte{1})
}

// ErrMoved refuses the copied offsets of a group that has joined or committed here.
var ErrMoved = kerr.NonEmptyGroup
