package records

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/recordtext"
	"github.com/fanfold/fanfold/internal/text/units"
)

// flushGrace is how long records may still take to be acknowledged after an interrupt or a failure,
// if they were read before.
const flushGrace = 5 * time.Second

// A Publisher sends the records of one Source, and counts what was acknowledged.
type Publisher struct {
	Meter *Meter // counts acknowledged records
	// Warnings name the headers of the records that no queue of the topic honours, and timestamps
	// that the topic does not keep.
	Warnings []string

	client  *admin.Client
	cfg     PublishConfig
	source  *Source
	timeout time.Duration // how long brokers may be silent while records wait
	accepts

	// stop ends the reading of input at the first failure.
	stop context.CancelCauseFunc

	answers    answers
	duplicates *duplicateCheck

	mu struct {
		sync.Mutex
		partitions map[int32]*SentPartition
		failed     int64
		first      error // why the first record failed
	}
}

// answers knows how long there was no answer while records waited.
type answers struct {
	waiting atomic.Int64 // records sent and not answered
	// last is the time of the last answer, or when waiting was last 0, in nanoseconds since 1970.
	// It is stored before waiting changes, and loaded after it. So the silence before a record
	// was sent does not count.
	last atomic.Int64
}

func (a *answers) expect() {
	if a.waiting.Load() == 0 {
		a.last.Store(time.Now().UnixNano())
	}
	a.waiting.Add(1)
}

func (a *answers) came() {
	a.last.Store(time.Now().UnixNano())
	a.waiting.Add(-1)
}

func (a *answers) silence() time.Duration {
	if a.waiting.Load() == 0 {
		return 0
	}
	return time.Since(time.Unix(0, a.last.Load()))
}

// NewPublisher waits until the topic exists, and connects. Close the publisher after Run.
func NewPublisher(ctx context.Context, connect Connect, cfg PublishConfig, source *Source) (*Publisher, error) {
	takes, err := cfg.prepareTopic(ctx, connect, source.Partition)
	if err != nil {
		return nil, err
	}
	c, err := connect(ctx, cfg.options(source, takes.limit)...)
	if err != nil {
		return nil, err
	}
	p := &Publisher{client: c, cfg: cfg, source: source, timeout: c.Timeout(), accepts: takes, duplicates: newDuplicateCheck(cfg.Topic)}
	p.mu.partitions = make(map[int32]*SentPartition)
	p.Warnings = append(source.ignoredHeaders(ctx, c, cfg.Topic), source.beyondRetention(ctx, c, cfg.Topic)...)
	if source.KeepTimestamps && takes.restamps {
		p.Warnings = append(p.Warnings, fmt.Sprintf("topic %q has message.timestamp.type=LogAppendTime, so the broker replaces the timestamps; set it to CreateTime to keep them", cfg.Topic))
	}
	p.Meter = newMeter()
	return p, nil
}

// CreatedTopic tells whether the topic was missing, so that the broker has created it.
func (p *Publisher) CreatedTopic() bool { return p.accepts.created }

// Close closes the connections.
func (p *Publisher) Close() { p.client.Close() }

// errRecordFailed ends the reading of input; the reason is in Publisher.mu.
var errRecordFailed = errors.New("a record failed")

// Run sends all records of the source, waits for their acknowledgements, and
// returns what went wrong first.
func (p *Publisher) Run(ctx context.Context) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	p.stop = stop
	// Sending may go on for the grace time after reading has ended, for records that are on their
	// way.
	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(reading, func() {
		timer := time.AfterFunc(flushGrace, cancel)
		context.AfterFunc(sending, func() { timer.Stop() })
	})()
	defer p.watch(cancel)()
	defer p.duplicates.start(sending, p.client)()
	var inputErr error
	for record, err := range p.source.records(reading, int(p.limit)) {
		if err != nil {
			inputErr = err
			break
		}
		if reading.Err() != nil {
			break
		}
		if p.keyed && record.Key == nil {
			inputErr = fmt.Errorf("%s: no key, and topic %q is compacted: it keeps the newest record of each key", origin(record), p.cfg.Topic)
			if !p.source.JSON {
				inputErr = fmt.Errorf("%w; give keys with --key-delimiter or --key", inputErr)
			}
			break
		}
		if record.Partition < 0 || int(record.Partition) >= p.partitions {
			inputErr = fmt.Errorf("%s: %w", origin(record), noPartition(p.cfg.Topic, p.partitions, record.Partition))
			break
		}
		record.Topic = p.cfg.Topic
		if at, ok := record.Context.(*placed); ok {
			at.Context = sending
		}
		p.answers.expect()
		p.client.Produce(sending, record, p.acknowledged)
	}
	flushErr := p.client.Flush(sending)
	if flushErr != nil {
		p.abort()
	}
	return p.outcome(ctx, inputErr)
}

// watch cancels the sending if nothing was answered for the time-out. The client library's own
// time-out counts from a record's timestamp, which may be anything. The function that it returns
// ends the watching and waits for it.
func (p *Publisher) watch(cancel context.CancelFunc) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(min(max(p.timeout/10, time.Millisecond), 250*time.Millisecond))
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				if p.answers.silence() > p.timeout+p.cfg.Linger {
					cancel()
				}
			case <-quit:
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

