package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// If a dead job's record is gone, a redrive publishes the copy stored in its dead letter. This requires --republish
// unless the brokers know that no other consumer is affected. In a queue ordered by key, the copy is then moved ahead
// of the waiting jobs.

// split returns the dead letters whose own records go back to the queue, and the others.
func (d *redriveRun) split(ctx context.Context, letters []Letter) (log *Log, present, lost []Letter, err error) {
	if log, err = LogOf(ctx, d.c, d.queue.Topic, Want{}); err != nil {
		return nil, nil, nil, err
	}
	reader := recordReader{c: d.c, log: log}
	for _, l := range letters {
		switch there, err := l.hasRecord(ctx, &reader); {
		case err != nil:
			return nil, nil, nil, err
		case there:
			present = append(present, l)
		default:
			lost = append(lost, l)
		}
	}
	if !d.ordered {
		return log, present, lost, nil
	}
	// A copy is delivered before all original records, so earlier jobs with the same key must be copied too, to keep
	// their order.
	copies, err := d.toCopy(ctx, log, lost)
	present = slices.DeleteFunc(present, func(l Letter) bool {
		passed := l.Record.Key != nil && slices.ContainsFunc(copies, func(later Letter) bool {
			return later.job.Partition == l.job.Partition && later.Record.Offset > l.Record.Offset && string(later.Record.Key) == string(l.Record.Key)
		})
		if passed {
			lost = append(lost, l)
		}
		return passed
	})
	return log, present, lost, err
}

// hasRecord reports whether the queue's topic still has the record of the dead letter's job.
func (l *Letter) hasRecord(ctx context.Context, reader *recordReader) (bool, error) {
	switch {
	case !l.belongsTo(reader.log):
		return false, nil
	case l.noCopy != "": // a record that could not be decoded cannot be compared
		return true, nil
	}
	r, err := reader.at(ctx, l.job.Partition, l.job.Offset)
	return r != nil && l.isOf(r), err
}

// toCopy returns those of the dead letters that can and may be published as copies, in their order.
func (d *redriveRun) toCopy(ctx context.Context, log *Log, lost []Letter) ([]Letter, error) {
	copies := slices.DeleteFunc(slices.Clone(lost), func(l Letter) bool {
		ofEarlierTopic := !log.isNamedBy(l.topicID)
		return l.content().Key == nil && l.content().Value == nil || ofEarlierTopic && !d.Republish
	})
	slices.SortFunc(copies, func(x, y Letter) int {
		return cmp.Or(cmp.Compare(x.Record.Partition, y.Record.Partition), cmp.Compare(x.Record.Offset, y.Record.Offset))
	})
	if d.Republish || len(copies) == 0 {
		return copies, nil
	}
	if d.private == nil {
		f, err := d.c.Facts(ctx, d.queue, Want{PrivateCopies: true, Rights: true})
		if err != nil {
			return nil, err
		}
		d.private = new(f.PrivateCopies && !f.Unwritable)
	}
	if !*d.private {
		return nil, nil
	}
	return copies, nil
}

// publishCopies republishes dead jobs whose original records are gone, and then removes their dead letters. After a
// crash between the two steps, the next redrive publishes them again. gone counts the jobs that may not be republished.
func (d *redriveRun) publishCopies(ctx context.Context, log *Log, lost []Letter) (published, gone int, err error) {
	copies, err := d.toCopy(ctx, log, lost)
	if err != nil {
		return 0, 0, err
	}
	gone = len(lost) - len(copies)
	if len(copies) == 0 {
		return 0, gone, nil
	}
	records, now := make([]*kgo.Record, len(copies)), d.c.Now()
	for i := range copies {
		records[i] = copies[i].copied(log, d.ordered, now)
	}
	var finished []Span
	written := map[int32][]Span{}
	past := Histories{}
	for i, failure := range d.c.Publish(ctx, log, records) {
		// Drop the origin header and retry, because a job with a new id is better than a failed redrive.
		if r := records[i]; errors.Is(failure, kerr.MessageTooLarge) {
			r.Headers = r.Headers[:len(r.Headers)-1]
			if failure = d.c.Publish(ctx, log, records[i:i+1])[0]; failure != nil {
				failure = fmt.Errorf("job %s: %w", copies[i].job, failure)
			}
		}
		if errors.Is(failure, kerr.PolicyViolation) {
			failure = queuewire.Fail(kerr.PolicyViolation, queuewire.Full, "a queue of topic %s is full, so the dead letters stay", log.Topic)
		}
		if failure != nil {
			err = cmp.Or(err, failure)
			continue
		}
		r := records[i]
		finished = append(finished, copies[i].span())
		d.lastCopy = new(nameOf(r))
		past.addLetter(&copies[i], nameOf(r))
		written[r.Partition] = withOffset(written[r.Partition], r.Partition, r.Offset)
	}
	if d.ordered {
		err = cmp.Or(err, d.moveAhead(ctx, written))
	}
	err = cmp.Or(err, past.Restore(ctx, d.c, d.queue))
	return len(finished), gone, cmp.Or(err, ChangeSpans(ctx, d.c, d.holder, finished, queuewire.GiveUp))
}

