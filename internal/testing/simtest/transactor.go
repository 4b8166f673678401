package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/listappend"
	"github.com/fanfold/fanfold/internal/wait"
)

// transactor writes transactions over several partitions. It commits most of them, aborts some,
// and dies in the middle of others. If it is of a group, it takes records from a partition, and
// commits how far it is in the same transaction.
type transactor struct {
	w        *workload
	client   *Client
	rng      *rand.Rand
	producer *producer
	id       string // transactional id
	old      bool   // it speaks the protocol from before KIP-890
	tenure   *tenure

	group  string // empty: it takes nothing
	from   place
	reader *consumer
	taken  int64 // offset that the group has committed

	nodes map[string]int32 // coordinators that are known, by key
	count int              // transactions so far
	turn  int              // number of the InitProducerId with which this one has the id
	began time.Time        // the present transaction
	added bool             // a partition is in it for certain
	died  bool
	doubt bool // a request was not answered, and may still be carried out
}

// run writes transactions until ctx ends. A rival waits before it takes the id.
func (x *transactor) run(ctx context.Context, rival bool) {
	defer x.client.Close()
	x.nodes = map[string]int32{}
	for ctx.Err() == nil {
		if rival {
			wait.For(ctx, time.Duration(x.rng.ExpFloat64()*float64(4*time.Second)))
		}
		if !x.begin(ctx) {
			wait.For(ctx, 100*time.Millisecond)
			continue
		}
		for ctx.Err() == nil && x.transact(ctx) {
			wait.For(ctx, time.Duration(x.rng.ExpFloat64()*float64(100*time.Millisecond)))
		}
		fenced := errors.Is(x.producer.refused, kerr.ProducerFenced) || errors.Is(x.producer.refused, kerr.InvalidProducerEpoch)
		rival = fenced || x.died && x.rng.IntN(2) == 0 // its transaction may go over its time
	}
}

// begin takes the transactional id over, and finds out where the group is.
func (x *transactor) begin(ctx context.Context) bool {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.SetVersion(initProducerIDVersion)
	req.TransactionalID, req.TransactionTimeoutMillis = &x.id, int32(transactionTimeout/time.Millisecond)
	req.ProducerID, req.ProducerEpoch = -1, -1
	turn := x.tenure.ask()
	a := x.ask(ctx, transactionCoordinator, x.id, req, func(r kmsg.Response) int16 { return r.(*kmsg.InitProducerIDResponse).ErrorCode })
	x.tenure.answered(a.maybe)
	if a.err != nil {
		x.unexpected("InitProducerId", a.err)
		return false
	}
	x.turn, x.doubt, x.producer.refused = turn, false, nil
	got := a.resp.(*kmsg.InitProducerIDResponse)
	x.goOn(got.ProducerID, got.ProducerEpoch)
	if x.group == "" {
		return true
	}
	var err error
	if x.taken, err = x.committedOffset(ctx); x.from.topic.Shortened {
		x.taken = max(x.taken, shortenedBy)
	}
	return err == nil
}

// goOn notes the producer's id and epoch. Each epoch begins at sequence 0.
func (x *transactor) goOn(id int64, epoch int16) {
	me := fmt.Sprintf("client %d after %d transactions", x.client.Number, x.count)
	if other := x.w.transactions.own(producerLife{id, epoch}, me); other != "" {
		x.w.complain("%s of %s gets the producer id %d with epoch %d, which %s has", me, x.id, id, epoch, other)
	}
	x.producer.id, x.producer.epoch, x.producer.next = id, epoch, map[place]int32{}
}

// transact writes one transaction. It returns false if the transactional id has to be taken
// again.
func (x *transactor) transact(ctx context.Context) bool {
	x.count++
	t := &listappend.Transaction{Name: fmt.Sprintf("%s %d of client %d", x.id, x.count, x.client.Number), LastAppend: map[listappend.List]int64{}}
	x.began, x.added, x.died, x.producer.refused = time.Now(), false, false, nil
	if x.group != "" && !x.take(ctx, t) {
		return true
	}
	x.w.transactions.begin(t)
	for range 1 + x.rng.IntN(3) {
		if x.died = x.rng.IntN(200) == 0; x.died {
			return false
		}
		if !x.append(ctx, t) {
			return x.producer.id >= 0 && (x.added || !x.old) && x.end(ctx, t, false)
		}
	}
	if len(t.Taken) > 0 && !x.commitOffset(ctx, t.Taken[0].To) {
		return x.end(ctx, t, false)
	}
	return x.end(ctx, t, x.rng.IntN(5) > 0)
}

// take reads what the group has not taken yet. It returns false if there is nothing.
func (x *transactor) take(ctx context.Context, t *listappend.Transaction) bool {
	x.reader.seek(x.from.partition, x.taken)
	x.reader.committed.records = nil
	x.reader.round(ctx)
	got := x.reader.committed.records
	if len(got) == 0 {
		return false
	}
	taken := listappend.Taken{Group: x.group, List: listOf(x.from), From: x.taken, To: x.reader.at[x.from.partition].offset}
	for _, r := range got {
		taken.Values = append(taken.Values, r.Value)
	}
	t.Taken = append(t.Taken, taken)
	return true
}

