package admin

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// If the record of a dead job is gone, a redrive publishes the copy that its dead letter has. That needs no flag if the
// brokers know that it affects nobody else. With order by key, the copy is then moved ahead of the jobs that wait.

// split returns the dead letters whose own records go back to the queue, and the others.
func (d *redriving) split(ctx context.Context, deadLetters []deadLetter) (topic kadm.TopicDetail, present, lost []deadLetter, err error) {
	if topic, err = topicDetail(ctx, d.c, d.queue.Topic); err != nil {
		return topic, nil, nil, err
	}
	if present, lost, err = splitDeadLetters(ctx, d.c, topic, deadLetters); err != nil || !d.ordered {
		return topic, present, lost, err
	}
	// A copy comes before every original record, so the earlier jobs with its key must become copies too.
	copies, err := d.toCopy(ctx, topic, lost)
	present = slices.DeleteFunc(present, func(l deadLetter) bool {
		overtaken := l.record.Key != nil && slices.ContainsFunc(copies, func(later deadLetter) bool {
			return later.partition == l.partition && later.record.Offset > l.record.Offset && string(later.record.Key) == string(l.record.Key)
		})
		if overtaken {
			lost = append(lost, l)
		}
		return overtaken
	})
	return topic, present, lost, err
}

// toCopy returns those of the dead letters that can and may be published as copies, in their order.
func (d *redriving) toCopy(ctx context.Context, topic kadm.TopicDetail, lost []deadLetter) ([]deadLetter, error) {
	copies := slices.DeleteFunc(slices.Clone(lost), func(l deadLetter) bool {
		ofEarlierTopic := l.topicID != queuewire.TopicIDText(topic.ID)
		return l.record.Key == nil && l.record.Value == nil || ofEarlierTopic && !d.republish
	})
	slices.SortFunc(copies, func(x, y deadLetter) int {
		return cmp.Or(cmp.Compare(x.record.Partition, y.record.Partition), cmp.Compare(x.record.Offset, y.record.Offset))
	})
	if d.republish || len(copies) == 0 {
		return copies, nil
	}
	if d.private == nil {
		a, err := d.c.call(ctx, d.queue, queuewire.Call{Describe: &queuewire.Describe{Queue: d.queue, PrivateCopies: true}})
		if err != nil {
			return nil, err
		}
		d.private = new(a != nil && a.Described.PrivateCopies && !topicsWithout(ctx, d.c, kmsg.ACLOperationWrite, topic.Topic)[topic.Topic])
	}
	if !*d.private {
		return nil, nil
	}
	return copies, nil
}

// publishCopies publishes the copies in dead letters whose records are gone, and then removes these
// dead letters from their queue. If the program is killed between, the next redrive publishes the
// copies again. gone counts those that it may not publish.
func (d *redriving) publishCopies(ctx context.Context, topic kadm.TopicDetail, lost []deadLetter) (published, gone int, err error) {
	copies, err := d.toCopy(ctx, topic, lost)
	if err != nil {
		return 0, 0, err
	} else if gone = len(lost) - len(copies); len(copies) == 0 {
		return 0, gone, nil
	}
	records, spans := make([]*kgo.Record, len(copies)), map[*kgo.Record]OffsetSpan{}
	for i := range copies {
		records[i] = copies[i].copied(topic, d.ordered)
		spans[records[i]] = copies[i].span()
	}
	if err := d.connectFor(records); err != nil {
		return 0, gone, err
	}
	var finished []OffsetSpan
	written := map[int32][]OffsetSpan{}
	for _, p := range d.producer.ProduceSync(ctx, records...) {
		if errors.Is(p.Err, kerr.PolicyViolation) {
			p.Err = withCode(p.Err, fmt.Errorf("a queue of topic %s is full, so the dead letters stay", p.Record.Topic))
			err = cmp.Or(err, p.Err)
		}
		if p.Err != nil {
			err = cmp.Or(err, Denied(p.Err, "write topic "+p.Record.Topic), d.c.Explain(ctx, "publish jobs anew", p.Err))
			continue
		}
		finished = append(finished, spans[p.Record])
		d.lastCopy = &queuewire.JobName{Topic: p.Record.Topic, Partition: p.Record.Partition, Offset: p.Record.Offset}
		written[p.Record.Partition] = withOffset(written[p.Record.Partition], p.Record.Partition, p.Record.Offset)
	}
	if d.ordered {
		err = cmp.Or(err, d.moveAhead(ctx, written))
	}
	return len(finished), gone, cmp.Or(err, changeAll(ctx, d.c, d.deadLetters, finished, queuewire.GiveUp))
}

// connectFor makes sure that there is a producer whose batches take each of the records. They are no larger than
// that, because the topic may take no more.
func (d *redriving) connectFor(records []*kgo.Record) (err error) {
	const usual, overhead = 1_000_012, 256 // of franz-go's batches; for the heads of a batch and a record
	needed := usual
	for _, r := range records {
		size := overhead + len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			size += len(h.Key) + len(h.Value) + 2*binary.MaxVarintLen32
		}
		needed = max(needed, size)
	}
	if needed <= d.batchBytes {
		return nil
	}
	d.close()
	d.batchBytes = needed
	d.producer, err = kgo.NewClient(append(slices.Clone(d.c.Opts()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(int32(needed)))...)
	return err
}

// moveAhead empties copies. A request has one span of each partition, because a broker handles its spans in any order.
func (d *redriving) moveAhead(ctx context.Context, copies map[int32][]OffsetSpan) error {
	for len(copies) > 0 {
		var firsts []OffsetSpan
		for partition, spans := range copies {
			firsts, copies[partition] = append(firsts, spans[0]), spans[1:]
			if len(spans) == 1 {
				delete(copies, partition)
			}
		}
		slices.SortFunc(firsts, func(x, y OffsetSpan) int { return cmp.Compare(x.Partition, y.Partition) })
		if err := changeAll(ctx, d.c, d.queue, firsts, queuewire.MoveAhead); err != nil {
			return err
		}
	}
	return nil
}

// delayHeaders is how the names of the headers for a delay begin.
const delayHeaders = "fanfold.deliver."

func marksCopy(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderRedriven }

// copied returns the record that a dead letter is a copy of, without the dead letter's own headers and
// without a delay, which is over. It goes to the partition of the original, whoever has chosen that.
func (l *deadLetter) copied(topic kadm.TopicDetail, ordered bool) *kgo.Record {
	r := &kgo.Record{Topic: l.topic, Partition: l.partition, Key: l.record.Key, Value: l.record.Value}
	original := strconv.FormatInt(l.offset, 10)
	if _, exists := topic.Partitions[l.partition]; !exists || l.topicID != "" && l.topicID != queuewire.TopicIDText(topic.ID) {
		original = "true"
		r.Partition = int32(kgo.StickyKeyPartitioner(nil).ForTopic(l.topic).Partition(r, len(topic.Partitions)))
	}
	for _, h := range l.record.Headers {
		if !isDeadLetterHeader(h.Key) && !strings.HasPrefix(h.Key, delayHeaders) {
			r.Headers = append(r.Headers, h)
		}
	}
	hasID := func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderID || h.Key == queuewire.HeaderEventID }
	if (ordered || slices.ContainsFunc(r.Headers, hasID)) && !slices.ContainsFunc(r.Headers, marksCopy) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: queuewire.HeaderRedriven, Value: []byte(original)})
	}
	return r
}
