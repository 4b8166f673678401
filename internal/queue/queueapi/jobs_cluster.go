package queueapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// DecodedBytes limits how much of one fetch a management call decompresses. The call fetches the rest again if necessary.
const DecodedBytes = 4 << 20

// Cluster returns a view of the cluster with the caller's permissions, valid until ctx ends. It does not wait for
// a turn, so the calling code must limit how many views are in use. Most calls use withNode, which does that.
func (s *Service) Cluster(ctx context.Context, c Caller) jobs.Node {
	return &callerView{s: s, c: c, decoder: s.Memory.NewDecoder(ctx, DecodedBytes)}
}

// callerView implements jobs.Node with the metadata and calls between nodes. It reads records with Kafka's Fetch
// on behalf of the caller, so that permissions, quotas and tiered storage apply.
type callerView struct {
	s       *Service
	c       Caller
	decoder *Decoder
	// onBehalfOf is set if c is the broker itself, acting for this user. See ForDeadLetters.
	onBehalfOf *Caller
}

// user returns the caller whose quotas apply.
func (v *callerView) user() Caller { return *cmp.Or(v.onBehalfOf, &v.c) }

func (v *callerView) ForDeadLetters() jobs.Node {
	return &callerView{s: v.s, c: Itself(v.c.Listener), decoder: v.decoder, onBehalfOf: new(v.user())}
}

func (v *callerView) MayListDeadLetters(topic string) bool {
	holder := Queue{Topic: topic, Group: topic}
	return v.s.May(v.c, Need{OpRead, holder}) && v.s.May(v.c, Need{OpCount, holder})
}

// asJobsFailure converts an error to the form that package jobs expects, with a readable message and a Kafka error code.
func asJobsFailure(err error) error {
	f := FailureOf(err)
	switch {
	case f == nil:
		return nil
	case f.Cause == "" && !slices.Contains(plainCodes, f.Unwrap()):
		f.Text = jobs.ProtocolText(f, f.Text)
	}
	return f
}

// plainCodes are the error codes that are left out of a message, because the message is clear without them.
var plainCodes = []error{kerr.GroupIDNotFound, kerr.InvalidRequest, kerr.PolicyViolation, kerr.UnknownTopicOrPartition}

var errQuota = queuewire.Fail(kerr.ThrottlingQuotaExceeded, "", "your quota is exceeded; try again later")

// pace charges one request to the caller's quotas, and throttles it like a Kafka request.
func (v *callerView) pace(ctx context.Context) error {
	if pause := v.s.gate.Charge(v.user(), OpCount, 0); pause > 0 && !wait.For(ctx, min(pause, time.Second)) {
		return errQuota
	}
	return nil
}

func (v *callerView) Facts(ctx context.Context, q Queue, want jobs.Want) (_ *jobs.Facts, err error) {
	if err := v.pace(ctx); err != nil {
		return nil, err
	}
	s, f := v.s, &jobs.Facts{}
	if q.Group != "" {
		if f.Described, err = s.Describe(ctx, v.c, want.Describe(q)); err != nil {
			return nil, asJobsFailure(err)
		}
		rules := s.Config(q)
		f.NoDeadLetters = rules.DeadLetterTopic == "" && rules.DeadLettersTo != setting.ToRouter
		f.FormerTargets = s.formerTargets(s.Definitions(), q)
		f.RoutesHidden = want.RoutedTo && v.hidesRoutes(q, f.RoutedTo)
	}
	if want.Members && !f.NoTopic {
		if f.Coordinated, err = v.members(ctx, q); err != nil {
			return nil, err
		}
	}
	if want.Rights {
		f.Unreadable = !s.May(v.c, Need{OpRead, q})
		f.Unwritable = !s.May(v.c, Need{OpPublish, q})
	}
	if f.NoTopic || !want.Log && !want.Offsets && !want.Mark {
		return f, nil
	}
	t, err := v.topic(ctx, q.Topic, want.Mark)
	if err != nil {
		return nil, asJobsFailure(err)
	}
	f.TakesDeadLetters = want.Mark && catalog.TakesDeadLetters(t)
	f.Log = &jobs.Log{Topic: t.Name, ID: t.ID, Partitions: make([]jobs.Extent, len(t.Partitions))}
	f.Log.Ancestry = s.Definitions().Ancestry(t.Name)
	if want.Offsets {
		v.measure(ctx, f, want)
	}
	return f, nil
}

