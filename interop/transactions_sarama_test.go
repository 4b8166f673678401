package interop

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/fanfold/fanfold/interop/broker"
)

// copyWithSarama copies records in a consumer group, as TestTransactions asks for.
func copyWithSarama(t *testing.T, b *broker.Broker, from, to string, count int) {
	cfg := sarama.NewConfig()
	cfg.Version = sarama.MaxVersion
	cfg.Net.MaxOpenRequests = 1
	cfg.Producer.Idempotent, cfg.Producer.RequiredAcks, cfg.Producer.Return.Successes = true, sarama.WaitForAll, true
	cfg.Producer.Transaction.ID = from
	cfg.Consumer.IsolationLevel, cfg.Consumer.Offsets.Initial = sarama.ReadCommitted, sarama.OffsetOldest
	cfg.Consumer.Offsets.AutoCommit.Enable = false
	producer, err := sarama.NewSyncProducer([]string{b.Addr}, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	group, err := sarama.NewConsumerGroup([]string{b.Addr}, from, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer group.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := &saramaCopier{group: from, to: to, producer: producer, turn: make(chan struct{}, 1), left: count, done: cancel}
	for c.left > 0 && c.failed == nil && ctx.Err() == nil {
		if err := group.Consume(ctx, []string{from}, c); err != nil && ctx.Err() == nil {
			t.Fatal(err)
		}
	}
	if c.left > 0 || c.failed != nil {
		t.Fatalf("%d records are not copied: %v", c.left, c.failed)
	}
}

// saramaCopier handles the partitions of a group's member. They share one producer, so they take
// turns.
type saramaCopier struct {
	group, to string
	producer  sarama.SyncProducer
	turn      chan struct{}
	left      int
	rounds    int
	failed    error
	done      func() // ends the member
}

func (*saramaCopier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*saramaCopier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *saramaCopier) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case m, ok := <-claim.Messages():
			if !ok {
				return nil
			}
			c.turn <- struct{}{}
			err := c.take(s, m, claim.Messages())
			if err != nil {
				c.failed = err
			}
			if c.left == 0 || err != nil {
				c.done()
			}
			<-c.turn
		case <-s.Context().Done():
			return nil
		}
	}
}

// take copies a record, and up to nine more that are there. Every third time it aborts first.
func (c *saramaCopier) take(s sarama.ConsumerGroupSession, first *sarama.ConsumerMessage, more <-chan *sarama.ConsumerMessage) error {
	all := []*sarama.ConsumerMessage{first}
	for range 9 {
		select {
		case m, ok := <-more:
			if ok {
				all = append(all, m)
			}
		default:
		}
	}
	c.rounds++
	if c.rounds%3 == 1 {
		if err := errors.Join(c.begin(s, all), c.producer.AbortTxn()); err != nil {
			return err
		}
	}
	if err := errors.Join(c.begin(s, all), c.producer.CommitTxn()); err != nil {
		return err
	}
	c.left -= len(all)
	return nil
}

// begin begins a transaction with copies of these records, and the offset behind them.
func (c *saramaCopier) begin(s sarama.ConsumerGroupSession, all []*sarama.ConsumerMessage) error {
	if err := c.producer.BeginTxn(); err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	var copies []*sarama.ProducerMessage
	for _, m := range all {
		copies = append(copies, &sarama.ProducerMessage{Topic: c.to, Value: sarama.ByteEncoder(m.Value)})
	}
	if err := c.producer.SendMessages(copies); err != nil {
		return fmt.Errorf("send copies: %w", err)
	}
	last := all[len(all)-1]
	return c.producer.AddOffsetsToTxnWithGroupMetadata(map[string][]*sarama.PartitionOffsetMetadata{
		last.Topic: {{Partition: last.Partition, Offset: last.Offset + 1, LeaderEpoch: -1}},
	}, sarama.NewConsumerGroupMetadataFromSession(s, c.group, nil))
}