// append sends a batch to each of some partitions, and reports whether all are written.
func (x *transactor) append(ctx context.Context, t *listappend.Transaction) bool {
	batches := x.producer.batches()
	if x.old && !x.addPartitions(ctx, batches) {
		return false
	}
	for _, s := range batches {
		for i := range s.count {
			t.Appends = append(t.Appends, listappend.Append{List: listOf(s.place), Value: s.value(i)})
		}
	}
	x.producer.sendAll(ctx, batches)
	all := true
	for _, s := range batches {
		x.doubt = x.doubt || s.maybe
		if all = all && s.acked; s.acked {
			t.LastAppend[listOf(s.place)] = s.start
		}
	}
	if err := x.producer.refused; err != nil {
		x.unexpected("Produce", err)
	}
	return all
}

// addPartitions asks the coordinator to add partitions to the transaction.
func (x *transactor) addPartitions(ctx context.Context, batches []*sent) bool {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.SetVersion(addPartitionsVersion)
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = x.id, x.producer.id, x.producer.epoch
	t := kmsg.NewAddPartitionsToTxnRequestTopic()
	t.Topic = batches[0].topic.Name
	for _, s := range batches {
		t.Partitions = append(t.Partitions, s.partition)
	}
	req.Topics = append(req.Topics, t)
	a := x.ask(ctx, transactionCoordinator, x.id, req, func(r kmsg.Response) int16 {
		return r.(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
	})
	x.added = x.added || a.err == nil
	return x.well("AddPartitionsToTxn", a)
}

// commitOffset commits the group's offset in the transaction.
func (x *transactor) commitOffset(ctx context.Context, offset int64) bool {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.SetVersion(txnOffsetAddsVersion)
	if x.old {
		req.SetVersion(txnOffsetOldVersion)
		add := kmsg.NewPtrAddOffsetsToTxnRequest()
		add.SetVersion(addOffsetsVersion)
		add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = x.id, x.producer.id, x.producer.epoch, x.group
		a := x.ask(ctx, transactionCoordinator, x.id, add, func(r kmsg.Response) int16 { return r.(*kmsg.AddOffsetsToTxnResponse).ErrorCode })
		if !x.well("AddOffsetsToTxn", a) {
			return false
		}
	}
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = x.id, x.producer.id, x.producer.epoch
	req.Group, req.Generation = x.group, -1
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset = x.from.partition, offset
	t := kmsg.NewTxnOffsetCommitRequestTopic()
	t.Topic = x.from.topic.Name
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	a := x.ask(ctx, groupCoordinator, x.group, req, func(r kmsg.Response) int16 {
		return r.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	return x.well("TxnOffsetCommit", a)
}

// end commits or aborts the transaction. It returns false if the transactional id has to be
// taken again.
func (x *transactor) end(ctx context.Context, t *listappend.Transaction, commit bool) bool {
	req := kmsg.NewPtrEndTxnRequest()
	req.SetVersion(endTxnRaisesVersion)
	if x.old {
		req.SetVersion(endTxnOldVersion)
	}
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = x.id, x.producer.id, x.producer.epoch, commit
	if commit {
		t.Outcome, t.AskedToCommit = listappend.Unknown, x.w.history.Now()
	}
	a := x.ask(ctx, transactionCoordinator, x.id, req, func(r kmsg.Response) int16 { return r.(*kmsg.EndTxnResponse).ErrorCode })
	if !x.well("EndTxn", a) {
		if commit && !a.maybe {
			t.Outcome = listappend.Aborted
		}
		return false
	}
	if commit {
		t.Outcome = listappend.Committed
		for _, taken := range t.Taken {
			x.taken = taken.To
		}
		x.w.made("transactions committed", place{})
	}
	if x.old {
		return !x.doubt // what was not answered might come into the next transaction
	}
	got := a.resp.(*kmsg.EndTxnResponse)
	x.goOn(got.ProducerID, got.ProducerEpoch)
	return true
}

// committedOffset asks where the group is. It waits until no transaction may change that.
func (x *transactor) committedOffset(ctx context.Context) (int64, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.SetVersion(offsetFetchVersion)
	req.RequireStable = true
	t := kmsg.NewOffsetFetchRequestGroupTopic()
	t.Topic, t.Partitions = x.from.topic.Name, []int32{x.from.partition}
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group, g.Topics = x.group, append(g.Topics, t)
	req.Groups = append(req.Groups, g)
	a := x.ask(ctx, groupCoordinator, x.group, req, func(r kmsg.Response) int16 {
		got := r.(*kmsg.OffsetFetchResponse).Groups[0]
		if got.ErrorCode != 0 {
			return got.ErrorCode
		}
		return got.Topics[0].Partitions[0].ErrorCode
	})
	if a.err != nil {
		x.unexpected("OffsetFetch", a.err)
		return 0, a.err
	}
	return max(a.resp.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset, 0), nil
}

// Kinds of coordinators in FindCoordinator.
const (
	groupCoordinator       int8 = 0
	transactionCoordinator int8 = 1
)

// answer is the result of a request that was perhaps sent several times.
type answer struct {
	resp  kmsg.Response
	err   error // a *kerr.Error, or that there was no good answer in time
	maybe bool  // an attempt that was not answered well may have been carried out, or will be
}

// ask sends a request to a coordinator until the answer is not to try again.
func (x *transactor) ask(ctx context.Context, kind int8, key string, req kmsg.Request, code func(kmsg.Response) int16) (a answer) {
	for began := time.Now(); ; {
		var node int32
		if node, a.err = x.coordinator(ctx, kind, key); a.err == nil {
			x.w.count(&x.w.requests)
			a.resp, a.err = x.client.Ask(ctx, node, req, askTimeout+time.Second)
			if a.err != nil {
				x.w.count(&x.w.failedAsks)
				a.maybe = a.maybe || !errors.Is(a.err, errNotSent)
				delete(x.nodes, key)
			} else if a.err = kerr.ErrorForCode(code(a.resp)); a.err == nil {
				return a
			}
		}
		var refused *kerr.Error
		switch {
		case errors.Is(a.err, kerr.ConcurrentTransactions):
			x.w.refused(a.err)
		case errors.As(a.err, &refused):
			if !refused.Retriable {
				return a
			}
			x.w.refused(a.err)
			a.maybe = true
			delete(x.nodes, key)
		}
		if time.Since(began) > giveUp || !wait.For(ctx, time.Duration(20+x.rng.IntN(80))*time.Millisecond) {
			a.err = fmt.Errorf("no answer but: %v", a.err)
			return a
		}
	}
}

// coordinator returns the coordinator of a key. If it is not known, it asks any node.
func (x *transactor) coordinator(ctx context.Context, kind int8, key string) (int32, error) {
	if node := x.nodes[key]; node > 0 {
		return node, nil
	}
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.SetVersion(findCoordinatorVersion)
	req.CoordinatorType, req.CoordinatorKeys = kind, []string{key}
	resp, err := x.client.Ask(ctx, x.client.anyNode(), req, askTimeout)
	if err != nil {
		x.w.count(&x.w.failedAsks)
		return 0, errors.Join(errNotSent, err)
	}
	got := resp.(*kmsg.FindCoordinatorResponse).Coordinators[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		x.w.refused(err)
		return 0, errNotSent
	}
	if x.nodes == nil {
		x.nodes = map[string]int32{}
	}
	x.nodes[key] = got.NodeID
	return got.NodeID, nil
}

// well reports whether a request was carried out.
func (x *transactor) well(what string, a answer) bool {
	x.doubt = x.doubt || a.maybe
	if a.err != nil {
		x.producer.refused = a.err
		x.unexpected(what, a.err)
	}
	return a.err == nil
}

// endsTransaction reports whether a producer that is told this can only abort, or begin anew.
func endsTransaction(err error) bool {
	for _, known := range []error{
		kerr.ProducerFenced, kerr.InvalidProducerEpoch, kerr.InvalidTxnState, kerr.InvalidProducerIDMapping, kerr.TransactionAbortable,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}

// unexpected complains about an error that this client had no reason to get.
func (x *transactor) unexpected(what string, err error) {
	var refused *kerr.Error
	if !errors.As(err, &refused) {
		return
	}
	if !endsTransaction(err) {
		x.w.complain("%s of %s is answered: %v", what, x.id, err)
	}
	if lasted := time.Since(x.began); lasted < transactionTimeout-clockBehind && x.tenure.undisputed(x.turn) {
		x.w.complain("%s of %s is answered: %v, %v after its transaction began, and nobody else has taken the id", what, x.id, err, lasted)
	}
}

// tenure says who has a transactional id, as far as can be known from outside.
type tenure struct {
	mu     sync.Mutex
	turns  int // times that somebody asked for it
	asking int // of these not answered yet
	lost   time.Time
}

// ask notes that somebody asks for the id, and returns the number of that.
func (t *tenure) ask() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.turns++
	t.asking++
	return t.turns
}

// answered notes the end of that. If an attempt was not answered, it may be carried out later.
func (t *tenure) answered(maybe bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asking--
	if maybe || t.asking > 0 {
		t.lost = time.Now()
	}
}

// lateAtMost is how long a request may be on its way.
const lateAtMost = 20 * time.Second

// undisputed reports whether nobody can have taken the id since that turn.
func (t *tenure) undisputed(turn int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.turns == turn && t.asking == 0 && time.Since(t.lost) > lateAtMost
}
