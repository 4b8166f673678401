package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Transactions has Load.Clients transactional producers. Each writes a transaction of so many
// records, spread evenly over the topic's partitions, commits it, and begins the next. Records
// of the Result are transactions. Ack is from the begin of a transaction to the answer to its
// commit. Commit is the part of it that begins when all records are handed to the client. It
// fails unless readers of committed records get exactly what was committed.
func Transactions(ctx context.Context, l Load, records int) (Result, error) {
	var counting atomic.Bool
	commits := NewTimings()
	inner := l.Watch
	l.Watch.Begin = func() { inner.begin(); counting.Store(true) }
	l.Watch.End = func() { counting.Store(false); inner.end() }
	l.RoundRobin = true
	var producers []*transactor
	result, err := ExchangeWith(ctx, l, func(_ context.Context, number int) (Exchanger, error) {
		one := l
		one.transactionalID = fmt.Sprintf("%s-%d", l.Topic, number)
		client, err := one.newProducer()
		if err != nil {
			return nil, err
		}
		t := &transactor{client: client, number: number, values: make([][]byte, records), counting: &counting, commits: commits}
		producers = append(producers, t)
		// The first transaction also finds the coordinator, which may still make its topic.
		return t, t.Exchange(make([]byte, l.RecordBytes))
	})
	if err != nil {
		return result, err
	}
	result.Commit, result.Acked = commits.Distribution(), &Sum{}
	for _, t := range producers {
		result.Acked.Join(t.sum)
	}
	readers := append(l.Options[:len(l.Options):len(l.Options)], kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	return result, Verify(ctx, l.Brokers, l.Topic, *result.Acked, readers...)
}

// transactor writes one transaction in each exchange.
type transactor struct {
	client   *kgo.Client
	number   int
	sent     int64
	values   [][]byte
	sum      Sum // of what was committed
	counting *atomic.Bool
	commits  *Timings
}

func (t *transactor) Exchange(value []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	if err := t.client.BeginTransaction(); err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	var written kgo.FirstErrPromise
	for i := range t.values {
		t.values[i] = append(t.values[i][:0], value...)
		stamp(t.values[i], time.Now(), t.number, t.sent)
		t.sent++
		t.client.Produce(ctx, &kgo.Record{Value: t.values[i]}, written.Promise())
	}
	began := time.Now()
	if err := errors.Join(t.client.Flush(ctx), written.Err()); err != nil {
		return fmt.Errorf("write a transaction: %w", err)
	}
	if err := t.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	if t.counting.Load() {
		t.commits.Add(time.Since(began))
	}
	for _, v := range t.values {
		t.sum.Add(v)
	}
	return nil
}

func (t *transactor) Close() error {
	t.client.Close()
	return nil
}
