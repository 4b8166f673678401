package backupwire

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

const (
	tagCall = 10010 // a Call in the request, and its Answer in the response
	tagHold = 10011 // the cluster's hold, in each response while there is one
	// TagBatches has the answer to Read. It is the last field of its response.
	TagBatches = 10012

	maxCallBytes = 4 << 10
	// MaxReadBytes limits the answer to Read, unless that is one batch.
	MaxReadBytes = 8 << 20
	// Lease is how long a node keeps a cut without a call about it.
	Lease = time.Minute
	// DefaultPause is how long writers wait for a cut at most. It leaves a write time for its sync within a quarter of a second.
	DefaultPause = 200 * time.Millisecond
	// LongestPause is the most that a call can ask for.
	LongestPause = 5 * time.Second
)

// Verb says what a Call asks for.
type Verb string

// The verbs. They need the right to alter the cluster. For those that a backup needs, the right to read it is enough.
const (
	Take     Verb = "take"     // any node has all nodes take a cut
	Parts    Verb = "parts"    // the node's partitions of a cut
	Read     Verb = "read"     // batches of one of them
	Download Verb = "download" // an object of its tiered storage
	Doubt    Verb = "doubt"    // batches were damaged, so the node checks its replica
	Renew    Verb = "renew"    // the lease
	End      Verb = "end"      // the node lets the cut go
	Done     Verb = "done"     // the cluster notes the time of a whole backup
	Hold     Verb = "hold"     // the cluster begins a hold
	Resume   Verb = "resume"   // the cluster ends its hold

	// With these a cluster goes on in a tiered store that lacks its mark, or the newest upload of a partition.
	MarkStore  Verb = "mark-store"  // the node writes a new mark, if its store is such a one
	FindMark   Verb = "find-mark"   // the node looks for the Mark
	AdoptStore Verb = "adopt-store" // the cluster knows its store by the Mark from now on
)

// IsForBackup reports whether a backup needs the verb.
func (v Verb) IsForBackup() bool {
	return slices.Contains([]Verb{Take, Parts, Read, Download, Doubt, Renew, End, Done}, v)
}

// Call is one request.
type Call struct {
	Verb Verb   `json:"verb"`
	Cut  uint64 `json:"cut,omitempty"`
	// Read returns batches of one segment, from the one that has From, and below End.
	Of       PartitionID `json:"of,omitzero"`
	From     int64       `json:"from,omitempty"`
	End      int64       `json:"end,omitempty"`
	MaxBytes int         `json:"max_bytes,omitempty"`

	// Download returns an object of the partition Of, whose manifest has this Home.
	Object manifest.Ref `json:"object,omitzero"`
	Home   string       `json:"home,omitempty"`

	Time     time.Time     `json:"time,omitzero"`       // for Done
	MaxPause time.Duration `json:"max_pause,omitempty"` // for Take; zero means DefaultPause
	Partial  bool          `json:"partial,omitempty"`   // for Take: partitions may be Leaderless
	Mark     string        `json:"mark,omitempty"`
}

// PartitionID names a partition.
type PartitionID struct {
	Topic     [16]byte `json:"topic"`
	Partition int32    `json:"partition"`
}

// Answer has a Failure, or the result of its Call.
type Answer struct {
	Failure *queuewire.Failure `json:"error,omitempty"`
	Cut     Cut                `json:"cut,omitzero"`
	Parts   []Part             `json:"parts,omitempty"`
	Ended   cluster.Hold       `json:"ended,omitempty"` // by Resume
	Mark    string             `json:"mark,omitempty"`  // that the node has written or found
	Batches []byte             `json:"-"`
}

// Cut is one moment of a cluster.
type Cut struct {
	ID       uint64        `json:"id"`
	Time     time.Time     `json:"time"`
	Held     time.Duration `json:"held"` // how long writers have waited at most
	Metadata []byte        `json:"metadata"`
	Nodes    []int32       `json:"nodes"` // those that keep Parts
	Empty    []PartitionID `json:"empty"` // they have no leader, and never had a record
	// Leaderless may have records, and are not in the cut.
	Leaderless []PartitionID `json:"leaderless,omitempty"`
	// Secure is whether the node that took the cut was secured with --secure. It is nil if the node does not report that.
	Secure *bool `json:"secure,omitempty"`
}

// Part is a partition at a cut.
type Part struct {
	PartitionID
	Term     uint64    `json:"term"`
	State    []byte    `json:"state"`
	Segments []Segment `json:"segments"`
}

// Segment is log.PinnedSegment. A backup stores it.
type Segment struct {
	BaseOffset     int64  `json:"base"`
	EndOffset      int64  `json:"end"`
	Bytes          int64  `json:"bytes"`
	Compacted      bool   `json:"compacted,omitempty"`
	Sum            uint32 `json:"sum,omitempty"`
	ModifiedMillis int64  `json:"modified_ms,omitempty"`
}

// ErrNotServed says that a broker has ignored a call.
var ErrNotServed = errors.New("the broker takes no backups: it is Apache Kafka, or older than Fanfold 0.4")

// Ask sends the call. A Failure is returned as the error.
func (c Call) Ask(ctx context.Context, to kmsg.Requestor) (*Answer, error) {
	req := queuewire.NewTimedRequest(int32(Lease.Milliseconds() / 3))
	text, _ := json.Marshal(c) // this type cannot fail
	req.UnknownTags.Set(tagCall, kbin.AppendCompactBytes(nil, text))
	resp, err := to.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	tags := &resp.(*kmsg.DescribeClusterResponse).UnknownTags
	if text = queuewire.TagValue(tags, tagCall); text == nil {
		return nil, ErrNotServed
	}
	a := &Answer{Batches: queuewire.TagValue(tags, TagBatches)}
	if err := json.Unmarshal(text, a); err != nil {
		return nil, err
	}
	if a.Failure != nil {
		return nil, a.Failure
	}
	return a, nil
}

// CallOf reads the call of a request. One that cannot be read has no verb.
func CallOf(request *kmsg.Tags) (c Call, found bool) {
	r := kbin.Reader{Src: queuewire.TagValue(request, tagCall)}
	if r.Src == nil {
		return Call{}, false
	}
	if text := r.CompactBytes(); len(text) > maxCallBytes || json.Unmarshal(text, &c) != nil {
		return Call{}, true
	}
	return c, true
}

// Set adds the answer to a response, without its batches.
func (a *Answer) Set(response *kmsg.Tags) {
	text, _ := json.Marshal(a) // this type cannot fail
	response.Set(tagCall, text)
}

// SetHold adds a cluster's hold to a response.
func SetHold(response *kmsg.Tags, h cluster.Hold) {
	if h != cluster.NoHold {
		response.Set(tagHold, []byte(h))
	}
}

// HoldOf reads what SetHold has set.
func HoldOf(response *kmsg.Tags) cluster.Hold {
	return cluster.Hold(queuewire.TagValue(response, tagHold))
}