// abort fails the records that are still buffered, so that they are counted. It does not wait for
// requests that are on their way, because a connection that is being made would hold it up. The
// client is not used again.
func (p *Publisher) abort() {
	ctx, cancel := context.WithTimeout(context.Background(), flushGrace)
	defer cancel()
	p.client.UnsafeAbortBufferedRecords()
	// Records that are not aborted by then have failed too: see failures.
	_ = p.client.AbortBufferedRecords(ctx)
}

// failures returns how many records were not acknowledged, and why the first of them was not.
// Call it when nothing is sent any more.
func (p *Publisher) failures() (failed int64, first error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	failed, first = p.mu.failed+p.answers.waiting.Load(), p.mu.first
	if failed > 0 && first == nil {
		first = errors.New("no response was received")
	}
	return failed, first
}

// outcome returns the error to end with: that of a record, or else of the input, or else an
// interrupt.
func (p *Publisher) outcome(ctx context.Context, inputErr error) error {
	failed, first := p.failures()
	switch {
	case first != nil && ctx.Err() != nil:
		return fmt.Errorf("interrupted: %s were not acknowledged", units.Plural(failed, "record"))
	case first != nil:
		return fmt.Errorf("%s not acknowledged, the first: %w", units.Plural(failed, "record"), first)
	case ctx.Err() != nil:
		return admin.ErrInterrupted
	case errors.Is(inputErr, recordtext.ErrTooLong):
		return fmt.Errorf("%w; %s", inputErr, p.limitText())
	}
	return inputErr
}

// limitText says which setting limits a record's size, and how to raise it.
func (p *Publisher) limitText() string {
	if p.cfg.BatchBytes > 0 {
		return fmt.Sprintf("--batch-bytes allows %d bytes", p.limit)
	}
	if p.limit == largestBatch {
		return "brokers take no larger requests by default; where they do, raise it with --batch-bytes"
	}
	return fmt.Sprintf("topic %q takes %d bytes at most; raise it with: fanfold topic alter %s -c max.message.bytes=SIZE", p.cfg.Topic, p.limit, p.cfg.Topic)
}

// acknowledged is called for each record in the order of its partition, one at
// a time.
func (p *Publisher) acknowledged(r *kgo.Record, err error) {
	defer p.answers.came() // once it is counted
	if err != nil {
		p.fail(r, err)
		return
	}
	bytes, offset := len(r.Key)+len(r.Value), r.Offset
	if p.cfg.Acks == AcksNone {
		offset = -1
	}
	if queuewire.HasID(r.Headers) {
		p.duplicates.add(queuewire.RecordPosition{Partition: r.Partition, Offset: offset})
	}
	p.Meter.add(bytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := p.mu.partitions[r.Partition]
	if sent == nil {
		sent = &SentPartition{Partition: r.Partition, First: offset}
		p.mu.partitions[r.Partition] = sent
	}
	sent.Records++
	sent.Bytes += int64(bytes)
	sent.Last = offset
}

func (p *Publisher) fail(r *kgo.Record, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.failed++
	if p.mu.first == nil {
		p.mu.first = p.reason(r, err)
		p.stop(errRecordFailed)
	}
}

// origin is the place of a record in the input.
func origin(r *kgo.Record) string {
	if at, ok := r.Context.Value(placeKey{}).(place); ok {
		return at.String()
	}
	return "a record"
}

// reason explains why a record failed, and where it came from.
func (p *Publisher) reason(r *kgo.Record, err error) error {
	where := origin(r)
	switch {
	case errors.Is(err, kerr.InvalidRecord), errors.Is(err, kerr.InvalidTimestamp):
		where += ", or a record sent with it" // the client does not say which
	case errors.Is(err, kerr.MessageTooLarge):
		return fmt.Errorf("%s: %s with key and headers are too much; %s", where, units.FormatBytes(int64(len(r.Key)+len(r.Value))), p.limitText())
	case errors.Is(err, kerr.PolicyViolation):
		return fmt.Errorf("%s: a queue of the topic is full; publish the rest when its workers have caught up, or raise its limit with: fanfold queue create %s --max-length LIMIT", where, p.cfg.Topic)
	case errors.Is(err, kerr.InvalidTopicException) && cluster.ValidateTopicName(p.cfg.Topic) == nil && !strings.HasPrefix(p.cfg.Topic, "__"):
		return fmt.Errorf("%s: the topic is a mirror of one in another cluster; write there, or end that with: fanfold mirror promote %s", where, p.cfg.Topic)
	case errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrAborting):
		if address, dialErr := p.client.DialFailure(); dialErr != nil {
			return fmt.Errorf("%s: the broker at %s cannot be reached: %s", where, address, admin.RootCause(dialErr))
		}
		return fmt.Errorf("%s: no acknowledgement within %s (--timeout); leaders and replicas in sync: fanfold topic describe %s", where, units.FormatElapsed(p.timeout), p.cfg.Topic)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return admin.TopicError(p.cfg.Topic, err, "")
	}
	if denied := admin.Denied(err, "write topic "+p.cfg.Topic+" (the producer role)"); denied != nil {
		return fmt.Errorf("%s: %w", where, denied)
	}
	return fmt.Errorf("%s: %s", where, admin.ProtocolText(err, ""))
}
