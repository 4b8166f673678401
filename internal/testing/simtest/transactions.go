package simtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// Topics to which clients write transactions over several partitions. Others write there
// without a transaction. Readers of committed records follow, some of them on replicas that do
// not lead. In the end package listappend checks what all of them saw.

// transactionTimeout is how long a transaction may be open. After a pause, the clock of a node may
// be slow by up to clockBehind, so a transaction may be aborted that much too early.
const (
	transactionTimeout = 5 * time.Second
	clockBehind        = 3500 * time.Millisecond
)

// transactionTopics are the topics in which there are transactions.
func transactionTopics() []*Topic {
	return []*Topic{
		{Name: "ledger", Partitions: 2, Transactions: true, Shortened: true, Configs: map[string]string{"segment.ms": segmentMillis}},
		{Name: "copies", Partitions: 1, Transactions: true, Configs: map[string]string{"segment.ms": "3600000"}},
	}
}

// segmentMillis is how long the segments of a shortened topic are written to.
const segmentMillis = "2000"

// shorten writes records to each partition, and deletes them with their segment.
func (w *workload) shorten(ctx context.Context, client *Client, t *Topic) error {
	builder, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return err
	}
	p := &producer{w: w, client: client, rng: w.derive(), topics: []*Topic{t}, acks: -1, builder: builder, history: w.newProducer()}
	for written := range shortenedBy {
		if written > 0 {
			wait.For(ctx, 3*time.Second) // until the segment is full
		}
		for number := range t.Partitions {
			one := p.batchOf(place{t, number}, 1)
			for !p.attempt(ctx, []*sent{one}) {
				if !wait.For(ctx, 50*time.Millisecond) {
					return fmt.Errorf("write to %s: %w", t.Name, ctx.Err())
				}
			}
		}
	}
	for number := range t.Partitions {
		for w.deleteRecords(ctx, client, place{t, number}, shortenedBy) != nil {
			if !wait.For(ctx, 50*time.Millisecond) {
				return fmt.Errorf("delete the first records of %s: %w", t.Name, ctx.Err())
			}
		}
	}
	return nil
}

// transactional returns the topics in which there are transactions.
func (w *workload) transactional() (all []*Topic) {
	for _, t := range w.topics {
		if t.Transactions {
			all = append(all, t)
		}
	}
	return all
}

// transactionLog is what clients did and saw, for the checker of transactions.
type transactionLog struct {
	mu      sync.Mutex
	history listappend.History
	owners  map[producerLife]string
}

// producerLife is a producer id with an epoch. Only one client may ever get it.
type producerLife struct {
	id    int64
	epoch int16
}

func newTransactionLog() *transactionLog {
	return &transactionLog{history: listappend.History{Final: map[listappend.List]*listappend.Final{}}, owners: map[producerLife]string{}}
}

func (l *transactionLog) begin(t *listappend.Transaction) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.history.Transactions = append(l.history.Transactions, t)
}

func (l *transactionLog) read(r listappend.Read) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.history.Reads = append(l.history.Reads, r)
}

// final returns what is there in the end, and whether it was read before.
func (l *transactionLog) final(of listappend.List) (f *listappend.Final, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f, known = l.history.Final[of]; !known {
		f = &listappend.Final{Committed: map[string]int64{}}
		l.history.Final[of] = f
	}
	return f, known
}

// own notes who got a producer's id and epoch, and returns who had them already.
func (l *transactionLog) own(p producerLife, client string) (other string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	other = l.owners[p]
	l.owners[p] = client
	return other
}

// write writes the whole history as text.
func (l *transactionLog) write(out io.Writer) error {
	var errs []error
	line := func(what string, v any) {
		_, err := fmt.Fprintf(out, "%s %+v\n", what, v)
		errs = append(errs, err)
	}
	for _, t := range l.history.Transactions {
		line("transaction", *t)
	}
	for _, r := range l.history.Reads {
		line("read", r)
	}
	for of, f := range l.history.Final {
		line("final "+of.String(), *f)
	}
	return errors.Join(errs...)
}

// transactorKinds has the different ways to write transactions. Those with the same
// transactional id take it away from each other.
var transactorKinds = []transactor{
	{id: "writer"},
	{id: "writer", old: true},
	{id: "steady"},
	{id: "steady-old", old: true},
	{id: "copier", group: "copiers"},
	{id: "copier", group: "copiers"},
	{id: "copier-old", group: "old-copiers", old: true},
}

// startTransactions lets clients write transactions, and others read them, until ctx ends.
func (w *workload) startTransactions(ctx context.Context, run func(func())) {
	topics := w.transactional()
	if len(topics) == 0 {
		return
	}
	tenures := map[string]*tenure{}
	for _, kind := range transactorKinds {
		x := kind
		x.w, x.client, x.rng = w, w.newClient(), w.derive()
		rival := tenures[x.id] != nil
		if !rival {
			tenures[x.id] = &tenure{}
		}
		x.tenure = tenures[x.id]
		builder, err := record.NewBuilder(record.None, 0)
		if err != nil {
			panic(fmt.Sprintf("simtest: %v", err))
		}
		x.producer = &producer{
			w: w, client: x.client, rng: x.rng, topics: topics, builder: builder, acks: -1, idempotent: true,
			transactionalID: x.id, oldProtocol: x.old, history: w.newProducer(),
		}
		if x.group != "" {
			x.from = place{topics[0], 0}
			x.reader = w.newCommittedReader(x.client, x.from.topic, x.from.partition)
		}
		run(func() { x.run(ctx, rival) })
	}
	for _, t := range topics {
		for _, rack := range []string{"", rackOf(1), rackOf(2)} {
			c := w.newCommittedReader(w.newClient(), t, t.numbers()...)
			c.rack = rack
			run(func() { c.run(ctx, 40*time.Millisecond) })
		}
	}
}

// numbers returns the numbers of all partitions.
func (t *Topic) numbers() (all []int32) {
	for number := range t.Partitions {
		all = append(all, number)
	}
	return all
}

// readTakenOffsets asks for the offsets that groups have committed in transactions.
func (w *workload) readTakenOffsets(ctx context.Context) error {
	topics := w.transactional()
	if len(topics) == 0 {
		return nil
	}
	client := w.newClient()
	defer client.Close()
	from := place{topics[0], 0}
	final, _ := w.transactions.final(listOf(from))
	for _, kind := range transactorKinds {
		if kind.group == "" {
			continue
		}
		x := &transactor{w: w, client: client, rng: w.derive(), id: kind.id, group: kind.group, from: from, tenure: &tenure{}}
		offset, err := x.committedOffset(ctx)
		if err != nil {
			return fmt.Errorf("ask for the offset of %s: %w", kind.group, err)
		}
		final.Committed[kind.group] = max(offset, final.Start)
	}
	return nil
}
