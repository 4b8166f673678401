package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/time/rate"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	// produceTimeout is how long a broker may wait for its replicas.
	produceTimeout = 5 * time.Second
	// routeTTL is how long a topic's metadata is cached.
	routeTTL = 5 * time.Second
	// partitionsAtOnce limits the requests of one flight.
	partitionsAtOnce = 32
)

// A flight is a set of rows of one topic that are in flight together, in seq order. A topic has at most one flight
// at a time.
type flight struct {
	topic string
	rows  []row
	bytes int64
	// newest is the latest created_at among the rows.
	newest time.Time
	// cluster is the cluster that the outbox was bound to when the rows were read.
	cluster string
	// storage is view.storage of the snapshot in which the rows were read.
	storage string

	// scan is the scan that selected the rows. Only the pump's goroutine may use it.
	scan *scan
	// retry is true if the scan's previous flight failed.
	retry    bool
	unproven bool
	// only is the partition of the flight's scan, or anyPartition for the main scan. The main scan skips the rows
	// whose keys map to a partition in isolated.
	only     int32
	isolated []int32
	// partitions is the topic's partition count. The sender updates it.
	partitions int

	// sendFailure is an error that left rows unsent, and that the rows themselves did not cause.
	sendFailure error
	// failed holds the errors that affect only one partition. It is filled only for the main scan.
	failed map[int32]error
	// outdated is true if nothing was sent, because the partition count has changed since partitions were isolated.
	outdated bool

	// stuck is the reason why the results cannot be written to the table.
	stuck      error
	stuckSince time.Time
	// detached is true if the flight is stuck but fully published, so that its topic continues without it.
	detached bool
}

// find returns the row with a seq, or nil.
func (f *flight) find(seq int64) *row {
	i, found := slices.BinarySearchFunc(f.rows, seq, func(r row, seq int64) int { return cmp.Compare(r.seq, seq) })
	if !found {
		return nil
	}
	return &f.rows[i]
}

func (f *flight) add(r row, size int64, created time.Time) {
	f.rows = append(f.rows, r)
	f.bytes += size + rowOverhead
	if created.After(f.newest) {
		f.newest = created
	}
}

func (f *flight) seqs(keep func(*row) bool) (seqs []int64) {
	for i := range f.rows {
		if keep(&f.rows[i]) {
			seqs = append(seqs, f.rows[i].seq)
		}
	}
	return seqs
}

// A route says where the partitions of a topic are.
type route struct {
	id [16]byte
	// leaders holds the leader of each partition, or a negative number if there is none.
	leaders []int32
	// ignored lists the job options, such as a delay, that the topic's queues ignore.
	ignored queuewire.Fields
	until   time.Time
	cluster string
	// dials is the value of sender.dials just before the route was requested.
	dials int64
}

// A sender sends flights to the brokers.
type sender struct {
	kafka *kgo.Client
	// forRetries has connections of its own. A broker answers in order, so a topic that keeps timing out would delay the others.
	forRetries *kgo.Client
	log        *slog.Logger
	lease      *lease
	// dials counts the connections opened to brokers.
	dials     atomic.Int64
	throttled rate.Sometimes
	mu        struct {
		sync.Mutex
		routes map[string]route
		// warned holds the ignored options that have already been logged for each topic.
		warned map[string]queuewire.Fields
	}
}

// send publishes a flight and records each row's result. Rows without a result are sent again later.
func (s *sender) send(ctx context.Context, f *flight) {
	to, err := s.route(ctx, f.topic)
	if err == nil && to.cluster != f.cluster {
		err = errClusterChanged
	}
	if err == nil {
		s.warn(f, to)
		err = s.sendBy(ctx, f, to)
		err = cmp.Or(s.confirmCluster(ctx, f, to), err)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, errLeaseLost) {
		return
	}
	s.mu.Lock()
	if isPartitionError(err) {
		s.mu.routes[f.topic] = route{}
	} else {
		delete(s.mu.routes, f.topic)
	}
	s.mu.Unlock()
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		f.sendFailure = fmt.Errorf("there is no topic %s; create it with: fanfold queue create %[1]s", f.topic)
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		f.sendFailure = fmt.Errorf("%w %s", errMayNotWrite, f.topic)
	default:
		f.sendFailure = err
	}
}

// confirmCluster discards a flight's confirmations unless they came from the right cluster. A Produce response has no
// cluster id, and a connection that is newer than the route may lead to another cluster at the same address.
func (s *sender) confirmCluster(ctx context.Context, f *flight, to route) error {
	if to.dials == s.dials.Load() || !slices.ContainsFunc(f.rows, func(r row) bool { return r.stored }) {
		return nil
	}
	cluster, err := ClusterID(ctx, s.kafka)
	if err == nil && cluster == f.cluster {
		return nil
	}
	for i := range f.rows {
		f.rows[i].stored = false
	}
	return cmp.Or(err, errClusterChanged)
}

// OnBrokerConnect is called by franz-go.
func (s *sender) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil {
		s.dials.Add(1)
	}
}

