package admin

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// Cluster returns the cluster as package jobs needs it, for the work that runs in a client. It uses Kafka's protocol, with
// Fanfold's calls and tagged fields where the broker has them, so it serves Fanfold brokers as well as Apache Kafka.
func (c *Client) Cluster() jobs.Cluster { return remoteCluster{c} }

type remoteCluster struct{ c *Client }

// withCause lets errors.Is see the code of an error of this package.
func withCause(err error) error {
	if code := CodeOf(err); code != nil {
		return &causedError{err, code}
	}
	return err
}

// causedError is an explained error that keeps its cause.
type causedError struct{ explained, cause error }

func (e *causedError) Error() string   { return e.explained.Error() }
func (e *causedError) Unwrap() []error { return []error{e.explained, e.cause} }

func (k remoteCluster) Facts(ctx context.Context, q Queue, want jobs.Want) (_ *jobs.Facts, err error) {
	f := &jobs.Facts{}
	if q.Group != "" {
		f.Described, err = k.describe(ctx, want.Describe(q))
	}
	if err == nil && want.Members && !f.NoTopic {
		f.Coordinated, err = membersOf(ctx, k.c, q.Group)
	}
	if err == nil && want.Mark {
		f.TakesDeadLetters, err = k.takesDeadLetters(ctx, q.Topic)
	}
	if err == nil && !f.NoTopic && (want.Log || want.Offsets) {
		f.Log, err = k.log(ctx, q.Topic, want)
	}
	if err != nil {
		return nil, withCause(err)
	}
	if want.Rights {
		f.Unreadable = topicsWithout(ctx, k.c, kmsg.ACLOperationRead, q.Topic)[q.Topic]
		f.Unwritable = topicsWithout(ctx, k.c, kmsg.ACLOperationWrite, q.Topic)[q.Topic]
	}
	return f, nil
}

// describe asks with one call, or else with the requests for share groups.
func (k remoteCluster) describe(ctx context.Context, d queuewire.Describe) (told queuewire.Described, _ error) {
	switch a, err := k.c.call(ctx, d.Queue, queuewire.Call{Describe: &d}); {
	case err != nil:
		return told, err
	case a != nil:
		return a.Described, nil
	}
	return queueOfGroup(ctx, k.c, d)
}

// membersOf returns the state and the members of a group.
func membersOf(ctx context.Context, c *Client, group string) (queuewire.Group, error) {
	groups, failed := findGroups(ctx, c, []string{group})
	if g := groups[group]; g != nil {
		return queuewire.Group{State: g.State, Members: g.Members}, nil
	}
	return queuewire.Group{}, failed[group]
}

func (k remoteCluster) takesDeadLetters(ctx context.Context, topic string) (bool, error) {
	described, err := k.c.Admin.DescribeTopicConfigs(ctx, topic)
	if err == nil && len(described) == 1 {
		err = described[0].Err
	}
	if err != nil || len(described) != 1 {
		return false, cmp.Or(Denied(err, "describe-configs topic "+topic), k.c.Explain(ctx, "describe the configs of topic "+topic, err))
	}
	return slices.ContainsFunc(described[0].Configs, func(c kadm.Config) bool {
		return c.Key == setting.TakesDeadLetters && strings.EqualFold(c.MaybeValue(), "true")
	}), nil
}

func logOf(t kadm.TopicDetail) *jobs.Log {
	log := &jobs.Log{Topic: t.Topic, ID: t.ID, Partitions: make([]jobs.Extent, len(t.Partitions))}
	for i := range log.Partitions {
		log.Partitions[i].Leader = t.Partitions[int32(i)].Leader
	}
	return log
}

func (k remoteCluster) log(ctx context.Context, topic string, want jobs.Want) (*jobs.Log, error) {
	t, err := LookUpTopic(ctx, k.c, topic)
	if err != nil || !want.Offsets {
		return logOf(t), err
	}
	listEnds := k.c.Admin.ListEndOffsets
	if want.Committed {
		listEnds = k.c.Admin.ListCommittedOffsets
	}
	starts, startsErr := k.c.Admin.ListStartOffsets(ctx, topic)
	ends, endsErr := listEnds(ctx, topic)
	if err := cmp.Or(startsErr, endsErr); err != nil && (len(starts) == 0 || len(ends) == 0) {
		return nil, k.c.Explain(ctx, "list offsets of "+topic, err)
	}
	at := Position{Kind: AtEnd}
	if want.Time != nil {
		at = Position{Kind: AtTime, N: *want.Time}
	}
	atTime, err := Resolve(ctx, k.c, []string{topic}, at, starts, ends)
	if err != nil {
		return nil, err
	}
	log := logOf(t)
	for i := range log.Partitions {
		p, name := &log.Partitions[i], TopicPartition{topic, int32(i)}
		start, startErr := lookupOffset(starts, name)
		end, endErr := lookupOffset(ends, name)
		first, firstErr := atTime(name)
		if p.Err = cmp.Or(startErr, endErr, firstErr); p.Err == nil {
			p.Start, p.End, p.AtTime = start, end, first
		}
	}
	return log, nil
}

