package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Queue is a topic and the share group that works on it.
type Queue = queuewire.Queue

// Cluster accesses a cluster with one user's permissions. Its errors have readable messages and wrap the underlying
// *kerr.Error. Its methods wait for leader elections, and are safe for concurrent use.
type Cluster interface {
	// Facts describes a queue, or only its topic if the group is empty. The error is GROUP_ID_NOT_FOUND if there is no
	// such queue.
	Facts(ctx context.Context, q Queue, want Want) (*Facts, error)
	// Runs returns the states of the unfinished records of a partition.
	Runs(ctx context.Context, q Queue, of queuewire.RunsOf) ([]queuewire.Run, error)
	// Read sends one fetch. With an [UndecodableError] it also returns the records before that batch.
	Read(ctx context.Context, f Fetch) (Fetched, error)
	// Change changes the state of records, and returns a result for each span. The spans are handled in
	// any order. Without spans it only checks the user's permissions.
	Change(ctx context.Context, q Queue, spans []Span, how How) (each []queuewire.SpanResult, _ error)
	// Publish appends records to their partitions, in their order, and sets their offsets. They have one timestamp. It returns an error or
	// nil for each. The error is POLICY_VIOLATION if a queue is full.
	Publish(ctx context.Context, to *Log, records []*kgo.Record) []error
	// Now returns the wall-clock time.
	Now() time.Time
}

// Want says which facts are needed.
type Want struct {
	// These are about the queue. See queuewire.Describe.
	queuewire.Details
	RoutedTo, PrivateCopies bool
	DeadCounts              *queuewire.Amount
	// Members requests Facts.Coordinated.
	Members bool

	// Log requests the topic's id and partition count.
	Log bool
	// Offsets is like Log, but also requests the start and end offset of each partition.
	Offsets bool
	// Committed makes Offsets end each partition at its first open transaction.
	Committed bool
	// Time makes Offsets set Extent.AtTime for this time, in milliseconds since 1970.
	Time *int64
	// Rights requests Facts.Unreadable and Facts.Unwritable.
	Rights bool
	// Mark requests Facts.TakesDeadLetters. The user must be allowed to describe the topic's configs.
	Mark bool
}

// Describe returns the part of the question that is about the queue.
func (w Want) Describe(q Queue) queuewire.Describe {
	return queuewire.Describe{Queue: q, Details: w.Details, RoutedTo: w.RoutedTo, PrivateCopies: w.PrivateCopies, DeadCounts: w.DeadCounts}
}

// Facts describes a queue. Only the fields that Want requested are set.
type Facts struct {
	queuewire.Described
	// Log is nil if the queue's topic was deleted.
	Log *Log
	// Coordinated is the group as its coordinator sees it. It is empty if the queue's topic was deleted.
	Coordinated queuewire.Group

	// NoDeadLetters is true if the queue is known to keep no dead letters. A node reports this even if the configs are
	// hidden.
	NoDeadLetters bool
	// RoutesHidden is true if RoutedTo omits queues that the user may not describe. Only a node reports this.
	RoutesHidden bool
	// Unreadable and Unwritable are true if the user is known to lack that permission on the topic. The check writes
	// no denial to the audit log.
	Unreadable, Unwritable bool
	// TakesDeadLetters is true if the topic is marked as a dead-letter topic.
	TakesDeadLetters bool
}

// Config returns the value of one of the queue's configs, or "".
func (f *Facts) Config(name string) string { return ConfigList(f.Configs).Value(name) }

// Log is a topic.
type Log struct {
	Topic string
	ID    [16]byte
	// Partitions is indexed by partition number.
	Partitions []Extent
	// Ancestry is not empty if the topic is a mirror or was one. Only a node sets it.
	Ancestry mirrorwire.Ancestry
}

// Extent is the offset range of a partition.
type Extent struct {
	Start, End int64
	// AtTime is the first offset at or after Want.Time, or End if there is none.
	AtTime int64
	// Err is set if the offsets are unknown.
	Err error
	// Leader is the broker to which a client sends its first fetch. A node does not set it.
	Leader int32
}

// IDText returns the topic's id as dead letters have it.
func (l *Log) IDText() string { return queuewire.TopicIDText(l.ID) }

// isNamedBy reports whether the topic id in a dead letter refers to this topic, or to one that it was mirrored
// from.
func (l *Log) isNamedBy(id string) bool {
	return id == l.IDText() || slices.ContainsFunc(l.Ancestry, func(a mirrorwire.Ancestor) bool { return id == queuewire.TopicIDText(a.Topic) })
}

// publishedTo returns the id of the topic to which a job was first published, as text.
func (l *Log) publishedTo(partition int32, offset int64) string {
	return queuewire.TopicIDText(l.Ancestry.PublishedTo(l.ID, partition, offset))
}

// Has reports whether the topic has a partition.
func (l *Log) Has(partition int32) bool { return partition >= 0 && int(partition) < len(l.Partitions) }

// Ends returns the end of each partition. One that does not answer has the end 0.
func (l *Log) Ends() Cursor {
	ends := make(Cursor, len(l.Partitions))
	for i, p := range l.Partitions {
		ends[i] = p.End
	}
	return ends
}

