package admin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Several queues can have one dead-letter topic, as the groups of a topic do by default. Only the
// headers of a dead letter say whose it is.

// deadLetter is a record of a dead-letter topic, with what its headers say about the job that
// was given up.
type deadLetter struct {
	record     *kgo.Record
	state      queuewire.State // of the dead letter itself, in the queue of dead letters
	topic      string          // of the record that is dead
	partition  int32
	offset     int64
	deliveries int16
	reason     string

	// These are empty in dead letters of Kafka and of earlier releases.
	topicID, timestamp string
	noCopy             string // why the record could not be copied
}

// deadLetterOf reads where a dead letter is from; ok is false where it is none of the queue's.
func deadLetterOf(r *kgo.Record, q Queue) (l deadLetter, ok bool) {
	header := map[string]string{}
	for _, h := range r.Headers {
		header[h.Key] = string(h.Value)
	}
	if header[queuewire.DeadGroup] != q.Group || header[queuewire.DeadTopic] != q.Topic {
		return l, false
	}
	partition, err := strconv.ParseInt(header[queuewire.DeadPartition], 10, 32)
	if err != nil {
		return l, false
	}
	offset, err := strconv.ParseInt(header[queuewire.DeadOffset], 10, 64)
	deliveries, _ := strconv.ParseInt(header[queuewire.DeadDeliveries], 10, 16) // 0: not known
	return deadLetter{
		record: r, topic: q.Topic, partition: int32(partition), offset: offset,
		deliveries: int16(deliveries), reason: header[queuewire.DeadMessage],
		topicID: header[queuewire.DeadTopicID], timestamp: header[queuewire.DeadTimestamp], noCopy: header[queuewire.DeadNoCopy],
	}, err == nil
}

// span is where the dead letter itself is.
func (l *deadLetter) span() OffsetSpan {
	return OffsetSpan{l.record.Partition, l.record.Offset, l.record.Offset}
}

// queued returns the job as its dead letter describes it.
func (l *deadLetter) queued() QueuedRecord {
	out := QueuedRecord{
		State: DeadState, Deliveries: l.deliveries, Reason: l.why(), Record: RecordOf(l.record),
		DeadTopic: l.record.Topic, DeadPart: &l.record.Partition, DeadOffset: &l.record.Offset,
	}
	out.Headers = slices.DeleteFunc(out.Headers, func(h Header) bool { return isDeadLetterHeader(h.Key) })
	out.Topic, out.Partition, out.Offset = l.topic, l.partition, l.offset
	return out
}

// why returns the reason, and says so if the dead letter has no copy of the job.
func (l *deadLetter) why() string {
	if l.noCopy != "" {
		return fmt.Sprintf("no copy (%s): %s", l.noCopy, l.reason)
	}
	return l.reason
}

func isDeadLetterHeader(name string) bool { return strings.HasPrefix(name, queuewire.DeadPrefix) }

// ownHeaders returns the headers of a record without those that dead letters get, or may lose.
func ownHeaders(r *kgo.Record) []kgo.RecordHeader {
	return slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return isDeadLetterHeader(h.Key) || queuewire.IsTimeHeader(h.Key) })
}

// routed reports whether an exchange of AMQP has routed the dead letter.
func (l *deadLetter) routed() bool {
	return slices.ContainsFunc(l.record.Headers, func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderAMQPDied })
}

// isOf reports whether the record that is now at the dead letter's offset is the one that was given
// up. It may be another one, if the topic was created again or restored.
func (l *deadLetter) isOf(r *kgo.Record) bool {
	headers := ownHeaders(l.record)
	copied := l.record.Key != nil || l.record.Value != nil || len(headers) > 0
	sameHeader := func(x, y kgo.RecordHeader) bool { return x.Key == y.Key && bytes.Equal(x.Value, y.Value) }
	switch {
	case l.topicID != "" && l.routed(): // its route has changed headers, and perhaps the key
		return l.timestamp == strconv.FormatInt(r.Timestamp.UnixMilli(), 10) && bytes.Equal(l.record.Value, r.Value)
	case copied && (!bytes.Equal(l.record.Key, r.Key) || !bytes.Equal(l.record.Value, r.Value) || !slices.EqualFunc(headers, ownHeaders(r), sameHeader)):
		return false
	case l.topicID != "":
		return l.timestamp == strconv.FormatInt(r.Timestamp.UnixMilli(), 10)
	}
	return copied || !r.Timestamp.After(l.record.Timestamp)
}