func (k remoteCluster) Runs(ctx context.Context, q Queue, of queuewire.RunsOf) ([]queuewire.Run, error) {
	d, err := k.describe(ctx, queuewire.Describe{Queue: q, Details: queuewire.Details{Counts: true}, Runs: &of})
	if err != nil {
		return nil, withCause(err)
	}
	return jobs.RunsIn(&d, of)
}

func (k remoteCluster) Read(ctx context.Context, f jobs.Fetch) (jobs.Fetched, error) {
	fetched, err := k.c.fetch(ctx, f)
	if err != nil {
		return fetched, &causedError{cmp.Or(Denied(err, "read topic "+f.Log.Topic), k.c.Explain(ctx, f.String(), err)), err}
	}
	return fetched, nil
}

// Change refuses Apache Kafka, which would ignore the tagged fields and move the start of the group.
func (k remoteCluster) Change(ctx context.Context, q Queue, spans []jobs.Span, how jobs.How) ([]queuewire.SpanResult, error) {
	if len(spans) == 0 {
		return nil, withCause(k.mayChange(ctx, q))
	}
	partitions, err := FindQueue(ctx, k.c, q)
	if err != nil {
		return nil, withCause(err)
	}
	if slices.ContainsFunc(partitions, QueuePartition.Untold) {
		return nil, errors.New("these brokers cannot change the records of a share group (Fanfold 0.5 or later is required)")
	}
	if !slices.ContainsFunc(partitions, func(p QueuePartition) bool { return p.Ready != nil }) {
		return nil, fmt.Errorf("%s: %s", q, cmp.Or(partitions[0].Note, "the group has not begun to read it"))
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = q.Group, append(req.Topics, how.Of(q.Topic, spans))
	resp, err := req.RequestWith(ctx, k.c.groups)
	if err != nil {
		return nil, withCause(k.c.Explain(ctx, "change "+q.String(), err))
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return nil, withCause(GroupError(q.Group, err, orEmpty(resp.ErrorMessage)))
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(spans) {
		return nil, errors.New("some partitions are missing from the broker's response")
	}
	each := make([]queuewire.SpanResult, len(spans))
	for i, p := range resp.Topics[0].Partitions {
		each[i].Discarded = queuewire.Discarded(&p.UnknownTags)
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			each[i].Err = jobs.Explained(ProtocolText(err, orEmpty(p.ErrorMessage)), queuewire.PartitionFailure(p.ErrorCode, p.ErrorMessage, &p.UnknownTags))
		}
	}
	return each, nil
}

// mayChange returns an error if the user may not change the records of a queue.
func (k remoteCluster) mayChange(ctx context.Context, q Queue) error {
	found, err := lookAtGroups(ctx, k.c, false, q.Group) // its answer has the rights to the group
	if len(found[q].Partitions) == 0 {
		return err
	}
	if access := found[q].access; !access.Lacks(kmsg.ACLOperationRead) && !access.Lacks(kmsg.ACLOperationDelete) {
		return nil
	}
	// A setting of the cluster says whether it needs the right to delete. A request without topics changes nothing.
	resp, err := (&kmsg.AlterShareGroupOffsetsRequest{GroupID: q.Group}).RequestWith(ctx, k.c.groups)
	if err == nil && resp.ErrorCode == kerr.GroupAuthorizationFailed.Code {
		return GroupError(q.Group, kerr.GroupAuthorizationFailed, orEmpty(resp.ErrorMessage))
	}
	return k.c.Explain(ctx, "look at share groups", err)
}

// Publish uses a producer whose batches take each of the records. They are no larger than that, because the topic may take no more.
func (k remoteCluster) Publish(ctx context.Context, to *jobs.Log, records []*kgo.Record) []error {
	const usual, overhead = 1_000_012, 256 // of franz-go's batches; for the heads of a batch and a record
	needed := usual
	for _, r := range records {
		size := overhead + len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			size += len(h.Key) + len(h.Value) + 2*binary.MaxVarintLen32
		}
		needed = max(needed, size)
	}
	producer, err := kgo.NewClient(append(slices.Clone(k.c.Opts()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(int32(needed)))...)
	if err != nil {
		return slices.Repeat([]error{err}, len(records))
	}
	defer producer.Close()
	each := make([]error, len(records))
	for _, p := range producer.ProduceSync(ctx, records...) { // in the order of the answers
		if p.Err != nil {
			each[slices.Index(records, p.Record)] = withCause(cmp.Or(Denied(p.Err, "write topic "+to.Topic), k.c.Explain(ctx, "publish jobs anew", p.Err)))
		}
	}
	return each
}

// LookUpTopic looks up a topic.
func LookUpTopic(ctx context.Context, c *Client, name string) (kadm.TopicDetail, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, name)
	if err != nil {
		return kadm.TopicDetail{}, cmp.Or(Denied(err, "describe topic "+name), c.Explain(ctx, "look for topic "+name, err))
	}
	t, ok := details[name]
	if !ok || t.Err != nil {
		return t, TopicError(name, cmp.Or(t.Err, ErrNoSuchTopic), "")
	}
	return t, nil
}

func (k remoteCluster) Now() time.Time { return k.c.Now() }