// errMayNotWrite is wrapped in the error for a topic that the relay may not write.
var errMayNotWrite = errors.New("the relay's user needs permission to write topic")

// knows reports whether a topic was found, and has not failed as a whole since.
func (s *sender) knows(topic string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.mu.routes[topic]
	return known
}

// sendBy sends the rows to their partitions concurrently. It returns the first error.
func (s *sender) sendBy(ctx context.Context, f *flight, to route) error {
	if f.outdated = len(f.isolated) > 0 && f.partitions != len(to.leaders); f.outdated {
		return nil
	}
	f.partitions = len(to.leaders)
	batches := f.batches(to)
	// refused holds the first row of each key that was refused before sending. Its key was not read, so its partition
	// is unknown.
	refused := map[orderKey]int64{}
	for _, r := range slices.Backward(f.rows) {
		if r.refusal != nil {
			refused[r.orderKey] = r.seq
		}
	}
	errs := wait.Each(batches, partitionsAtOnce, func(b batch) error {
		b.refused = maps.Clone(refused)
		b.until = time.Now().Add(produceTimeout)
		return s.store(ctx, f, to, &b, b.rows)
	})
	f.failed = map[int32]error{}
	for i, err := range errs {
		if f.only == anyPartition && isPartitionError(err) {
			f.failed[batches[i].partition] = err
		}
	}
	return cmp.Or(errs...)
}

// batches assigns each row to a partition, and returns the batches for the partitions that the flight's scan covers.
func (f *flight) batches(to route) []batch {
	byKey := kgo.StickyKeyPartitioner(nil).ForTopic(f.topic) // the same partitioner as the libraries and Kafka's Java client
	withoutKey := to.withoutKey(f.isolated)
	batches := make([]batch, len(to.leaders))
	for i := range f.rows {
		r := &f.rows[i]
		r.partition = withoutKey
		scan := anyPartition
		if r.key != nil {
			r.partition = int32(byKey.Partition(&kgo.Record{Key: r.key}, len(batches)))
		}
		if slices.Contains(f.isolated, r.partition) {
			scan = r.partition
		}
		if r.skipped = scan != f.only; !r.skipped {
			batches[r.partition].partition = r.partition
			batches[r.partition].rows = append(batches[r.partition].rows, r)
		}
	}
	return slices.DeleteFunc(batches, func(b batch) bool { return len(b.rows) == 0 })
}

// withoutKey chooses the partition for rows without a key. It avoids isolated partitions, and prefers one that has
// a leader.
func (r route) withoutKey(isolated []int32) (chosen int32) {
	first := rand.IntN(len(r.leaders))
	for i := range r.leaders {
		partition := int32((first + i) % len(r.leaders))
		if slices.Contains(isolated, partition) {
			continue
		}
		if chosen = partition; r.leaders[partition] >= 0 {
			break
		}
	}
	return chosen
}

var errNoLeader = errors.New("has no leader")

// isPartitionError reports whether an error may affect only one partition. That includes a full queue, because its
// limit applies per partition.
func isPartitionError(err error) bool {
	codes := []error{errNoLeader, kerr.PolicyViolation, kerr.NotEnoughReplicas, kerr.KafkaStorageError, kerr.NotLeaderForPartition, kerr.RequestTimedOut}
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}

// A batch is the rows of a flight for one partition.
type batch struct {
	partition int32
	rows      []*row
	// refused holds the seq of the first refused row of each key.
	refused map[orderKey]int64
	// until is when the search for refused rows stops. The next flight continues it.
	until time.Time
}

// store sends rows of a batch, except those that follow a refused row with the same key. If the broker rejects their
// contents, store bisects the rows to find the invalid ones.
func (s *sender) store(ctx context.Context, f *flight, to route, b *batch, rows []*row) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r *row) bool {
		first, held := b.refused[r.orderKey]
		return held && first <= r.seq
	})
	if len(rows) == 0 {
		return nil
	}
	if s.lease.holder().cluster != f.cluster {
		return errLeaseLost
	}
	err := s.produce(ctx, f, to, b.partition, rows)
	switch {
	case err == nil:
		for _, r := range rows {
			r.stored = true
		}
		return nil
	case !isRecordError(err):
		return err
	case len(rows) == 1:
		rows[0].refusal = err
		b.refused[rows[0].orderKey] = rows[0].seq
		return nil
	}
	half := len(rows) / 2
	if err := s.store(ctx, f, to, b, rows[:half]); err != nil || time.Now().After(b.until) {
		return err
	}
	return s.store(ctx, f, to, b, rows[half:])
}

// isRecordError reports whether a broker rejected records because of their size or contents. Any other error
// concerns the topic or the cluster, and may be temporary.
func isRecordError(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord)
}