// splitDeadLetters returns the dead letters whose records their queue's topic still has, and the others.
func splitDeadLetters(ctx context.Context, c *Client, topic kadm.TopicDetail, deadLetters []deadLetter) (present, lost []deadLetter, err error) {
	var reader partitionReader
	for _, l := range deadLetters {
		_, there := topic.Partitions[l.partition]
		there = there && (l.topicID == "" || l.topicID == queuewire.TopicIDText(topic.ID))
		if there && l.noCopy == "" { // a record that could not be decoded cannot be compared
			if reader.c == nil || reader.partition != l.partition {
				reader = partitionReader{c: c, topic: topic, partition: l.partition}
			}
			there = false
			err := reader.read(ctx, l.offset, l.offset, func(r *kgo.Record) bool {
				there = l.isOf(r)
				return false
			})
			if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) {
				return nil, nil, err
			}
		}
		if there {
			present = append(present, l)
		} else {
			lost = append(lost, l)
		}
	}
	return present, lost, nil
}

// readDeadLetters reads the dead letters of a queue in a topic that nobody has finished with: of each
// partition the first ones for which keep returns true, at most so many.
func readDeadLetters(ctx context.Context, c *Client, q Queue, topic string, most int, keep func(*deadLetter) bool) ([]deadLetter, error) {
	var all []deadLetter
	found := map[int32]int{}
	err := eachDeadRecord(ctx, c, topic, func(r *kgo.Record, state queuewire.State) (goOn bool) {
		l, ok := deadLetterOf(r, q)
		if l.state = state; ok && keep(&l) {
			all = append(all, l)
			found[r.Partition]++
		}
		return found[r.Partition] < most
	})
	return all, err
}

