package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// QueuedRecord is a record of a queue, and what it is doing there.
type QueuedRecord struct {
	Name queuewire.JobName `json:"job"`

	State      string `json:"state"` // ready, locked, delayed, blocked or dead
	Deliveries int16  `json:"deliveries"`
	Until      *int64 `json:"until,omitempty"`      // when a lock or a delay ends, in ms since 1970
	Member     string `json:"member_id,omitempty"`  // who has it
	Worker     string `json:"worker,omitempty"`     // the same for people
	Reason     string `json:"reason,omitempty"`     // why it is dead, or what it waits for
	DeadTopic  string `json:"dead_topic,omitempty"` // where its dead letter is
	DeadPart   *int32 `json:"dead_partition,omitempty"`
	DeadOffset *int64 `json:"dead_offset,omitempty"`
	Record            // where it is in the queue's topic, and what it says
}

// DeadState is that of a record which is among the dead letters.
const DeadState = "dead"

// runsAtOnce is how many runs of records are asked for at a time.
const runsAtOnce = 1000

// PeekRecords reads the first records of a queue in these states, at most so many, and takes
// none. The oldest come first.
func PeekRecords(ctx context.Context, c *Client, q Queue, states []string, most int) ([]QueuedRecord, error) {
	partitions, err := FindQueue(ctx, c, q)
	if err != nil {
		return nil, err
	}
	topic, err := topicDetail(ctx, c, q.Topic)
	if err != nil {
		return nil, err
	}
	records := []QueuedRecord{}
	for _, p := range partitions {
		if p.untold() {
			return nil, errors.New("these brokers do not tell what the records of a share group do: Fanfold's can")
		}
		found, err := peekPartition(ctx, c, q, topic, p, states, most)
		if err != nil {
			return nil, err
		}
		records = append(records, found...)
	}
	notePriorities(records, partitions)
	if slices.Contains(states, DeadState) {
		dead, err := peekDead(ctx, c, q, most, len(states) > 1)
		if err != nil {
			return nil, err
		}
		records = append(records, dead...)
	}
	for i := range records {
		records[i].Name = queuewire.JobName{Topic: q.Topic, Partition: records[i].Partition, Offset: records[i].Offset}
	}
	slices.SortStableFunc(records, func(x, y QueuedRecord) int { return int(min(max(x.Timestamp-y.Timestamp, -1), 1)) })
	return records[:min(len(records), most)], nil
}

// peekDead reads the first dead letters of a queue. With optional, it skips the queues of AMQP that the user may not read.
func peekDead(ctx context.Context, c *Client, q Queue, most int, optional bool) (records []QueuedRecord, _ error) {
	topics, router, err := deadTopics(ctx, c, q)
	if err != nil {
		return nil, err
	}
	if optional && router != "" {
		unreadable := topicsWithout(ctx, c, kmsg.ACLOperationRead, topics...)
		topics = slices.DeleteFunc(topics, func(topic string) bool { return unreadable[topic] })
	}
	for _, topic := range topics {
		deadLetters, err := readDeadLetters(ctx, c, q, topic, most, func(*deadLetter) bool { return true })
		if err != nil {
			return nil, err
		}
		for i := range deadLetters {
			records = append(records, deadLetters[i].queued())
		}
	}
	return records, nil
}

// notePriorities says of ready records that others with a higher priority come first.
func notePriorities(records []QueuedRecord, partitions []QueuePartition) {
	s := QueueState{Partitions: partitions}
	s.sum()
	for i := range records {
		r, priority := &records[i], uint8(0)
		for _, h := range r.Headers {
			if h.Key == queuewire.HeaderPriority {
				priority, _ = queuewire.ParsePriority([]byte(orEmpty(h.Value)))
			}
		}
		if r.State == queuewire.Ready.String() && r.Reason == "" && priority < s.Priority {
			r.Reason = fmt.Sprintf("behind priority %d", s.Priority)
		}
	}
}

// peekPartition reads records of one partition.
func peekPartition(ctx context.Context, c *Client, q Queue, topic kadm.TopicDetail, p QueuePartition, states []string, most int) ([]QueuedRecord, error) {
	left := int64(0) // records in those states
	for state, n := range map[string]*int64{"ready": p.Ready, "locked": p.Locked, "delayed": p.Delayed, "blocked": p.Blocked, DeadState: p.Dying} {
		if n != nil && slices.Contains(states, state) {
			left += *n
		}
	}
	if left == 0 {
		return nil, nil
	}
	var records []QueuedRecord
	reader := partitionReader{c: c, topic: topic, partition: p.Partition}
	err := eachRun(ctx, c, q, p, func(run queuewire.Run) (goOn bool, err error) {
		if !slices.Contains(states, run.State.String()) {
			return true, nil
		}
		left -= run.Last - run.First + 1
		err = reader.read(ctx, run.First, run.Last, func(r *kgo.Record) (goOn bool) {
			records = append(records, queuedOf(r, run))
			return len(records) < most
		})
		return left > 0 && len(records) < most, err
	})
	return records, err
}

