package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queuewire"
)

// QueuedRecord is a record of a queue, and what it is doing there.
type QueuedRecord struct {
	State      string `json:"state"` // ready, locked, delayed or dead
	Deliveries int16  `json:"deliveries"`
	Until      *int64 `json:"until,omitempty"`      // when a lock or a delay ends, in ms since 1970
	Member     string `json:"member_id,omitempty"`  // who has it
	Reason     string `json:"reason,omitempty"`     // why it is dead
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
	if slices.Contains(states, DeadState) {
		letters, err := readLetters(ctx, c, q, most, func(*letter) bool { return true })
		if err != nil {
			return nil, err
		}
		for _, l := range letters {
			records = append(records, l.queued())
		}
	}
	slices.SortStableFunc(records, func(x, y QueuedRecord) int { return int(min(max(x.Timestamp-y.Timestamp, -1), 1)) })
	return records[:min(len(records), most)], nil
}

func topicDetail(ctx context.Context, c *Client, name string) (kadm.TopicDetail, error) {
	details, err := c.Admin.ListTopics(ctx, name)
	if err != nil {
		return kadm.TopicDetail{}, cmp.Or(Denied(err, "describe topic "+name), c.Explain(ctx, "look for topic "+name, err))
	}
	t, ok := details[name]
	if !ok {
		t.Err = ErrNoSuchTopic
	}
	if t.Err != nil {
		return t, TopicError(name, t.Err, "")
	}
	return t, nil
}

// peekPartition reads records of one partition.
func peekPartition(ctx context.Context, c *Client, q Queue, topic kadm.TopicDetail, p QueuePartition, states []string, most int) ([]QueuedRecord, error) {
	left := int64(0) // records in those states
	for state, n := range map[string]*int64{"ready": p.Ready, "locked": p.Locked, "delayed": p.Delayed, DeadState: p.Dying} {
		if n != nil && slices.Contains(states, state) {
			left += *n
		}
	}
	if left == 0 {
		return nil, nil
	}
	var records []QueuedRecord
	err := eachRun(ctx, c, q, p, func(run queuewire.Run) (goOn bool, err error) {
		if !slices.Contains(states, run.State.String()) {
			return true, nil
		}
		left -= run.Last - run.First + 1
		err = readRun(ctx, c, topic, p.Partition, run.First, run.Last, func(r *kgo.Record) (goOn bool) {
			records = append(records, queuedOf(r, run))
			return len(records) < most
		})
		return left > 0 && len(records) < most, err
	})
	return records, err
}

func queuedOf(r *kgo.Record, run queuewire.Run) QueuedRecord {
	out := QueuedRecord{State: run.State.String(), Deliveries: run.Deliveries, Member: run.Member, Reason: run.Reason, Record: RecordOf(r)}
	if !run.Until.IsZero() {
		ms := run.Until.UnixMilli()
		out.Until = &ms
	}
	return out
}

// readRun reads the records from first to last, until got says that it is enough.
func readRun(ctx context.Context, c *Client, topic kadm.TopicDetail, partition int32, first, last int64, got func(*kgo.Record) (goOn bool)) error {
	for first <= last {
		fetched, next, err := c.FetchOnce(ctx, topic, partition, first)
		if err == nil {
			err = fetched.Err
		}
		if err != nil {
			return cmp.Or(Denied(err, "read topic "+topic.Topic), c.Explain(ctx, fmt.Sprintf("read topic %s, partition %d, at offset %d", topic.Topic, partition, first), err))
		}
		for _, r := range fetched.Records {
			if r.Offset > last {
				return nil
			}
			if r.Offset >= first && !r.Attrs.IsControl() && !got(r) {
				return nil
			}
		}
		if next <= first {
			return nil // the log's end
		}
		first = next
	}
	return nil
}

// letter is a dead letter.
type letter struct {
	record     *kgo.Record
	state      queuewire.State // of the letter itself, in the queue of dead letters
	topic      string          // of the record that is dead
	partition  int32
	offset     int64
	deliveries int16
	reason     string
}