// LogOf looks up a topic, and checks that it has the partitions.
func LogOf(ctx context.Context, c Cluster, topic string, want Want, partitions ...int32) (*Log, error) {
	want.Log = true
	f, err := c.Facts(ctx, Queue{Topic: topic}, want)
	if err != nil {
		return nil, err
	}
	for _, p := range partitions {
		if !f.Log.Has(p) {
			return nil, queuewire.Fail(kerr.UnknownTopicOrPartition, "", "topic %q has %s, and no partition %d", topic, units.Plural(int64(len(f.Log.Partitions)), "partition"), p)
		}
	}
	return f.Log, nil
}

// factsWithTopic returns a queue's facts, or an error if its topic was deleted.
func factsWithTopic(ctx context.Context, c Cluster, q Queue, want Want) (*Facts, error) {
	f, err := c.Facts(ctx, q, want)
	if err == nil && f.NoTopic {
		return nil, queuewire.Fail(kerr.GroupIDNotFound, queuewire.WithoutTopic, "the topic of %s was deleted; create the queue again", q)
	}
	return f, err
}

// ViewOf decodes a queue's job states in one partition. It returns nil if the partition has a Failure, if the
// group has not started reading it, or if the brokers do not report job states.
func ViewOf(p *queuewire.Partition) (*queuewire.View, error) {
	if p.Failure != nil || p.View == nil {
		return nil, nil //nolint:nilerr // the caller sees the Failure
	}
	v, err := queuewire.Decode(p.View)
	for i := range min(len(v.Runs), len(p.Workers)) {
		v.Runs[i].Worker = p.Workers[i]
	}
	return &v, err
}

// RunsIn returns the runs in the answer to a queuewire.Describe that asks for those of a partition.
func RunsIn(d *queuewire.Described, of queuewire.RunsOf) ([]queuewire.Run, error) {
	partition := of.Partition
	if len(d.Partitions) != 1 {
		return nil, fmt.Errorf("%s has not started reading partition %d", d.Queue, partition)
	}
	if f := d.Partitions[0].Failure; f != nil {
		return nil, Explained(fmt.Sprintf("%s, partition %d: %s", d.Queue, partition, ProtocolText(f, f.Text)), f)
	}
	v, err := ViewOf(&d.Partitions[0])
	if v == nil || err != nil {
		return nil, err
	}
	if v.RetryingUnknown && of.Listing == queuewire.OnlyFailed {
		return nil, errRetryingUnknown
	}
	return v.Runs, nil
}

// runsPerRequest is how many runs are asked for at a time.
const runsPerRequest = 1000

// EachRun calls do for each unfinished run of a partition, starting at offset from, until do returns false.
func EachRun(ctx context.Context, c Cluster, q Queue, partition int32, from int64, do func(queuewire.Run) (keepGoing bool)) error {
	return eachListed(ctx, c, q, queuewire.RunsOf{Partition: partition, From: from}, do)
}

// eachListed is EachRun with a choice of the listing.
func eachListed(ctx context.Context, c Cluster, q Queue, of queuewire.RunsOf, do func(queuewire.Run) (keepGoing bool)) error {
	of.Most = runsPerRequest
	for {
		runs, err := c.Runs(ctx, q, of)
		for _, run := range runs {
			if !do(run) {
				return nil
			}
			of.From = run.Last + 1
		}
		if len(runs) < runsPerRequest {
			return err
		}
	}
}

// Span is a range of consecutive offsets in a partition, including Last.
type Span struct {
	Partition   int32
	First, Last int64
}

// withOffset adds an offset to the last span, or else adds a span.
func withOffset(spans []Span, partition int32, offset int64) []Span {
	if last := len(spans) - 1; last >= 0 && spans[last].Partition == partition && spans[last].Last == offset-1 {
		spans[last].Last++
		return spans
	}
	return append(spans, Span{partition, offset, offset})
}

// How is a change of records, such as queuewire.GiveUp or queuewire.BringBack.
type How func(partition *kmsg.Tags, last int64)

// Of returns the change to the spans in the form used by the Kafka request and the audit log.
func (how How) Of(topic string, spans []Span) kmsg.AlterShareGroupOffsetsRequestTopic {
	t := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: topic, Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, len(spans))}
	for i, s := range spans {
		p := &t.Partitions[i]
		p.Partition, p.StartOffset = s.Partition, s.First
		how(&p.UnknownTags, s.Last)
	}
	return t
}

// changeEach is Cluster.Change, with errors that name their partition. It does nothing without spans.
func changeEach(ctx context.Context, c Cluster, q Queue, spans []Span, how How) (each []error, err error) {
	if len(spans) == 0 {
		return nil, nil
	}
	results, err := c.Change(ctx, q, spans, how)
	return spanErrors(q, spans, results), err
}

// spanErrors returns an error or nil for each result. The errors name their partition.
func spanErrors(q Queue, spans []Span, results []queuewire.SpanResult) []error {
	each := make([]error, len(results))
	for i, r := range results {
		if r.Err != nil {
			each[i] = fmt.Errorf("%s, partition %d: %w", q, spans[i].Partition, r.Err)
		}
	}
	return each
}

// ChangeSpans is Cluster.Change for a caller that need not know which spans have failed.
func ChangeSpans(ctx context.Context, c Cluster, q Queue, spans []Span, how How) error {
	each, err := changeEach(ctx, c, q, spans, how)
	if err != nil {
		return err
	}
	return errors.Join(each...)
}
