package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	// storeWithin is how long a broker may wait for its replicas.
	storeWithin = 5 * time.Second
	// routeLasts is how long the partitions of a topic are used without asking again.
	routeLasts = 5 * time.Second
	// partitionsAtOnce limits the requests of one flight.
	partitionsAtOnce = 32
)

// A flight is rows of one topic that are sent together, in the order of seq. A topic has one at a time.
type flight struct {
	topic  string
	rows   []row
	bytes  int64
	newest time.Time // the latest created_at
	retry  bool      // the topic's last flight has failed

	trouble error // why rows are left that are not to blame for it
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
	id      [16]byte
	leaders []int32          // by partition; negative: it has none
	ignored queuewire.Fields // by its queues
	until   time.Time
}

// A sender sends flights to the brokers.
type sender struct {
	kafka *kgo.Client
	// forRetries has connections of its own. A broker answers in order, so a topic that keeps timing out would delay the others.
	forRetries *kgo.Client
	log        *slog.Logger
	allowed    func() bool // whether the relay still has the lease
	mu         struct {
		sync.Mutex
		routes map[string]route
		warned map[string]queuewire.Fields // by topic
	}
}

// send gives each row of a flight its result. A row without one is sent again later.
func (s *sender) send(ctx context.Context, f *flight) {
	to, err := s.route(ctx, f.topic)
	if err == nil {
		s.warn(f, to)
		err = s.sendBy(ctx, f, to)
	}
	if err == nil || ctx.Err() != nil || errors.Is(err, errLeaseLost) {
		return
	}
	s.mu.Lock()
	delete(s.mu.routes, f.topic)
	s.mu.Unlock()
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		f.trouble = fmt.Errorf("there is no topic %s; create it with: fanfold queue create %[1]s", f.topic)
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		f.trouble = fmt.Errorf("the relay's user needs the right to write topic %s", f.topic)
	default:
		f.trouble = err
	}
}

// sendBy sends the rows of all partitions side by side. It returns the first error.
func (s *sender) sendBy(ctx context.Context, f *flight, to route) error {
	byKey := kgo.StickyKeyPartitioner(nil).ForTopic(f.topic) // as the libraries and Kafka's Java client choose
	withoutKey := to.anyPartition()
	batches := make([]batch, len(to.leaders))
	for i := range f.rows {
		r := &f.rows[i]
		partition := withoutKey
		if r.key != nil {
			partition = byKey.Partition(&kgo.Record{Key: r.key}, len(batches))
		}
		batches[partition].partition = int32(partition)
		batches[partition].rows = append(batches[partition].rows, r)
	}
	batches = slices.DeleteFunc(batches, func(b batch) bool { return len(b.rows) == 0 })
	refused := map[lane]int64{} // before they were sent; such a row's key was not read
	for _, r := range slices.Backward(f.rows) {
		if r.refusal != nil {
			refused[r.lane] = r.seq
		}
	}
	return cmp.Or(wait.Each(batches, partitionsAtOnce, func(b batch) error {
		b.refused = maps.Clone(refused)
		b.until = time.Now().Add(storeWithin)
		return s.store(ctx, f, to, &b, b.rows)
	})...)
}

// anyPartition prefers a partition that has a leader.
func (r route) anyPartition() int {
	first := rand.IntN(len(r.leaders))
	for i := range r.leaders {
		if partition := (first + i) % len(r.leaders); r.leaders[partition] >= 0 {
			return partition
		}
	}
	return first
}

// A batch is the rows of a flight for one partition.
type batch struct {
	partition int32
	rows      []*row
	refused   map[lane]int64 // the first refused row of each key
	until     time.Time      // the search for refused rows goes on in the next flight after that
}

