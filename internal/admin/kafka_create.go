package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
)

// createWithKafkaRequests is CreateQueue for Apache Kafka, and for a group name over 255 bytes.
func createWithKafkaRequests(ctx context.Context, c *Client, spec queuewire.Spec) (*queuewire.Made, error) {
	made, err := queuemake.InSteps(ctx, explaining{c}, spec)
	if err != nil {
		return nil, explainMaking(spec.Queue, err)
	}
	if !made.Existed && !spec.DryRun && !slices.ContainsFunc(made.Created, func(t queuewire.Topic) bool { return t.Name == spec.Topic }) {
		// The queue is made, whether its jobs can be counted or not.
		told, _ := queueOfGroup(ctx, c, queuewire.Describe{Queue: spec.Queue})
		if s, _ := jobs.StateOf(&told); s != nil && s.Ready != nil {
			made.Jobs = new(s.Unfinished())
		}
	}
	return made, nil
}

// explaining sends requests, and says in readable form why one got no answer.
type explaining struct{ c *Client }

func (e explaining) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	send := e.c.groups.Request
	if key := kmsg.Key(req.Key()); key == kmsg.DescribeShareGroupOffsets || key == kmsg.ListOffsets {
		send = e.c.read
	}
	resp, err := send(ctx, req)
	if err == nil || errors.As(err, new(*kerr.Error)) {
		return resp, err
	}
	return resp, e.c.Explain(ctx, "", err)
}

// explainMaking words an error of queuemake for the command line.
func explainMaking(q Queue, err error) error {
	if errors.Is(err, ErrInterrupted) {
		return ErrInterrupted
	}
	if f, ok := errors.AsType[*queuewire.Failure](err); ok {
		return explainFailure(q, f)
	}
	r, ok := errors.AsType[*queuemake.Refusal](err)
	switch {
	case !ok:
		return err
	case r.Topic != "":
		return TopicError(r.Topic, r.Err, r.Message)
	case errors.Is(r.Err, kerr.GroupAuthorizationFailed):
		return GroupError(r.Group, r.Err, r.Message)
	}
	return &refusal{text: r.Doing + ": " + ProtocolText(r.Err, r.Message), err: r.Err}
}