// hidesRoutes reports whether AMQP routes a queue's dead letters to any topic that is not in shown.
func (v *callerView) hidesRoutes(q Queue, shown []string) bool {
	routes := v.s.routedTo.Load()
	return routes != nil && slices.ContainsFunc((*routes)(Itself(v.c.Listener), q), func(topic string) bool {
		return topic != q.Topic && !slices.Contains(shown, topic)
	})
}

// topic returns a topic if the caller may describe it. If configs is set, it requires the permission to describe
// the topic's configs instead.
func (v *callerView) topic(ctx context.Context, name string, configs bool) (*cluster.Topic, error) {
	need := Need{OpDescribe, Queue{Topic: name}}
	if configs {
		need.Op = queue.OpDescribeTopicConfigs
	}
	if err := v.s.Allow(v.c, need); err != nil {
		return nil, err
	}
	t, err := v.s.queues.Topic(ctx, name)
	if err == nil && t == nil {
		return nil, refusal(kerr.UnknownTopicOrPartition, queuewire.NoTopic, "topic %q does not exist; create it first", name)
	}
	return t, err
}

// measure asks the leaders for the offsets of f.Log. It does not wait again for a partition that has just failed.
func (v *callerView) measure(ctx context.Context, f *jobs.Facts, want jobs.Want) {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	maxWait := leaderTimeout
	if want.Partial {
		maxWait = queue.ElectionWait
	}
	electing, stop := context.WithTimeout(ctx, maxWait)
	defer stop()
	requests := make([]func(), len(f.Log.Partitions))
	for i := range requests {
		requests[i] = func() {
			var err error
			if i < len(f.Partitions) && f.Partitions[i].Failure != nil {
				err = f.Partitions[i].Failure
			} else if err = v.s.queues.AwaitElection(electing, share.Key{Topic: f.Log.ID, Partition: int32(i)}); err == nil {
				err = v.measurePartition(ctx, f.Log, int32(i), want)
			}
			if err != nil {
				f.Log.Partitions[i] = jobs.Extent{Err: fmt.Errorf("topic %q, partition %d: %w", f.Log.Topic, i, asJobsFailure(err))}
			}
		}
	}
	wait.Parallel(requests, maxParallelRequests)
}

func (v *callerView) measurePartition(ctx context.Context, log *jobs.Log, number int32, want jobs.Want) error {
	end, size, err := v.s.queues.Offset(ctx, log.ID, number, queuewire.Position{Kind: queuewire.AtEnd})
	p := &log.Partitions[number]
	p.Start, p.End = end-size, end
	if err == nil && want.Time != nil {
		p.AtTime, _, err = v.s.queues.Offset(ctx, log.ID, number, queuewire.Position{Kind: queuewire.AtTime, N: *want.Time})
	}
	if err == nil && want.Committed { // only a fetch returns the last stable offset; the caller needs no read permission to learn it
		var fetched jobs.Fetched
		fetched, err = v.fetch(ctx, Itself(v.c.Listener), jobs.Fetch{Log: log, Partition: number, Offset: end, Bytes: 1, Committed: true})
		p.End = min(end, fetched.Stable)
	}
	return err
}

func (v *callerView) Runs(ctx context.Context, q Queue, of queuewire.RunsOf) ([]queuewire.Run, error) {
	if err := v.pace(ctx); err != nil {
		return nil, err
	}
	if of.Listing != queuewire.WithoutErrors && !v.s.May(v.c, Need{OpRead, q}) {
		return nil, jobs.Denied(kerr.TopicAuthorizationFailed, "read topic "+q.Topic)
	}
	d, err := v.s.Describe(ctx, v.c, queuewire.Describe{Queue: q, Details: queuewire.Details{Counts: true}, Runs: &of})
	if err != nil {
		return nil, asJobsFailure(err)
	}
	return jobs.RunsIn(&d, of)
}

