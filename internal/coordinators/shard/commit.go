package shard

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// batch holds records that are proposed together, and what to do when they are committed.
type batch struct {
	wake    waker
	records []machine.Record // all of the same transaction, or of none
	bytes   int              // approximate size of the records
	then    afterCommit
	outcome atomic.Pointer[partition.ProduceResult]
}

// afterCommit is the work that waits for a batch to be committed.
type afterCommit struct {
	answers []machine.Answer
	calls   []any
	drop    int64 // records below this offset may be deleted
}

// batchBytes is the size limit of a batch. Only a single large step can exceed it.
const batchBytes = 512 << 10

// MaxGatheredBytes limits the records that wait to be proposed. Above it, only urgent requests are
// accepted. Limiting the requests would not be enough, because a request can produce records of
// hundreds of times its size.
const MaxGatheredBytes = 32 << 20

// recordOverhead is the approximate size of a record, or of one of its headers, without key
// and value.
const recordOverhead = 20

func sizeOf(r *machine.Record) int {
	n := len(r.Key) + len(r.Value) + recordOverhead
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value) + recordOverhead
	}
	return n
}

// gather adds a step's records to those that are proposed next. They stay in one batch,
// unless they are too many for that. The caller holds mu.
func (s *core) gather(records []machine.Record) {
	bytes := 0
	for i := range records {
		n := sizeOf(&records[i])
		if i > 0 && (record.HeaderBytes+bytes+n > s.cfg.MaxBatchBytes || !together(&records[i-1], &records[i])) {
			s.gather(records[:i])
			s.gather(records[i:])
			return
		}
		bytes += n
	}
	var b *batch
	if n := len(s.mu.gathered); n > 0 && s.mu.gathered[n-1].canAdd(&records[0], bytes) {
		b = s.mu.gathered[n-1]
	} else {
		b = &batch{wake: s.wake}
		s.mu.gathered = append(s.mu.gathered, b)
	}
	b.records = append(b.records, records...)
	b.bytes += bytes
}

// canAdd reports whether records of that size, the first of which is r, fit into the batch.
func (b *batch) canAdd(r *machine.Record, bytes int) bool {
	return b.bytes+bytes <= batchBytes && together(&b.records[0], r)
}

// together reports whether two records may be in one batch. A batch belongs to one transaction
// or to none, and each marker has a batch of its own.
func together(a, b *machine.Record) bool {
	if a.Marker != nil || b.Marker != nil || (a.Producer == nil) != (b.Producer == nil) {
		return false
	}
	return a.Producer == nil || *a.Producer == *b.Producer
}

// await holds back a step's answers and calls until all records so far are committed, because the
// step may have depended on any of them. The caller holds mu.
func (s *core) await(out *machine.Effects) {
	for _, a := range out.Answers {
		delete(s.mu.parked, a.Token)
	}
	var last *batch
	if n := len(s.mu.gathered); n > 0 {
		last = s.mu.gathered[n-1]
	} else if n := len(s.mu.inFlight); n > 0 {
		last = s.mu.inFlight[n-1]
	} else {
		s.runAfterCommit(afterCommit{out.Answers, out.Calls, out.Drop})
		return
	}
	last.then.answers = append(last.then.answers, out.Answers...)
	last.then.calls = append(last.then.calls, out.Calls...)
	last.then.drop = max(last.then.drop, out.Drop)
}

// runAfterCommit sends the answers, starts the calls and deletes the old records that waited for a
// commit.
func (s *core) runAfterCommit(c afterCommit) {
	for _, a := range c.answers {
		a.Token.Answered(a.Answer)
	}
	for _, call := range c.calls {
		s.cfg.Call(call)
	}
	if c.drop > s.cfg.Replica.LogStartOffset() {
		s.cfg.Replica.DeleteRecords(c.drop, func(_ int64, err error) {
			if err != nil { // this machine or its successor will request the deletion again
				s.cfg.Logger.Info("records that are no longer needed could not be deleted; it will be tried again", "below", c.drop, "error", err)
			}
		})
	}
}

// gatheredBytes returns the approximate size of the records that have not been proposed
// yet. The caller holds mu.
func (s *core) gatheredBytes() int {
	n := 0
	for _, b := range s.mu.gathered {
		n += b.bytes
	}
	return n
}

// end returns the offset that the next record of a step will get. The caller holds mu.
func (s *core) end() int64 {
	end := s.mu.next
	for _, b := range s.mu.inFlight {
		end += int64(len(b.records))
	}
	for _, b := range s.mu.gathered {
		end += int64(len(b.records))
	}
	return end
}

// beforeNext keeps f for yield, if a batch is in flight.
func (s *core) beforeNext(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.inFlight) == 0 {
		return false
	}
	s.mu.beforeNext = append(s.mu.beforeNext, f)
	return true
}

