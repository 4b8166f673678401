package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

// flushGrace is how long records may still take to be acknowledged after a signal or a failure,
// if they were read before.
const flushGrace = 5 * time.Second

// A publisher sends records and counts what was acknowledged.
type publisher struct {
	app    *app
	client *admin.Client
	topic  string
	flags  *produceFlags
	meter  *meter
	accepts

	// stop ends the reading of input at the first failure.
	stop context.CancelCauseFunc

	answers answers

	mu struct {
		sync.Mutex
		partitions map[int32]*sentPartition
		failed     int64
		first      error // why the first record failed
	}
}

// sentPartition is what was acknowledged in one partition.
type sentPartition struct {
	Partition int32 `json:"partition"`
	Records   int64 `json:"records"`
	Bytes     int64 `json:"bytes"`
	First     int64 `json:"first_offset"` // −1 with --acks 0: brokers do not tell
	Last      int64 `json:"last_offset"`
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

func newPublisher(a *app, c *admin.Client, topic string, f *produceFlags) *publisher {
	p := &publisher{app: a, client: c, topic: topic, flags: f, meter: newMeter()}
	p.mu.partitions = make(map[int32]*sentPartition)
	return p
}

// errRecordFailed ends the reading of input; the reason is in publisher.mu.
var errRecordFailed = errors.New("a record failed")

// run sends all records of the source, waits for their acknowledgements, and
// returns what went wrong first.
func (p *publisher) run(ctx context.Context, source *recordSource) error {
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
	typing := p.app.inTerminal && !source.fromDisk() && !p.flags.quiet
	if typing {
		p.app.note("type records, one a line; Ctrl-D ends")
	}
	if p.app.errTerminal && !p.flags.quiet && !typing {
		defer showProgress(p.app.stderr, func() string { return p.meter.line("sent") })()
	}
	var inputErr error
	for record, err := range source.records(reading, p.app.stdin, int(p.limit)) {
		if err != nil {
			inputErr = err
			break
		}
		if reading.Err() != nil {
			break
		}
		if p.keyed && record.Key == nil {
			inputErr = fmt.Errorf("%s: no key, and topic %q is compacted: it keeps the newest record of each key; give keys with --key-delimiter or --key", origin(record), p.topic)
			break
		}
		record.Topic = p.topic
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

// watch cancels the sending if nothing was answered for --timeout. The client library's own
// time-out counts from a record's timestamp, which may be anything. The function that it returns
// ends the watching and waits for it.
func (p *publisher) watch(cancel context.CancelFunc) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(min(max(p.app.timeout/10, time.Millisecond), 250*time.Millisecond))
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				if p.answers.silence() > p.app.timeout+p.flags.linger {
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
func (p *publisher) abort() {
	ctx, cancel := context.WithTimeout(context.Background(), flushGrace)
	defer cancel()
	p.client.UnsafeAbortBufferedRecords()
	// Records that are not aborted by then have failed too: see failures.
	_ = p.client.AbortBufferedRecords(ctx)
}

// failures returns how many records were not acknowledged, and why the first of them was not.
// Call it when nothing is sent any more.
func (p *publisher) failures() (failed int64, first error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	failed, first = p.mu.failed+p.answers.waiting.Load(), p.mu.first
	if failed > 0 && first == nil {
		first = errors.New("no answer came")
	}
	return failed, first
}

// outcome returns the error to end with: that of a record, or else of the input, or else an
// interrupt.
func (p *publisher) outcome(ctx context.Context, inputErr error) error {
	failed, first := p.failures()
	switch {
	case first != nil && ctx.Err() != nil:
		return fmt.Errorf("interrupted: %s were not acknowledged", units.Plural(failed, "record"))
	case first != nil:
		return fmt.Errorf("%s not acknowledged, the first: %w", units.Plural(failed, "record"), first)
	case ctx.Err() != nil:
		return admin.ErrInterrupted
	case isTooLong(inputErr):
		return fmt.Errorf("%w; %s", inputErr, p.limitText())
	}
	return inputErr
}

// limitText says which setting limits a record's size, and how to raise it.
func (p *publisher) limitText() string {
	if p.flags.batchBytes > 0 {
		return fmt.Sprintf("--batch-bytes allows %d bytes", p.limit)
	}
	if p.limit == largestBatch {
		return "brokers take no larger requests by default; where they do, raise it with --batch-bytes"
	}
	return fmt.Sprintf("topic %q takes %d bytes at most; raise it with: fanfold topic alter %s -c max.message.bytes=SIZE", p.topic, p.limit, p.topic)
}

// acknowledged is called for each record in the order of its partition, one at
// a time.
func (p *publisher) acknowledged(r *kgo.Record, err error) {
	defer p.answers.came() // once it is counted
	if err != nil {
		p.fail(r, err)
		return
	}
	bytes, offset := len(r.Key)+len(r.Value), r.Offset
	if p.flags.acks.value == "0" {
		offset = -1
	}
	p.meter.add(bytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := p.mu.partitions[r.Partition]
	if sent == nil {
		sent = &sentPartition{Partition: r.Partition, First: offset}
		p.mu.partitions[r.Partition] = sent
	}
	sent.Records++
	sent.Bytes += int64(bytes)
	sent.Last = offset
}

func (p *publisher) fail(r *kgo.Record, err error) {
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
func (p *publisher) reason(r *kgo.Record, err error) error {
	where := origin(r)
	switch {
	case errors.Is(err, kerr.InvalidRecord), errors.Is(err, kerr.InvalidTimestamp):
		where += ", or a record sent with it" // the client does not say which
	case errors.Is(err, kerr.MessageTooLarge):
		return fmt.Errorf("%s: %s with key and headers are too much; %s", where, units.FormatBytes(int64(len(r.Key)+len(r.Value))), p.limitText())
	case errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrAborting):
		if address, dialErr := p.client.DialFailure(); dialErr != nil {
			return fmt.Errorf("%s: the broker at %s cannot be reached: %s", where, address, admin.RootCause(dialErr))
		}
		return fmt.Errorf("%s: no acknowledgement within %s (--timeout); leaders and replicas in sync: fanfold topic describe %s", where, units.FormatElapsed(p.app.timeout), p.topic)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return admin.TopicError(p.topic, err, "")
	}
	if denied := admin.Denied(err, "write topic "+p.topic); denied != nil {
		return fmt.Errorf("%s: %w", where, denied)
	}
	return fmt.Errorf("%s: %s", where, admin.ProtocolText(err, ""))
}

// produceSummary is what produce tells at its end.
type produceSummary struct {
	Topic            string          `json:"topic"`
	Records          int64           `json:"records"`
	Bytes            int64           `json:"bytes"`
	Failed           int64           `json:"failed"`
	Files            *int            `json:"files,omitempty"`
	Acknowledged     bool            `json:"acknowledged"` // false with --acks 0
	Seconds          float64         `json:"seconds"`
	RecordsPerSecond float64         `json:"records_per_second"`
	BytesPerSecond   float64         `json:"bytes_per_second"`
	Partitions       []sentPartition `json:"partitions"`
	Error            string          `json:"error,omitempty"`
}

// report writes the summary: JSON to standard output, text to standard error.
func (p *publisher) report(source *recordSource, failure error, asJSON bool) error {
	p.mu.Lock()
	partitions := make([]sentPartition, 0, len(p.mu.partitions))
	for _, sent := range p.mu.partitions {
		partitions = append(partitions, *sent)
	}
	p.mu.Unlock()
	failed, _ := p.failures()
	slices.SortFunc(partitions, func(x, y sentPartition) int { return int(x.Partition) - int(y.Partition) })
	if asJSON {
		s := produceSummary{
			Topic: p.topic, Records: p.meter.records.Load(), Bytes: p.meter.bytes.Load(), Failed: failed,
			Acknowledged: p.flags.acks.value != "0", Seconds: time.Since(p.meter.started).Seconds(), Partitions: partitions,
		}
		s.RecordsPerSecond, s.BytesPerSecond = p.meter.pace()
		if source.fromDisk() {
			s.Files = &source.sent
		}
		if failure != nil {
			s.Error = failure.Error()
		}
		return p.app.writeJSON(s)
	}
	if p.flags.quiet {
		return nil
	}
	p.summarize(source, partitions)
	return nil
}

func (p *publisher) summarize(source *recordSource, partitions []sentPartition) {
	verb := "acknowledged"
	if p.flags.acks.value == "0" {
		verb = "sent, without acknowledgement,"
	}
	line := p.meter.line(verb)
	if source.fromDisk() {
		line += ", from " + units.Plural(int64(source.sent), "file")
	}
	out := p.app.stderr
	fmt.Fprintln(out, line)
	if n := len(source.skipped); n > 0 {
		fmt.Fprintf(out, "skipped what is no regular file: %s of them, the first: %s\n", units.FormatCount(int64(n)), source.skipped[0])
	}
	if !p.flags.verbose || len(partitions) == 0 {
		return
	}
	t := table.New(table.Right("PARTITION"), table.Right("RECORDS"), table.Right("BYTES"), table.Right("FIRST OFFSET"), table.Right("LAST OFFSET"))
	t.Heading = p.app.errStyle.heading
	for _, s := range partitions {
		t.Row(s.Partition, s.Records, units.FormatBytes(s.Bytes), s.First, s.Last)
	}
	// If standard error cannot be written, nobody can be told.
	_ = t.Write(out)
}
