package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// DeadJobs returns the dead jobs of a queue, once for each topic that may have some.
func DeadJobs(ctx context.Context, c *Client, q Queue) ([]Jobs, error) {
	topics, _, err := deadTopics(ctx, c, q)
	all := make([]Jobs, len(topics))
	for i, topic := range topics {
		all[i] = Jobs{Queue: q, State: DeadState, DeadIn: topic}
	}
	return all, err
}

// ErrNoCopy says that a retry has changed nothing, because it needs a copy and may not publish one.
var ErrNoCopy = errors.New("a copy must take its place. That needs the right to write the topic. If another group reads the topic, " +
	"or the topic is compacted or was created again, it also needs --republish (republish=true), and then every group gets the copy")

// Retry redrives a dead job, or with an edit publishes a corrected copy in its place. It returns the job's name afterwards.
func (j *Job) Retry(ctx context.Context, c *Client, q Queue, edit *queuewire.JobEdit, republish bool) (queuewire.JobName, error) {
	name, letter := j.Name(q.Topic), j.letter
	d, err := beginRedrive(ctx, c, q, Queue{Topic: letter.record.Topic, Group: letter.record.Topic}, republish)
	if err != nil {
		return name, err
	}
	defer d.close()
	var back int
	if edit == nil {
		back, _, err = d.bringBack(ctx, []deadLetter{letter})
	} else {
		letter.record = edited(letter.record, edit)
		back, err = d.replace(ctx, letter)
	}
	switch {
	case err == nil && back == 0:
		return name, ErrNoCopy
	case d.lastCopy != nil:
		return *d.lastCopy, err
	}
	return name, err
}

// replace publishes the copy in a dead letter, although the topic may have the original. Like bringBack, it is not interrupted.
func (d *redriving) replace(ctx context.Context, l deadLetter) (published int, _ error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*d.c.Timeout())
	defer cancel()
	topic, err := topicDetail(ctx, d.c, d.queue.Topic)
	if err != nil {
		return 0, err
	}
	return d.publishCopies(ctx, topic, []deadLetter{l})
}

// CheckEdit refuses an edit that a copy would ignore.
func CheckEdit(edit *queuewire.JobEdit) error {
	if edit.Value == nil && len(edit.Headers) == 0 {
		return withCode(kerr.InvalidRequest, errors.New("the edit changes nothing; give a value or a header"))
	}
	for _, h := range edit.Headers {
		if isDeadLetterHeader(h.Key) || strings.HasPrefix(h.Key, delayHeaders) {
			return withCode(kerr.InvalidRequest, fmt.Errorf("the header %.100q cannot be edited: a copy has no delay, and no headers of a dead letter", h.Key))
		}
	}
	return nil
}

func edited(r *kgo.Record, edit *queuewire.JobEdit) *kgo.Record {
	changed := *r
	if edit.Value != nil {
		changed.Value = edit.Value
	}
	replaced := map[string]bool{}
	for _, h := range edit.Headers {
		replaced[h.Key] = true
	}
	changed.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return replaced[h.Key] })
	for _, h := range edit.Headers {
		if h.Value != nil {
			changed.Headers = append(changed.Headers, kgo.RecordHeader(h))
		}
	}
	return &changed
}