func queuedOf(r *kgo.Record, run queuewire.Run) QueuedRecord {
	out := QueuedRecord{State: run.State.String(), Deliveries: run.Deliveries, Member: run.Member, Worker: run.Worker, Reason: run.Reason, Record: RecordOf(r)}
	if !run.Until.IsZero() {
		ms := run.Until.UnixMilli()
		out.Until = &ms
	}
	return out
}

// DueAt returns from when a worker can get a job. ok is false if the job is finished or a worker has
// it, or if it waits for another job.
func DueAt(ctx context.Context, c *Client, q Queue, partition int32, offset int64) (at time.Time, ok bool, err error) {
	p, err := lookAtPartition(ctx, c, q, partition, offset, 1)
	if err != nil || len(p.runs) == 0 || p.runs[0].First != offset {
		return at, false, err
	}
	run := p.runs[0]
	return run.Until, run.State == queuewire.Ready || run.State == queuewire.Delayed, nil
}

// RecordPage is some records of a partition.
type RecordPage struct {
	Records []Record `json:"messages"`
	Next    int64    `json:"next_offset"` // where to go on
	Start   int64    `json:"start_offset"`
	End     int64    `json:"end_offset"` // behind the last record that can be read now
}

// ReadRecords reads at most so many committed records of a partition from an offset on, with one
// fetch. A negative offset means the oldest record.
func ReadRecords(ctx context.Context, c *Client, topic string, partition int32, offset int64, most int) (*RecordPage, error) {
	detail, err := topicDetail(ctx, c, topic, partition)
	if err != nil {
		return nil, err
	}
	if offset < 0 {
		starts, err := c.Admin.ListStartOffsets(ctx, topic)
		start := starts[topic][partition]
		if err = cmp.Or(err, start.Err); err != nil {
			return nil, c.Explain(ctx, "list offsets of "+topic, err)
		}
		offset = start.Offset
	}
	fetched, next, err := c.fetch(ctx, detail, partition, offset, kgo.ReadCommitted(), readerBytes)
	if err = cmp.Or(err, fetched.Err); err != nil {
		return nil, cmp.Or(Denied(err, "read topic "+topic), c.Explain(ctx, fmt.Sprintf("read topic %s, partition %d, at offset %d", topic, partition, offset), err))
	}
	page := &RecordPage{Records: []Record{}, Next: max(next, offset), Start: fetched.LogStartOffset, End: fetched.LastStableOffset}
	for _, r := range fetched.Records {
		if len(page.Records) == most {
			page.Next = r.Offset
			break
		}
		if !r.Attrs.IsControl() {
			page.Records = append(page.Records, RecordOf(r))
		}
	}
	return page, nil
}

// partitionReader reads records of a partition. It keeps its last fetch, because the next records
// that are asked for are often in it.
type partitionReader struct {
	c         *Client
	topic     kadm.TopicDetail
	partition int32

	records    []*kgo.Record
	from, next int64 // the offsets that the last fetch covers
}

// readerBytes is how much a partitionReader fetches at a time.
const readerBytes = 512 << 10

// read reads the records from first to last, until got says that it is enough.
func (p *partitionReader) read(ctx context.Context, first, last int64, got func(*kgo.Record) (goOn bool)) error {
	for first <= last {
		if first < p.from || first >= p.next {
			fetched, next, err := p.c.fetch(ctx, p.topic, p.partition, first, kgo.ReadUncommitted(), readerBytes)
			if err = cmp.Or(err, fetched.Err); err != nil {
				doing := fmt.Sprintf("read topic %s, partition %d, at offset %d", p.topic.Topic, p.partition, first)
				return &readError{cmp.Or(Denied(err, "read topic "+p.topic.Topic), p.c.Explain(ctx, doing, err)), err}
			}
			if next <= first {
				return nil // the log's end
			}
			p.records, p.from, p.next = fetched.Records, first, next
		}
		i, _ := slices.BinarySearchFunc(p.records, first, func(r *kgo.Record, offset int64) int { return cmp.Compare(r.Offset, offset) })
		for _, r := range p.records[i:] {
			if r.Offset > last || !r.Attrs.IsControl() && !got(r) {
				return nil
			}
		}
		first = p.next
	}
	return nil
}

// readError is an explained error that keeps its cause.
type readError struct{ explained, cause error }

func (e *readError) Error() string   { return e.explained.Error() }
func (e *readError) Unwrap() []error { return []error{e.explained, e.cause} }

// eachRun gives the runs of a partition that are not finished, those that it has or else all
// that there are, until do ends that.
func eachRun(ctx context.Context, c *Client, q Queue, p QueuePartition, do func(queuewire.Run) (goOn bool, err error)) error {
	for known := len(p.runs) > 0; ; {
		if !known {
			at, err := lookAtPartition(ctx, c, q, p.Partition, p.Start, runsAtOnce)
			if err != nil {
				return err
			}
			p.runs = at.runs
		}
		for _, run := range p.runs {
			p.Start = run.Last + 1
			if goOn, err := do(run); err != nil || !goOn {
				return err
			}
		}
		if known || len(p.runs) < runsAtOnce {
			return nil
		}
	}
}
