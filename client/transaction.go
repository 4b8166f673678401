package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// AckWith acknowledges the message and publishes others, its results, as one unit: both happen, or
// neither does. It returns when that is certain.
//
//	func(ctx context.Context, order *client.Message) error {
//		return order.AckWith(ctx, client.Message{Topic: "invoices", Value: invoice(order)})
//	}
//
// If the worker or a broker fails, the message comes again and none of the results is seen. So each
// message has its results once, if their readers only read what is committed. New queues do that,
// older ones with the group config share.isolation.level=read_committed, and other consumers with
// isolation.level=read_committed.
//
// After an error nothing was published, and the message comes again, even if its handler returns
// nil. Only after [ErrUncertain] may both have happened; if not, the message comes again.
func (m *Message) AckWith(ctx context.Context, results ...Message) error {
	return AckAllWith(ctx, []*Message{m}, results...)
}

// AckAllWith is [Message.AckWith] for several messages that have results together. They may be from
// several queues, but must be of one [Client].
func AckAllWith(ctx context.Context, done []*Message, results ...Message) (err error) {
	var c *Client
	var group string
	for _, m := range done {
		if m.in == nil {
			return errNotDelivered
		}
		d, ok := m.in.source.(*delivery)
		if !ok {
			return errors.New("only a message from a queue can be acknowledged with its results, not one from a consumer group (SubscribeInOrder)")
		}
		if c != nil && c != d.part.member.client {
			return errors.New("the messages were delivered to several clients, and cannot be acknowledged together")
		}
		if len(results) > 0 && m.in.result.hasValue() {
			d.part.member.client.warnOfLostResult(m, "a transaction cannot record a job's result; publish the value as one of its messages")
		}
		c, group = d.part.member.client, d.part.member.group
	}
	if c == nil {
		return errors.New("there is no message to acknowledge")
	}
	if len(results) == 0 {
		for _, m := range done {
			m.Ack()
		}
		return waitAll(ctx, done)
	}
	defer func() {
		var undone uint32
		if err != nil {
			undone = 1
		}
		for _, m := range done {
			m.in.undone.Store(undone)
		}
	}()
	return c.transact(ctx, group, done, results)
}

// transact runs one transaction with a transactor of the pool.
func (c *Client) transact(ctx context.Context, group string, done []*Message, results []Message) error {
	for {
		t, err := c.transactors.take(c, group)
		if err != nil {
			return fmt.Errorf("begin a transaction: %w", err)
		}
		err = t.run(ctx, c, done, results)
		if errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			err = fmt.Errorf("%w; the user needs permission to write transactional-id %s*", err, strings.TrimSuffix(t.id, t.unique))
		}
		expired := t.expired
		c.transactors.giveBack(t)
		if !expired {
			return err
		}
	}
}

// waitAll returns the first error, but only after all messages are answered, so that no abort overtakes an ack.
func waitAll(ctx context.Context, all []*Message) (first error) {
	for _, m := range all {
		first = cmp.Or(first, m.Wait(ctx))
	}
	return first
}

// askIfHeld asks the brokers whether any of several messages is lost or stopped, and returns a function that waits for
// the responses. An aborted transaction costs each of its messages an attempt, so none may enter one that must fail.
func askIfHeld(ctx context.Context, all []*Message) (wait func() error) {
	var asked []*extension
	if len(all) > 1 {
		for _, m := range all {
			e := unchangedRenewal(m.in)
			m.in.source.(*delivery).request(e)
			asked = append(asked, e)
		}
	}
	return func() error {
		for _, e := range asked {
			// Other errors, such as that the group allows no renewals, say nothing about the message.
			if err := e.message.source.(*delivery).await(ctx, e); errors.Is(err, ErrLost) {
				return err
			}
		}
		return nil
	}
}

const (
	// transactionTime is after how long brokers abort a transaction whose client is gone. A
	// transaction begins when the work is done, so it is short.
	transactionTime = 10 * time.Second
	// endWithin is how long to wait for the answer to its end.
	endWithin = 15 * time.Second
)

// transaction is what brokers have to know of one to accept messages in it.
type transaction struct {
	id       string
	producer int64
	epoch    int16
}

