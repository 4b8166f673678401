//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/protocol/record"
)

// A probe asks a broker to write one record, in a request of its own, without
// the retries that hide its answers.
type probe struct {
	l      *load
	server *server
	client *kgo.Client
	number uint32
	seq    uint64
}

func (l *load) newProbe(s *server) *probe {
	l.t.Helper()
	return &probe{l: l, server: s, client: s.client(), number: l.clients.Add(1)}
}

// try writes to partition 0 of a topic and returns the broker's error, with its
// message.
func (p *probe) try(ctx context.Context, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	topics, err := kadm.NewClient(p.client).ListTopics(ctx, topic)
	if err != nil {
		return err
	}
	return p.tryAt(ctx, p.client, topic, topics[topic].ID, 5*time.Second)
}

// tryAt is try, of a topic with an id, at whatever sends requests.
func (p *probe) tryAt(ctx context.Context, at kmsg.Requestor, topic string, id kadm.TopicID, within time.Duration) error {
	p.seq++
	op := history.Op{Kind: history.Produce, Client: p.number, Topic: topic, Value: history.ValueOf(p.number, p.seq), Start: p.l.history.Now()}
	req, err := p.request(topic, id, op.Value, within)
	if err != nil {
		return err
	}
	resp, err := req.RequestWith(ctx, at)
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = fmt.Errorf("%d topics in the answer", len(resp.Topics))
	}
	if err != nil {
		op.Outcome, op.Offset = history.Unknown, -1
		p.l.history.Append(op)
		return err
	}
	answer := resp.Topics[0].Partitions[0]
	op.Offset = answer.BaseOffset
	if err = kerr.ErrorForCode(answer.ErrorCode); err != nil {
		op.Outcome, op.Offset = history.Unknown, -1
		message := "without a message"
		if answer.ErrorMessage != nil {
			message = *answer.ErrorMessage
		}
		err = fmt.Errorf("%w: %s", err, message)
	}
	p.l.history.Append(op)
	return err
}

func (p *probe) request(topic string, id kadm.TopicID, v history.Value, within time.Duration) (*kmsg.ProduceRequest, error) {
	builder, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return nil, err
	}
	builder.Append(time.Now().UnixMilli(), nil, history.AppendPayload(nil, v, 200<<10), nil)
	batch, err := builder.Build(nil)
	if err != nil {
		return nil, err
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, int32(within.Milliseconds())
	t, partition := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
	t.Topic, t.TopicID = topic, id
	partition.Records = batch
	t.Partitions = append(t.Partitions, partition)
	req.Topics = append(req.Topics, t)
	return req, nil
}