// letterOf reads where a dead letter is from; ok is false where it is none of the queue's.
func letterOf(r *kgo.Record, q Queue) (l letter, ok bool) {
	header := map[string]string{}
	for _, h := range r.Headers {
		header[h.Key] = string(h.Value)
	}
	if header["__dlq.errors.group"] != q.Group || header["__dlq.errors.topic"] != q.Topic {
		return l, false
	}
	partition, err := strconv.ParseInt(header["__dlq.errors.partition"], 10, 32)
	if err != nil {
		return l, false
	}
	offset, err := strconv.ParseInt(header["__dlq.errors.offset"], 10, 64)
	deliveries, _ := strconv.ParseInt(header["__dlq.errors.delivery.count"], 10, 16) // 0: not known
	return letter{
		record: r, topic: q.Topic, partition: int32(partition), offset: offset,
		deliveries: int16(deliveries), reason: header["__dlq.errors.message"],
	}, err == nil
}

// queued is the record that is dead, as its letter tells of it.
func (l *letter) queued() QueuedRecord {
	out := QueuedRecord{
		State: DeadState, Deliveries: l.deliveries, Reason: l.reason, Record: RecordOf(l.record),
		DeadTopic: l.record.Topic, DeadPart: &l.record.Partition, DeadOffset: &l.record.Offset,
	}
	out.Headers = slices.DeleteFunc(out.Headers, func(h Header) bool { return isLetterHeader(h.Key) })
	out.Topic, out.Partition, out.Offset = l.topic, l.partition, l.offset
	return out
}

func isLetterHeader(name string) bool { return len(name) > 13 && name[:13] == "__dlq.errors." }

// readLetters reads the dead letters of a queue that nobody has finished with: the first of
// each partition that keep keeps, at most so many.
func readLetters(ctx context.Context, c *Client, q Queue, most int, keep func(*letter) bool) ([]letter, error) {
	configs, err := groupConfigs(ctx, c, q.Group)
	if err != nil {
		return nil, err
	}
	name := configs[q.Group].value(configDeadTopic)
	if name == "" {
		return nil, nil
	}
	topic, err := topicDetail(ctx, c, name)
	if err != nil {
		return nil, err
	}
	letters := Queue{name, name}
	found, err := LookAtGroups(ctx, c, letters.Group)
	if err != nil {
		return nil, err
	}
	partitions := found[letters]
	if len(partitions) == 0 { // where nobody notes what is finished, nothing is
		if partitions, err = wholeTopic(ctx, c, topic); err != nil {
			return nil, err
		}
	}
	var all []letter
	for _, p := range partitions {
		var some []letter
		err := eachRun(ctx, c, letters, p, func(run queuewire.Run) (goOn bool, err error) {
			err = readRun(ctx, c, topic, p.Partition, run.First, run.Last, func(r *kgo.Record) (goOn bool) {
				l, ok := letterOf(r, q)
				if l.state = run.State; ok && keep(&l) {
					some = append(some, l)
				}
				return len(some) < most
			})
			return len(some) < most, err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// wholeTopic are the partitions of a topic as if a group had begun with them and finished
// nothing.
func wholeTopic(ctx context.Context, c *Client, topic kadm.TopicDetail) ([]QueuePartition, error) {
	starts, ends, err := listLogs(ctx, c, []string{topic.Topic})
	if err != nil {
		return nil, err
	}
	var partitions []QueuePartition
	for _, p := range topic.Partitions.Numbers() {
		start, end := offsetOf(starts, topic.Topic, p), offsetOf(ends, topic.Topic, p)
		if start != nil && end != nil && *start < *end {
			partitions = append(partitions, QueuePartition{Partition: p, runs: []queuewire.Run{{First: *start, Last: *end - 1}}})
		}
	}
	return partitions, nil
}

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