// moveAhead moves the copies ahead of the waiting jobs, and empties the map. Each request has only one span per
// partition, because a broker handles the spans of a request in any order.
func (d *redriveRun) moveAhead(ctx context.Context, copies map[int32][]Span) error {
	for len(copies) > 0 {
		var firsts []Span
		for partition, spans := range copies {
			firsts, copies[partition] = append(firsts, spans[0]), spans[1:]
			if len(spans) == 1 {
				delete(copies, partition)
			}
		}
		slices.SortFunc(firsts, func(x, y Span) int { return cmp.Compare(x.Partition, y.Partition) })
		if err := ChangeSpans(ctx, d.c, d.queue, firsts, queuewire.MoveAhead); err != nil {
			return err
		}
	}
	return nil
}

func marksCopy(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderRedriven }

// content returns the record with the key and the value that a copy gets.
func (l *Letter) content() *kgo.Record { return cmp.Or(l.corrected, l.Record) }

// original returns the job's record as far as its dead letter preserves it: without the dead letter's own headers, and
// as it was before an AMQP exchange routed it. It has the place and the time of the dead letter.
func (l *Letter) original() *kgo.Record {
	r := *l.Record
	r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return isLetterHeader(h.Key) })
	if !l.routed() {
		return &r
	}
	if revived := message.Revive(StoredHeaders(l.Record.Headers)); revived != nil {
		r.Headers = r.Headers[:0]
		for _, h := range revived {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
		}
	}
	return &r
}

// StoredHeaders returns the headers of a client's record in the broker's form.
func StoredHeaders(headers []kgo.RecordHeader) []record.RecordHeader {
	all := make([]record.RecordHeader, len(headers))
	for i, h := range headers {
		all[i] = record.RecordHeader{Key: []byte(h.Key), Value: h.Value}
	}
	return all
}

// belongsTo reports whether the job's partition and offset refer to this topic, and not to an earlier topic with
// its name.
func (l *Letter) belongsTo(log *Log) bool {
	return log.Has(l.job.Partition) && (l.topicID == "" || log.isNamedBy(l.topicID))
}

// partitionIn returns the partition for the job's copy. That is the original partition, unless the topic was
// recreated, in which case the key decides.
func (l *Letter) partitionIn(log *Log) int32 {
	switch {
	case l.belongsTo(log):
		return l.job.Partition
	case l.content().Key == nil:
		return int32(l.Record.Offset % int64(len(log.Partitions)))
	}
	return int32(kgo.StickyKeyPartitioner(nil).ForTopic(log.Topic).Partition(l.content(), len(log.Partitions)))
}

// copied returns the record to publish in place of the job's original record. It omits the delay, which has already
// passed. Its last header identifies the original job.
func (l *Letter) copied(log *Log, ordered bool, now time.Time) *kgo.Record {
	job := cmp.Or(l.corrected, l.original())
	r := &kgo.Record{Topic: log.Topic, Partition: l.partitionIn(log), Timestamp: now, Key: job.Key, Value: job.Value}
	var origin []byte
	for _, h := range job.Headers {
		if h.Key == queuewire.HeaderOrigin {
			origin = h.Value
		} else if !isLetterHeader(h.Key) && !queuewire.IsDelayHeader(h.Key) {
			r.Headers = append(r.Headers, h)
		}
	}
	dead := queuewire.Origin{TopicID: cmp.Or(l.topicID, log.IDText()), Partition: l.job.Partition, Offset: l.job.Offset, Timestamp: l.published()}
	if l.belongsTo(log) && len(log.Ancestry.Of(dead.Partition, dead.Offset)) > 0 {
		dead.TopicID = log.publishedTo(dead.Partition, dead.Offset)
	}
	lineage, _ := dead.Lineage(origin)
	if l.corrected != nil {
		lineage.Edits++
	}
	hasID := func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderID || h.Key == queuewire.HeaderEventID }
	if (ordered || slices.ContainsFunc(r.Headers, hasID)) && !slices.ContainsFunc(r.Headers, marksCopy) {
		place := "true"
		if l.belongsTo(log) {
			place = strconv.FormatInt(l.job.Offset, 10)
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: queuewire.HeaderRedriven, Value: []byte(place)})
	}
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: queuewire.HeaderOrigin, Value: lineage.Header(now.UnixMilli())})
	return r
}

// replace publishes the corrected copy of a dead letter. Like requeue, it is not interrupted.
func (d *redriveRun) replace(ctx context.Context, l Letter) (published int, _ error) {
	ctx, cancel := d.uninterrupted(ctx)
	defer cancel()
	log, err := LogOf(ctx, d.c, d.queue.Topic, Want{})
	if err != nil {
		return 0, err
	}
	published, _, err = d.publishCopies(ctx, log, []Letter{l})
	return published, err
}

// whyNoCopy explains why toCopy has left out a dead letter.
func (d *redriveRun) whyNoCopy(ctx context.Context, l *Letter) string {
	const needs, allow = "its retry would publish a copy", "; to allow that, add --republish (republish=true)"
	f, err := d.c.Facts(ctx, Queue{Topic: d.queue.Topic}, Want{Log: true, Rights: true})
	switch {
	case d.Republish:
		return needs + ", and its dead letter has neither key nor value"
	case err == nil && f.Unwritable:
		return fmt.Sprintf("%s, and you need permission to write topic %s", needs, d.queue.Topic)
	case err != nil || !f.Log.isNamedBy(l.topicID): // after an error the cause is a guess
		return needs + ", and its topic may have been created again since it failed" + allow
	}
	return needs + ". Another group of the topic would also receive the copy, or the topic is compacted" + allow
}