// eachDeadRecord reads the records of a dead-letter topic that nobody has finished with. If got
// returns false, it goes on with the next partition.
func eachDeadRecord(ctx context.Context, c *Client, name string, got func(*kgo.Record, queuewire.State) (goOn bool)) error {
	topic, partitions, err := deadPartitions(ctx, c, name, false)
	if err != nil {
		return err
	}
	deadLetters := Queue{Topic: name, Group: name}
	for _, p := range partitions {
		reader, goOn := partitionReader{c: c, topic: topic, partition: p.Partition}, true
		err := eachRun(ctx, c, deadLetters, p, func(run queuewire.Run) (bool, error) {
			err := reader.read(ctx, run.First, run.Last, func(r *kgo.Record) bool {
				goOn = got(r, run.State)
				return goOn
			})
			return goOn, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// deadPartitions returns a dead-letter topic, and how its own queue is in each partition. partial is as
// for lookAtGroups.
func deadPartitions(ctx context.Context, c *Client, name string, partial bool) (kadm.TopicDetail, []QueuePartition, error) {
	topic, err := topicDetail(ctx, c, name)
	if err != nil {
		return topic, nil, err
	}
	partitions, err := findDeadQueue(ctx, c, name, partial)
	if err == nil && len(partitions) == 0 { // where nobody notes what is finished, nothing is
		partitions, err = wholeTopic(ctx, c, topic)
	}
	return topic, partitions, err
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

// PurgeDeadLetters gives up the dead letters of one queue. Those of other queues in the same topic
// stay, and so do those that somebody works on.
func PurgeDeadLetters(ctx context.Context, c *Client, q Queue, dryRun bool) (*PurgedQueue, error) {
	holders, err := deadQueues(ctx, c, q)
	if err != nil {
		return nil, err
	}
	purged := PurgedQueueOf(queuewire.Purge{Queue: q, DryRun: dryRun}, queuewire.Purged{})
	for _, holder := range holders {
		var spans []OffsetSpan
		err := eachDeadRecord(ctx, c, holder.Topic, func(r *kgo.Record, state queuewire.State) (goOn bool) {
			if _, ok := deadLetterOf(r, q); ok && state == queuewire.Locked {
				purged.Locked++
			} else if ok {
				purged.Jobs, spans = purged.Jobs+1, withOffset(spans, r.Partition, r.Offset)
			}
			return true
		})
		if err != nil {
			return nil, err
		} else if dryRun {
			continue
		}
		for step := range slices.Chunk(spans, redriveStep) {
			if err := changeAll(ctx, c, holder, step, queuewire.GiveUp); err != nil {
				return nil, err
			}
		}
	}
	return purged, nil
}

// deadTopics returns the topics that get the dead letters of a queue. There can be several if AMQP routes them, and
// then router is the name by which it does. The brokers say which they are: headers could claim anything.
func deadTopics(ctx context.Context, c *Client, q Queue) (topics []string, router string, _ error) {
	configs, err := queueConfigs(ctx, c, q)
	if name := configs.deadTopic(); err == nil && name != "" {
		return []string{name}, "", nil
	} else if err != nil || configs.router() == "" {
		return nil, "", err
	}
	a, err := c.call(ctx, q, queuewire.Call{Describe: &queuewire.Describe{Queue: q, RoutedTo: true}})
	if a != nil {
		topics = a.Described.RoutedTo
	}
	return topics, configs.router(), err
}

// deadQueues returns the queues that have the dead letters of q, and know which of them are finished.
func deadQueues(ctx context.Context, c *Client, q Queue) (holders []Queue, _ error) {
	topics, router, err := deadTopics(ctx, c, q)
	switch {
	case err != nil:
		return nil, err
	case len(topics) == 0 && router != "":
		return nil, fmt.Errorf("%s keeps no dead letters: AMQP routes them to %s, and the brokers name no queue there that you may describe", q, router)
	case len(topics) == 0:
		return nil, fmt.Errorf("%s keeps no dead letters", q)
	}
	for _, name := range topics {
		partitions, err := findDeadQueue(ctx, c, name, false)
		if err != nil {
			return nil, err
		}
		if len(partitions) == 0 {
			return nil, hinted(fmt.Errorf("it is not known which dead letters in %s are new; have that noted from now on", name),
				" with: fanfold queue create "+q.Args(), " by creating the queue again")
		}
		holders = append(holders, Queue{Topic: name, Group: name})
	}
	return holders, nil
}

// deadQueue returns the one of deadQueues that has the topic from. from may be empty if there is only one.
// It may also be any dead-letter topic, because q may have had that before.
func deadQueue(ctx context.Context, c *Client, q Queue, from string) (Queue, error) {
	if isDeadTopic(ctx, c, from) {
		return Queue{Topic: from, Group: from}, nil
	}
	holders, err := deadQueues(ctx, c, q)
	if err != nil {
		return Queue{}, err
	}
	for _, holder := range holders {
		if holder.Topic == from || from == "" && len(holders) == 1 {
			return holder, nil
		}
	}
	return Queue{}, hinted(fmt.Errorf("the dead letters of %s are in: %s; choose one of these queues", q, joinQueues(holders, Queue.Args)), " with --from", " with the parameter from")
}

// isDeadTopic reports whether a topic is known to be marked as one for dead letters.
func isDeadTopic(ctx context.Context, c *Client, topic string) bool {
	if topic == "" {
		return false
	}
	described, err := c.Admin.DescribeTopicConfigs(ctx, topic)
	return err == nil && len(described) == 1 && slices.ContainsFunc(described[0].Configs, func(config kadm.Config) bool {
		return config.Key == setting.TakesDeadLetters && strings.EqualFold(config.MaybeValue(), "true")
	})
}