// transactor is a producer of transactions. It has one at a time.
type transactor struct {
	id     string
	group  string // whose messages it accepts; the right to read the group covers the id
	unique string // the end of id
	kafka  *kgo.Client
	broken bool // it is not known whether its last transaction has ended
	reused bool // it has waited in the pool
	// expired says that the brokers forgot its id while it waited. Nothing was published or acknowledged then.
	expired bool
}

// transactors are those of a client. There are as many as had a transaction at the same time.
type transactors struct {
	mu   sync.Mutex
	free []*transactor
	name string // random, so that no other client has the ids
	made int
}

// take returns a free one, or makes one.
func (all *transactors) take(c *Client, group string) (*transactor, error) {
	all.mu.Lock()
	if at := slices.IndexFunc(all.free, func(t *transactor) bool { return t.group == group }); at >= 0 {
		t := all.free[at]
		all.free = slices.Delete(all.free, at, at+1)
		all.mu.Unlock()
		return t, nil
	}
	if all.name == "" {
		all.name = rand.Text()
	}
	all.made++
	t := &transactor{group: group, unique: fmt.Sprintf("%s-%d", all.name, all.made)}
	t.id = queuewire.WorkerID(group, t.unique)
	all.mu.Unlock()
	var err error
	t.kafka, err = c.newProducer(kgo.TransactionalID(t.id), kgo.TransactionTimeout(transactionTime), kgo.RetryBackoffFn(toCoordinator.Pause))
	return t, err
}

func (all *transactors) giveBack(t *transactor) {
	if t.broken || t.expired {
		t.kafka.Close()
		return
	}
	t.reused = true
	all.mu.Lock()
	defer all.mu.Unlock()
	all.free = append(all.free, t)
}

func (all *transactors) close() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, t := range all.free {
		t.kafka.Close()
	}
	all.free = nil
}

// run publishes results and accepts messages in a transaction.
func (t *transactor) run(ctx context.Context, c *Client, done []*Message, results []Message) error {
	if err := t.kafka.BeginTransaction(); err != nil {
		t.broken = true
		return fmt.Errorf("begin a transaction: %w", c.dials.explain(err))
	}
	held := askIfHeld(ctx, done)
	err := errors.Join(c.publishWith(ctx, t.kafka, results)...)
	t.expired = t.reused && errors.Is(err, kerr.InvalidProducerIDMapping)
	if err == nil {
		err = held()
	}
	if err == nil {
		err = t.accept(ctx, done)
	}
	// The end is waited for even if ctx ends, so that it is known.
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), endWithin)
	defer cancel()
	if err != nil {
		_ = t.kafka.AbortBufferedRecords(last)
		t.broken = t.kafka.EndTransaction(last, kgo.TryAbort) != nil || errors.Is(err, kerr.UnknownTopicID) // see remade
		return fmt.Errorf("nothing is published: %w", err)
	}
	if err = t.kafka.EndTransaction(last, kgo.TryCommit); err == nil {
		return nil
	}
	// If the commit did not arrive, this ends the transaction now, and not after its time-out.
	again, cancel := context.WithTimeout(context.WithoutCancel(ctx), endWithin)
	defer cancel()
	t.broken = t.kafka.EndTransaction(again, kgo.TryAbort) != nil
	if k := (*kerr.Error)(nil); errors.As(err, &k) && !k.Retriable && k != kerr.UnknownServerError {
		return fmt.Errorf("nothing is published: commit: %w", err)
	}
	return fmt.Errorf("commit a message with its results: %w: %w", ErrUncertain, c.dials.explain(err))
}

// accept has the brokers accept messages if the transaction commits.
func (t *transactor) accept(ctx context.Context, done []*Message) error {
	id, epoch, err := t.kafka.ProducerID(ctx)
	if err != nil {
		return err
	}
	in := &transaction{t.id, id, epoch}
	for i, m := range done {
		if !m.decide(verdict{kind: acceptIn, in: in}) {
			_ = waitAll(ctx, done[:i]) // the transaction is aborted anyway
			return fmt.Errorf("message %d of partition %d was acknowledged before, or is lost", m.Offset, m.Partition)
		}
	}
	return waitAll(ctx, done)
}