func (v *callerView) Read(ctx context.Context, f jobs.Fetch) (jobs.Fetched, error) {
	reader := v.c
	if v.onBehalfOf != nil && v.s.May(*v.onBehalfOf, Need{OpRead, Queue{Topic: f.Log.Topic}}) {
		reader = *v.onBehalfOf // so that the bytes count against the user's quota
	}
	fetched, err := v.fetch(ctx, reader, f)
	if denied := jobs.Denied(err, "read topic "+f.Log.Topic); denied != nil {
		return fetched, denied
	}
	switch {
	case err == nil:
		return fetched, nil
	case errors.Is(err, kerr.KafkaStorageError):
		return fetched, jobs.Explained(fmt.Sprintf("%s: %s", f, jobs.ProtocolText(err, v.storageFailure(ctx, f))), err)
	case errors.As(err, new(*kerr.Error)) || errors.As(err, new(*jobs.UndecodableError)):
		return fetched, jobs.Explained(fmt.Sprintf("%s: %s", f, jobs.ProtocolText(err, "")), err)
	}
	return fetched, fmt.Errorf("%s: %w", f, asJobsFailure(err))
}

// storageFailure returns the cause of a storage error. It makes the leader read the record again, because a Fetch
// response has no error message.
func (v *callerView) storageFailure(ctx context.Context, f jobs.Fetch) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if _, err := v.s.queues.DeadLetterSources(ctx, share.Key{Topic: f.Log.ID, Partition: f.Partition}, f.Offset, f.Offset); err != nil && ctx.Err() == nil {
		return ErrorOf(err, Unavailable).Text
	}
	return "its disk or tiered storage is failing; the cluster's status shows why"
}

// How long a request waits for a partition to get a leader, and the pause between a read's retries.
const (
	leaderTimeout = 5 * time.Second
	leaderPause   = 100 * time.Millisecond
)

// fetch reads records, and retries if leadership moves. While the caller is throttled or tiered storage is
// downloading, it waits until ctx ends.
func (v *callerView) fetch(ctx context.Context, c Caller, f jobs.Fetch) (fetched jobs.Fetched, _ error) {
	req := f.Request()
	req.Version = fetchVersion
	var leaderless time.Duration
	for {
		attempt, cancel := context.WithTimeout(ctx, fetchResponseTimeout)
		resp, err := v.s.fetchAtLeader(attempt, c, req)
		cancel()
		pause, moved := leaderPause, err != nil
		switch {
		case moved:
		case resp.ErrorCode == 0 && (len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0):
			err, pause = errQuota, max(pause, time.Duration(resp.ThrottleMillis)*time.Millisecond)
		default:
			fetched, err = f.Decode(ctx, resp, v.decoder.Decode)
			moved = slices.Contains(movedErrors, err)
			if !moved && !errors.Is(err, kerr.OffsetNotAvailable) {
				return fetched, err
			}
		}
		if moved && v.s.queues.Image().TopicByID(f.Log.ID) == nil {
			return fetched, kerr.UnknownTopicID
		} else if moved {
			leaderless += pause
		}
		if leaderless > leaderTimeout || !wait.For(ctx, pause) {
			return fetched, err
		}
	}
}

// movedErrors are returned by a node that does not lead a partition, or does not yet know that it does.
var movedErrors = []error{kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition}

func (v *callerView) Change(ctx context.Context, q Queue, spans []jobs.Span, how jobs.How) ([]queuewire.SpanResult, error) {
	if err := v.pace(ctx); err != nil {
		return nil, err
	}
	// Require the same permissions as the Kafka request. The gate checks which queue the dead letters belong to.
	if err := v.s.Allow(v.c, Need{queue.OpBegin, q}); err != nil || len(spans) == 0 {
		return nil, asJobsFailure(err)
	}
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	from, err := v.s.resolveQueue(ctx, q)
	if err != nil {
		return nil, asJobsFailure(err)
	}
	if err := v.checkBegun(ctx, q, from.Topic, spans); err != nil {
		return nil, asJobsFailure(err)
	}
	each := v.s.gate.ChangeRecords(ctx, v.c, q.Group, from.Topic, how.Of(q.Topic, spans))
	for i := range each {
		each[i].Err = asJobsFailure(each[i].Err)
	}
	return each, nil
}