// produce writes the rows to a partition atomically. If it fails without a response, they may still have been stored.
func (s *sender) produce(ctx context.Context, f *flight, to route, partition int32, rows []*row) error {
	leader := to.leaders[partition]
	if leader < 0 {
		return fmt.Errorf("partition %d %w", partition, errNoLeader)
	}
	records, err := encode(rows)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = int32(produceTimeout.Milliseconds())
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: f.topic, TopicID: to.id, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: records}},
	}}
	ctx, cancel := context.WithTimeout(ctx, 2*produceTimeout)
	defer cancel()
	kafka := s.kafka
	if f.retry {
		kafka = s.forRetries
	}
	resp, err := req.RequestWith(ctx, kafka.Broker(int(leader)))
	if err != nil {
		return fmt.Errorf("broker %d is not responding: %w", leader, err)
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return fmt.Errorf("broker %d has responded for other partitions", leader)
	}
	answer := resp.Topics[0].Partitions[0]
	if code := kerr.TypedErrorForCode(answer.ErrorCode); code != nil && answer.ErrorMessage != nil {
		return brokerError{code, *answer.ErrorMessage}
	}
	return kerr.ErrorForCode(answer.ErrorCode)
}

// A brokerError is an error code with the broker's message.
type brokerError struct {
	code *kerr.Error
	text string
}

func (e brokerError) Error() string { return e.code.Message + ": " + e.text }
func (e brokerError) Unwrap() error { return e.code }

// encode makes a record batch. It is not compressed, so that a row's size alone decides whether it is too large.
func encode(rows []*row) ([]byte, error) {
	builder, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return nil, err
	}
	now := time.Now().UnixMilli()
	for _, r := range rows {
		builder.Append(now, r.key, r.value, r.headers)
	}
	return builder.Build(nil)
}

// route returns where a topic's partitions are. It creates no topic.
func (s *sender) route(ctx context.Context, topic string) (route, error) {
	s.mu.Lock()
	to := s.mu.routes[topic]
	s.mu.Unlock()
	dials := s.dials.Load()
	if time.Now().Before(to.until) && to.dials == dials {
		return to, nil
	}
	asked := kmsg.MetadataRequestTopic{Topic: &topic}
	queuewire.AskIgnored(&asked.UnknownTags)
	resp, err := metadata(ctx, s.kafka, asked)
	if err != nil {
		return route{}, err
	}
	if len(resp.Topics) != 1 {
		return route{}, errors.New("a broker has responded for other topics")
	}
	answer := resp.Topics[0]
	if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
		return route{}, err
	}
	if len(answer.Partitions) == 0 {
		return route{}, errors.New("the topic has no partitions yet")
	}
	slices.SortFunc(answer.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return cmp.Compare(a.Partition, b.Partition) })
	to = route{id: answer.TopicID, ignored: queuewire.Ignored(&answer.UnknownTags), until: time.Now().Add(routeTTL), cluster: *resp.ClusterID, dials: dials}
	for _, p := range answer.Partitions {
		to.leaders = append(to.leaders, p.Leader)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.routes[topic] = to
	return to, nil
}

// OnBrokerThrottle is called by franz-go. Without it a quota would look like brokers that do not answer.
func (s *sender) OnBrokerThrottle(_ kgo.BrokerMetadata, pause time.Duration, _ bool) {
	s.throttled.Do(func() {
		s.log.Warn("a quota of the relay's user slows it down", "pause", pause, "remedy", "see: fanfold quota list")
	})
}

// metadata asks any broker about some topics, or about none. The response has a cluster id.
func metadata(ctx context.Context, brokers kmsg.Requestor, topics ...kmsg.MetadataRequestTopic) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = append([]kmsg.MetadataRequestTopic{}, topics...) // nil would ask for all
	resp, err := req.RequestWith(ctx, brokers)
	if err != nil {
		return nil, fmt.Errorf("no broker is responding: %w", err)
	}
	if resp.ClusterID == nil || *resp.ClusterID == "" {
		return nil, errors.New("the broker does not belong to a cluster yet")
	}
	return resp, nil
}

var ignoredWarnings = []struct {
	field              queuewire.Fields
	header, text, flag string
}{
	{queuewire.FieldID, headerID, "a queue has no deduplication, so a job may run twice after a crash, unless its workers use Idempotent", "--dedup-window 1h"},
	{queuewire.FieldPriority, queuewire.HeaderPriority, "a queue ignores the priority of rows", "--priorities"},
	{queuewire.FieldTTL, queuewire.HeaderTTL, "a queue ignores the time to live of rows", "--ttl-headers"},
	{queuewire.FieldDelay, headerAfter, "a queue ignores deliver_at, and runs the jobs at once", "--delays"},
}

// warn logs, once per topic, the job options that the topic's queues ignore.
func (s *sender) warn(f *flight, to route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range ignoredWarnings {
		named := func(h record.RecordHeader) bool { return string(h.Key) == w.header }
		uses := func(r row) bool { return slices.ContainsFunc(r.headers, named) }
		if to.ignored&^s.mu.warned[f.topic]&w.field != 0 && slices.ContainsFunc(f.rows, uses) {
			s.mu.warned[f.topic] |= w.field
			s.log.Warn(w.text, "topic", f.topic, "remedy", "for each group that fanfold queue list shows: fanfold queue create "+f.topic+" --group GROUP "+w.flag)
		}
	}
}
