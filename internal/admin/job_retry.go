package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// DeadJobs returns the dead jobs of a queue, once for each topic that may have some. With an error, there may be more.
func DeadJobs(ctx context.Context, c *Client, q Queue) ([]Jobs, error) {
	topics, router, err := deadTopics(ctx, c, q)
	if err == nil && len(topics) == 0 && router != "" {
		err = withCode(kerr.PolicyViolation, fmt.Errorf("AMQP routes its dead letters to %s, and you may describe no queue there", router))
	}
	all := make([]Jobs, len(topics))
	for i, topic := range topics {
		all[i] = Jobs{Queue: q, State: DeadState, DeadIn: topic}
	}
	return all, err
}

// These say why a dead job was not changed.
var (
	ErrNotDead = errors.New("another call has just retried or deleted it, or a worker has its dead letter")
	ErrNoCopy  = errors.New("its retry would publish a copy")
)

// Retry redrives a dead job. Unless corrected is nil, a copy with its key, value and headers takes the job's place. It
// returns the job's name afterwards.
func (j *Job) Retry(ctx context.Context, c *Client, q Queue, corrected *kgo.Record, republish bool) (queuewire.JobName, error) {
	name := j.Name(q.Topic)
	err := j.whileHeld(ctx, c, q, republish, func(d *redriving) (err error) {
		var back int
		if corrected == nil {
			back, _, err = d.bringBack(ctx, []deadLetter{j.letter})
		} else {
			back, err = d.replace(ctx, j.letter, corrected)
		}
		if d.lastCopy != nil {
			name = *d.lastCopy
		}
		if err == nil && back == 0 {
			return d.whyNoCopy(ctx, &j.letter)
		}
		return err
	})
	return name, err
}

// DeleteDead removes the dead letter of a dead job.
func (j *Job) DeleteDead(ctx context.Context, c *Client, q Queue) error {
	return j.whileHeld(ctx, c, q, false, func(d *redriving) error {
		return changeAll(ctx, c, d.deadLetters, []OffsetSpan{j.letter.span()}, queuewire.GiveUp)
	})
}

// whileHeld calls finish if this caller gets the job's dead letter.
func (j *Job) whileHeld(ctx context.Context, c *Client, q Queue, republish bool, finish func(*redriving) error) error {
	holder := j.letter.record.Topic
	d, err := beginRedrive(ctx, c, q, Queue{Topic: holder, Group: holder}, republish)
	if err != nil {
		return err
	}
	defer d.close()
	got := false
	err = d.eachHeld(ctx, []deadLetter{j.letter}, func([]deadLetter) (finished bool, _ error) {
		got = true
		return true, finish(d)
	})
	if err == nil && !got {
		return ErrNotDead
	}
	return err
}

// replace publishes a corrected copy for a dead letter. Like bringBack, it is not interrupted.
func (d *redriving) replace(ctx context.Context, l deadLetter, corrected *kgo.Record) (published int, _ error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*d.c.Timeout())
	defer cancel()
	topic, err := topicDetail(ctx, d.c, d.queue.Topic)
	if err != nil {
		return 0, err
	}
	r := *l.record
	r.Key, r.Value, r.Headers = corrected.Key, corrected.Value, corrected.Headers
	l.record = &r
	published, _, err = d.publishCopies(ctx, topic, []deadLetter{l})
	return published, err
}

// whyNoCopy explains why toCopy has left out a dead letter.
func (d *redriving) whyNoCopy(ctx context.Context, l *deadLetter) error {
	const allow = "; to allow that, add --republish (republish=true)"
	topicID, _ := TopicIDs(ctx, d.c, d.queue.Topic) // then the cause is a guess
	switch {
	case d.republish:
		return fmt.Errorf("%w, and its dead letter has neither key nor value", ErrNoCopy)
	case topicsWithout(ctx, d.c, kmsg.ACLOperationWrite, d.queue.Topic)[d.queue.Topic]:
		return fmt.Errorf("%w, and you may not write topic %s", ErrNoCopy, d.queue.Topic)
	case l.topicID != topicID:
		return fmt.Errorf("%w, and its topic may have been created again since it failed%s", ErrNoCopy, allow)
	}
	return fmt.Errorf("%w. Another group of the topic would get that too, or the topic is compacted%s", ErrNoCopy, allow)
}

// CheckEdit refuses an edit that a copy would ignore.
func CheckEdit(edit *queuewire.JobEdit) error {
	if edit.Value == nil && len(edit.Headers) == 0 {
		return withCode(kerr.InvalidRequest, errors.New("the edit changes nothing; give a value or a header"))
	}
	for _, h := range edit.Headers {
		if isDeadLetterHeader(h.Key) || strings.HasPrefix(h.Key, delayHeaders) || h.Key == queuewire.HeaderRedriven {
			return withCode(kerr.InvalidRequest, fmt.Errorf("the header %.100q cannot be edited: the broker decides on it in a copy", h.Key))
		}
	}
	return nil
}

// Edited returns a record with the changes of an edit. A header that is set stays in its place.
func Edited(r *kgo.Record, edit *queuewire.JobEdit) (*kgo.Record, error) {
	changed := &kgo.Record{Key: r.Key, Value: r.Value, Headers: slices.Clone(r.Headers)}
	if edit.Value != nil {
		changed.Value = edit.Value
	}
	for _, h := range edit.Headers {
		named := func(other kgo.RecordHeader) bool { return other.Key == h.Key }
		at := slices.IndexFunc(changed.Headers, named)
		if at < 0 && h.Value == nil {
			return nil, withCode(kerr.InvalidRequest, fmt.Errorf("the job has no header %.100q to remove; to set a header, write name=value", h.Key))
		} else if at < 0 {
			at = len(changed.Headers)
		}
		if changed.Headers = slices.DeleteFunc(changed.Headers, named); h.Value != nil {
			changed.Headers = slices.Insert(changed.Headers, at, kgo.RecordHeader(h))
		}
	}
	return changed, nil
}