// checkBegun refuses a change in a partition that the group has not started to read, because the leader would
// silently ignore it.
func (v *callerView) checkBegun(ctx context.Context, q Queue, t *cluster.Topic, spans []jobs.Span) error {
	e, checked := v.s.Definitions().Queue(q), map[int32]bool{}
	for _, span := range spans {
		if _, known := e.Begins(span.Partition); known && !e.OnlyJoined() || checked[span.Partition] {
			continue
		}
		checked[span.Partition] = true
		at, err := v.s.queues.Progress(ctx, share.Key{Group: q.Group, Topic: t.ID, Partition: span.Partition})
		if err != nil {
			return err
		} else if at.Start < 0 {
			return errorf(Conflict, "%s: the group has not started reading partition %d", q, span.Partition)
		}
	}
	return nil
}

// Publish accepts everything that a Kafka producer may publish, including headers that Service.Publish refuses.
func (v *callerView) Publish(ctx context.Context, to *jobs.Log, records []*kgo.Record) []error {
	p := publishing{
		queues: v.s.queues, copies: v.s.Memory.copies, topic: v.s.queues.Image().TopicByID(to.ID), redriven: records[0].Timestamp.UnixMilli(),
		messages: make([]Message, len(records)), results: make([]Published, len(records)),
	}
	byPartition, bytes := map[int32][]int{}, 0
	for i, r := range records {
		p.messages[i] = Message{Key: r.Key, Value: r.Value, Headers: jobs.StoredHeaders(r.Headers)}
		byPartition[r.Partition] = append(byPartition[r.Partition], i)
		bytes += p.size(i)
	}
	err := v.awaitPublish(ctx, to.Topic, bytes)
	if err == nil && p.topic == nil {
		err = refusal(kerr.UnknownTopicID, "", "topic %q was deleted", to.Topic)
	}
	if err != nil {
		return slices.Repeat([]error{asJobsFailure(err)}, len(records))
	}
	var sends []func()
	for number, places := range byPartition {
		sends = append(sends, func() { p.sendAll(ctx, number, places) })
	}
	wait.Parallel(sends, maxParallelRequests)
	each := make([]error, len(records))
	for i, result := range p.results {
		switch {
		case result.Err == nil:
			records[i].Offset = result.Offset
		case ErrorOf(result.Err, Unavailable).Kind == Full:
			each[i] = queuewire.Fail(kerr.PolicyViolation, "", "%v", result.Err)
		default:
			each[i] = fmt.Errorf("republish jobs: %w", asJobsFailure(result.Err))
		}
	}
	return each
}

// awaitPublish checks the permission to publish, and waits for the caller's quota as a producer would.
func (v *callerView) awaitPublish(ctx context.Context, topic string, bytes int) error {
	for {
		_, err := v.s.Enter(v.c, topic, bytes)
		if err == nil || ErrorOf(err, Denied).Kind != Throttled {
			return err
		}
		if !wait.For(ctx, ErrorOf(err, Denied).RetryAfter) {
			return errQuota
		}
	}
}

func (v *callerView) States(ctx context.Context, q Queue, partition int32, offsets ...int64) ([]queuewire.JobState, error) {
	states, err := v.s.JobStates(ctx, v.c, q, partition, offsets...)
	if err == nil {
		return states, nil
	}
	if e := ErrorOf(err, Unavailable); e.Kind == NotFound && e.Code == nil { // it is the topic that is missing, and not the job
		return nil, err
	}
	return nil, FailureOf(err)
}

func (v *callerView) Now() time.Time { return v.s.Now() }