// propose sends gathered batches to the log, up to batchBytes at a time. Several small batches go
// together: each transaction needs its own batch, and they should share a sync. The caller holds
// mu.
func (s *core) propose() {
	bytes := 0
	for len(s.mu.gathered) > 0 {
		b := s.mu.gathered[0]
		if bytes += b.bytes; len(s.mu.inFlight) > 0 && bytes > batchBytes {
			return
		}
		s.mu.gathered[0] = nil
		s.mu.gathered = s.mu.gathered[1:]
		s.mu.inFlight = append(s.mu.inFlight, b)
		s.send(b)
		if r := b.outcome.Load(); r != nil && r.Err != nil {
			return // later batches depend on the failed one, and must not be written
		}
	}
}

// send proposes a batch. Its result may arrive during the call, and is always handled by the
// goroutine of Run. The caller holds mu.
func (s *core) send(b *batch) {
	if m := b.records[0].Marker; m != nil {
		s.cfg.Replica.(Transactional).EndTransaction(s.mu.epoch, m.Marker, m.Version, 0, b)
		return
	}
	data, err := b.encode(s.cfg.Clock.Now().UnixMilli())
	if err != nil {
		b.Produced(0, partition.ProduceResult{Err: err})
		return
	}
	s.cfg.Batches.Inc()
	s.cfg.Records.Add(float64(len(b.records)))
	s.cfg.Replica.ProduceIn(s.mu.epoch, data, partition.AcksAll, 0, b)
}

func (b *batch) encode(now int64) ([]byte, error) {
	build, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return nil, err
	}
	if p := b.records[0].Producer; p != nil {
		build.SetProducer(p.ID, p.Epoch, -1)
		build.SetTransactional()
	}
	for _, r := range b.records {
		build.Append(now, r.Key, r.Value, r.Headers)
	}
	return build.Build(make([]byte, 0, b.bytes+record.HeaderBytes))
}

// Produced gets the result of the batch (partition.ProduceSink). propose may call it while
// it holds the shard's mutex.
func (b *batch) Produced(_ int, r partition.ProduceResult) {
	b.outcome.Store(&r)
	b.wake.Advanced(0)
}

// Released says that the batch's bytes are no longer read.
func (b *batch) Released(int) {}

// steppingDownPause is how long a shard waits before it leads again in an epoch in which a batch
// failed with "not the leader". A leader that steps down refuses batches shortly before it stops
// serving. Without the pause, a machine that writes in Activate would be rebuilt and discarded in a
// busy loop during that time.
const steppingDownPause = 10 * time.Millisecond

// finish handles the results that have arrived for batches in flight, in their order.
func (s *core) finish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.mu.inFlight) > 0 {
		b := s.mu.inFlight[0]
		r := b.outcome.Load()
		if r == nil {
			return
		}
		switch {
		case r.Err != nil:
			if errors.Is(r.Err, kerr.NotLeaderForPartition) {
				s.mu.pausedUntil = s.now().Add(steppingDownPause)
			}
			s.abandon(fmt.Sprintf("a batch was not committed: %v", r.Err), refusalOf(r.Err))
			return
		case r.BaseOffset < 0 && b.records[0].Marker != nil:
			b.records = nil // the transaction had ended already, and nothing was written
		case r.BaseOffset != s.mu.next:
			s.abandon(fmt.Sprintf("a batch has offset %d, not %d: others wrote", r.BaseOffset, s.mu.next), kerr.NotCoordinator)
			return
		}
		s.mu.inFlight = s.mu.inFlight[1:]
		s.mu.next += int64(len(b.records))
		s.runAfterCommit(b.then)
	}
	s.mu.inFlight = nil
	s.yield()
	s.propose()
}

// yield calls the functions of BeforeNext and pauses proposing meanwhile, so that their steps share
// one batch. Otherwise the first would be proposed alone, and the others would wait for two syncs.
// It first yields the processor, so that callers that were just answered can add their next
// changes. The caller holds mu, which is released meanwhile.
func (s *core) yield() {
	calls := s.mu.beforeNext
	if len(calls) == 0 {
		return
	}
	s.mu.yields, s.mu.beforeNext = true, nil
	s.mu.Unlock()
	runtime.Gosched()
	for _, f := range calls {
		f()
	}
	s.mu.Lock()
	s.mu.yields = false
}

// refusalOf returns the error for the requests that waited for a batch that failed with err.
func refusalOf(err error) *kerr.Error {
	if errors.Is(err, kerr.NotLeaderForPartition) {
		return kerr.NotCoordinator
	}
	return kerr.CoordinatorNotAvailable
}

// Stats describes a shard's pending work.
type Stats struct {
	Next     int64 // the offset after the last committed record that the machine has applied
	Held     int   // requests that the machine has not answered
	Gathered int   // batches that have not been proposed yet
	Bytes    int   // their approximate size
	Answers  int   // answers that wait for them
}

func (s *core) stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := Stats{Next: s.mu.next, Held: len(s.mu.parked), Gathered: len(s.mu.gathered), Bytes: s.gatheredBytes()}
	for _, b := range s.mu.gathered {
		st.Answers += len(b.then.answers)
	}
	return st
}