// store sends rows of a batch, except those behind a refused row. If the broker objects to the contents, it
// sends one half after the other, until it has found the rows to blame.
func (s *sender) store(ctx context.Context, f *flight, to route, b *batch, rows []*row) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r *row) bool {
		first, held := b.refused[r.lane]
		return held && first <= r.seq
	})
	if len(rows) == 0 {
		return nil
	}
	if !s.allowed() {
		return errLeaseLost
	}
	err := s.produce(ctx, f, to, b.partition, rows)
	switch {
	case err == nil:
		for _, r := range rows {
			r.stored = true
		}
		return nil
	case !blamesContents(err):
		return err
	case len(rows) == 1:
		rows[0].refusal = err
		b.refused[rows[0].lane] = rows[0].seq
		return nil
	}
	half := len(rows) / 2
	if err := s.store(ctx, f, to, b, rows[:half]); err != nil || time.Now().After(b.until) {
		return err
	}
	return s.store(ctx, f, to, b, rows[half:])
}

// blamesContents reports whether a broker has refused records for what they are. Any other error is
// about the topic or the cluster, and may pass.
func blamesContents(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord)
}

// produce stores all of the rows, or none. After an error without an answer they may be stored.
func (s *sender) produce(ctx context.Context, f *flight, to route, partition int32, rows []*row) error {
	leader := to.leaders[partition]
	if leader < 0 {
		return fmt.Errorf("partition %d has no leader", partition)
	}
	records, err := encode(rows)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = int32(storeWithin.Milliseconds())
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: f.topic, TopicID: to.id, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: records}},
	}}
	ctx, cancel := context.WithTimeout(ctx, 2*storeWithin)
	defer cancel()
	kafka := s.kafka
	if f.retry {
		kafka = s.forRetries
	}
	resp, err := req.RequestWith(ctx, kafka.Broker(int(leader)))
	if err != nil {
		return fmt.Errorf("broker %d does not answer: %w", leader, err)
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return fmt.Errorf("broker %d has answered for other partitions", leader)
	}
	answer := resp.Topics[0].Partitions[0]
	if code := kerr.TypedErrorForCode(answer.ErrorCode); code != nil && answer.ErrorMessage != nil {
		return brokerError{code, *answer.ErrorMessage}
	}
	return kerr.ErrorForCode(answer.ErrorCode)
}

// A brokerError is a code with the broker's own words.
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
	if time.Now().Before(to.until) {
		return to, nil
	}
	asked := kmsg.MetadataRequestTopic{Topic: &topic}
	queuewire.AskIgnored(&asked.UnknownTags)
	resp, err := s.metadata(ctx, asked)
	if err != nil {
		return route{}, err
	}
	if len(resp.Topics) != 1 {
		return route{}, errors.New("a broker has answered for other topics")
	}
	answer := resp.Topics[0]
	if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
		return route{}, err
	}
	if len(answer.Partitions) == 0 {
		return route{}, errors.New("the topic has no partitions yet")
	}
	slices.SortFunc(answer.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return cmp.Compare(a.Partition, b.Partition) })
	to = route{id: answer.TopicID, ignored: queuewire.Ignored(&answer.UnknownTags), until: time.Now().Add(routeLasts)}
	for _, p := range answer.Partitions {
		to.leaders = append(to.leaders, p.Leader)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.routes[topic] = to
	return to, nil
}

// metadata asks any broker about some topics, or about none.
func (s *sender) metadata(ctx context.Context, topics ...kmsg.MetadataRequestTopic) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = append([]kmsg.MetadataRequestTopic{}, topics...) // nil would ask for all
	resp, err := req.RequestWith(ctx, s.kafka)
	if err != nil {
		return nil, fmt.Errorf("no broker answers: %w", err)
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
}

// warn says once for each topic what its queues ignore.
func (s *sender) warn(f *flight, to route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range ignoredWarnings {
		named := func(h record.RecordHeader) bool { return string(h.Key) == w.header }
		uses := func(r row) bool { return slices.ContainsFunc(r.headers, named) }
		if to.ignored&^s.mu.warned[f.topic]&w.field != 0 && slices.ContainsFunc(f.rows, uses) {
			s.mu.warned[f.topic] |= w.field
			s.log.Warn(w.text, "topic", f.topic, "remedy", "fanfold queue create "+f.topic+" "+w.flag)
		}
	}
}
