//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// answers asks for the metadata.
func (kafkaProtocol) answers(ctx context.Context, address string, nodes int) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.RetryTimeout(time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	meta, err := kadm.NewClient(cl).BrokerMetadata(ctx)
	if err != nil {
		return err
	}
	if len(meta.Brokers) < nodes {
		return fmt.Errorf("it knows %d nodes of %d", len(meta.Brokers), nodes)
	}
	if meta.Controller < 0 {
		return errors.New("no controller yet")
	}
	return nil
}

// replicas is how many a topic has.
func (s *server) replicas() int { return min(3, len(s.nodes)) }

// requestTopic makes a topic and does not wait for its leaders. Its files go
// soon after it is deleted.
func (s *server) requestTopic(ctx context.Context, topic string, partitions int) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.seeds()...))
	if err != nil {
		return err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	admin.SetTimeoutMillis(int32(readyWithin.Milliseconds()))
	configs := map[string]*string{"file.delete.delay.ms": kadm.StringPtr("100")}
	if s.name() == kafkaSynced {
		configs["flush.messages"] = kadm.StringPtr("1")
	}
	_, err = admin.CreateTopic(ctx, int32(partitions), int16(s.replicas()), configs, topic)
	// A busy cluster goes on creating it after a time-out, and a request that is repeated finds it there.
	if err != nil && !errors.Is(err, kerr.RequestTimedOut) && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	return nil
}

// createTopic makes a topic and waits until all of it has leaders and, in a
// cluster, all replicas are in sync and every node knows of it.
func (kafkaProtocol) createTopic(ctx context.Context, s *server, topic string, partitions int) error {
	if err := s.requestTopic(ctx, topic, partitions); err != nil {
		return err
	}
	p, err := s.openPanel()
	if err != nil {
		return err
	}
	defer p.close()
	if err := p.until(ctx, "topic "+topic+" has no leaders", 20*time.Millisecond, func(ctx context.Context) error {
		return p.allLed(ctx, topic, partitions)
	}); err != nil || len(s.nodes) == 1 {
		return err
	}
	return p.whole(ctx)
}

func (kafkaProtocol) deleteTopic(ctx context.Context, s *server, topic string) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.seeds()...))
	if err != nil {
		return err
	}
	defer cl.Close()
	_, err = kadm.NewClient(cl).DeleteTopic(ctx, topic)
	if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return fmt.Errorf("delete topic %s: %w", topic, err)
	}
	return nil
}

// panel asks each node for what that node knows, afresh each time.
type panel struct {
	clients []*kgo.Client // by node, each knows only that one
}

// askWithin is how long a node may take to answer; a stopped one never does.
const askWithin = 5 * time.Second

func (s *server) openPanel() (*panel, error) {
	p := &panel{}
	for _, n := range s.nodes {
		cl, err := kgo.NewClient(kgo.SeedBrokers(n.address()), kgo.RequestTimeoutOverhead(askWithin), kgo.DisableClientMetrics())
		if err != nil {
			p.close()
			return nil, err
		}
		p.clients = append(p.clients, cl)
	}
	return p, nil
}

func (p *panel) close() {
	for _, cl := range p.clients {
		cl.Close()
	}
}

// ask sends a request to the node with an index, once.
func (p *panel) ask(ctx context.Context, index int, req kmsg.Request) (kmsg.Response, error) {
	return p.clients[index].SeedBrokers()[0].Request(ctx, req)
}

// metadata is of the topics, or of all without any.
func (p *panel) metadata(ctx context.Context, index int, topics ...string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		one := kmsg.NewMetadataRequestTopic()
		one.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, one)
	}
	answer, err := p.ask(ctx, index, req)
	if err != nil {
		return nil, err
	}
	resp := answer.(*kmsg.MetadataResponse)
	for _, t := range resp.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			return nil, fmt.Errorf("metadata of %s: %w", deref(t.Topic), err)
		}
	}
	return resp, nil
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// allLed fails unless every partition of a topic has a leader that answers.
func (p *panel) allLed(ctx context.Context, topic string, partitions int) error {
	meta, err := p.metadata(ctx, 0, topic)
	if err != nil {
		return err
	}
	led := map[int32][]int32{}
	known := 0
	for _, t := range meta.Topics {
		for _, part := range t.Partitions {
			if part.Leader < 0 {
				return fmt.Errorf("partition %d is led by node %d", part.Partition, part.Leader)
			}
			led[part.Leader] = append(led[part.Leader], part.Partition)
			known++
		}
	}
	if known != partitions {
		return fmt.Errorf("%d partitions of %d are known", known, partitions)
	}
	for leader, parts := range led {
		if err := p.leads(ctx, leader, topic, parts); err != nil {
			return err
		}
	}
	return nil
}

// leads fails unless a node answers as the leader of partitions.
func (p *panel) leads(ctx context.Context, leader int32, topic string, parts []int32) error {
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = topic
	for _, number := range parts {
		part := kmsg.NewListOffsetsRequestTopicPartition()
		part.Partition, part.Timestamp, part.CurrentLeaderEpoch = number, -1, -1
		t.Partitions = append(t.Partitions, part)
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID, req.Topics = -1, append(req.Topics, t)
	index := 0
	if len(p.clients) > 1 {
		index = int(leader) - 1
	}
	if index < 0 || index >= len(p.clients) {
		return fmt.Errorf("there is no node %d", leader)
	}
	answer, err := p.ask(ctx, index, req)
	if err != nil {
		return fmt.Errorf("ask node %d: %w", leader, err)
	}
	for _, t := range answer.(*kmsg.ListOffsetsResponse).Topics {
		for _, part := range t.Partitions {
			if err := kerr.ErrorForCode(part.ErrorCode); err != nil {
				return fmt.Errorf("node %d does not lead partition %d: %w", leader, part.Partition, err)
			}
		}
	}
	return nil
}

// allInSync fails unless every node knows all nodes, and a leader and all
// replicas in sync of every partition.
func (p *panel) allInSync(ctx context.Context) error {
	for i := range p.clients {
		meta, err := p.metadata(ctx, i)
		if err != nil {
			return fmt.Errorf("ask node %d: %w", i+1, err)
		}
		if len(meta.Brokers) < len(p.clients) {
			return fmt.Errorf("node %d knows %d nodes of %d", i+1, len(meta.Brokers), len(p.clients))
		}
		for _, t := range meta.Topics {
			if n := slices.IndexFunc(t.Partitions, func(part kmsg.MetadataResponseTopicPartition) bool {
				return part.ErrorCode != 0 || part.Leader < 0 || len(part.ISR) < len(part.Replicas)
			}); n >= 0 {
				part := t.Partitions[n]
				return fmt.Errorf("node %d: %s partition %d has leader %d, and of replicas %v in sync %v (%w)",
					i+1, deref(t.Topic), part.Partition, part.Leader, part.Replicas, part.ISR, kerr.ErrorForCode(part.ErrorCode))
			}
		}
	}
	return nil
}

// whole waits until allInSync.
func (p *panel) whole(ctx context.Context) error {
	return p.until(ctx, "not all replicas are in sync", 50*time.Millisecond, p.allInSync)
}

// until tries again until something holds.
func (p *panel) until(ctx context.Context, failure string, pause time.Duration, holds func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	var last error
	for {
		err := holds(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil {
			last = err
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("%s: %w: %w", failure, ctx.Err(), last)
		}
	}
}
