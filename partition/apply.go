package partition

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// pendingStart is a proposed move of the log start, another deletion of records, or a manifest.
type pendingStart struct {
	done func(lowWatermark int64, err error) // nil for retention
}

// The methods in this file are what the Raft group calls (replication.Machine),
// one at a time and in the order of the log.

// Attach sets the log to read from. After a failure the log may end below the high
// watermark: with the topic's flush.messages above 1 that may be ahead of the disk, and
// what was not synced is gone.
func (p *Partition) Attach(l *log.Log) {
	p.log.Store(l)
	if end := l.EndOffset(); end < p.hw.Load() {
		p.hw.Store(end)
	}
	p.offline.Store(nil)
}

// LeaderStart is the command that opens this replica's term as leader.
func (p *Partition) LeaderStart() (log.Kind, []byte) {
	return KindLeaderStart, []byte(p.identity)
}

// Stored takes note of a batch that is durable in this log. Applied then answers it, if
// it was sent with acks=1 or acks=0. From now on everybody reads the batch from the log,
// the other replicas too. So it takes no memory while it is on its way to them.
func (p *Partition) Stored(e log.EntryInfo, request any) {
	pd, ok := request.(*pending)
	if !ok {
		return
	}
	pd.base = e.Header.BaseOffset
	pd.release()
	if pd.acks != AcksAll {
		p.run.stored = append(p.run.stored, pd)
	}
}

// Apply takes a committed entry. Its effects are visible after Applied.
func (p *Partition) Apply(e log.EntryInfo, request any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.applied = e.Index
	switch e.Kind {
	case log.KindBatch:
		p.applyBatch(e, request)
	case KindLeaderStart:
		p.applyLeaderStart(e, request != nil)
	case KindLogStart:
		p.applyLogStart(e, request)
	case kindFree:
		p.applyFree(e, request)
	case kindManifest:
		p.applyManifest(e, request)
	}
}

func (p *Partition) applyBatch(e log.EntryInfo, request any) {
	p.run.hw = e.Header.NextOffset()
	p.mu.hw = p.run.hw
	p.run.bytes += e.Header.Bytes()
	if e.Header.IsControl() {
		p.applyMarker(&e.Header, e.Data, p.now().UnixMilli())
	} else if e.Header.HasProducer() {
		now := p.now().UnixMilli()
		p.mu.producers.commit(&e.Header, now)
		if e.Header.IsTransactional() {
			p.applyTransactional(&e.Header, now)
		}
		p.capProducers()
	}
	if pd, ok := request.(*pending); ok {
		pd.base = e.Header.BaseOffset
		pd.endAdmission(p.run.hw)
		p.run.done = append(p.run.done, pd)
	}
}

// applyLeaderStart begins an epoch. What an earlier leader had under way and
// is not before this entry will never be in the log. current says that this
// replica leads in that term: entries of former terms are applied again at a
// start.
func (p *Partition) applyLeaderStart(e log.EntryInfo, current bool) {
	epoch := int32(e.Term)
	p.mu.epochs = appendEpoch(p.mu.epochs, epochStart{epoch, e.OffsetAt})
	p.mu.producers.dropSpeculative()
	p.dropVerifications()
	p.mu.freeing = nil
	p.mu.proposedEnd = e.OffsetAt
	p.epoch.Store(epoch)
	if current && string(e.Data) == p.identity {
		p.hw.Store(max(p.hw.Load(), p.run.hw)) // it serves: what others committed is shown
		p.caughtUp.Store(true)
		p.writing.Store(e.Term)
	} else {
		p.writing.Store(0)
	}
	p.changed()
}

func (p *Partition) applyLogStart(e log.EntryInfo, request any) {
	if len(e.Data) == 8 {
		offset := min(int64(binary.BigEndian.Uint64(e.Data)), p.run.hw)
		if offset > p.mu.logStart {
			p.mu.logStart = offset
			p.mu.epochs = trimEpochs(p.mu.epochs, offset)
			p.mu.transactions.trim(offset)
			p.setFreed(*p.freed.Load())
		}
		if offset > p.logStart.Load() {
			p.logStart.Store(offset)
		}
	}
	ps, _ := request.(*pendingStart) // nil if this replica has not proposed it
	p.run.moved = append(p.run.moved, ps)
}

// Applied makes visible what was applied. The high watermark comes first, then the
// answers, so that a client that got its answer can read what it has written.
func (p *Partition) Applied() {
	if p.run.again {
		p.appliedAgain()
	}
	if p.run.hw > p.hw.Load() {
		p.hw.Store(p.run.hw)
	}
	if len(p.run.done)+len(p.run.stored) > 0 {
		p.mu.Lock()
		for i, pd := range p.run.stored {
			p.answer(pd, nil, false)
			p.run.stored[i] = nil
		}
		p.run.stored = p.run.stored[:0]
		for _, pd := range p.run.done {
			p.answer(pd, p.afterAppend(pd), true)
		}
		p.mu.Unlock()
		clear(p.run.done)
		p.run.done = p.run.done[:0]
	}
	if p.run.bytes > 0 {
		p.wake(p.run.bytes)
		p.run.bytes = 0
	}
	if len(p.run.moved) > 0 {
		p.logStartMoved()
	}
}

// afterAppend is the answer for a producer that wants enough replicas if there are too few by
// now. Its batch is committed all the same.
func (p *Partition) afterAppend(pd *pending) error {
	if pd.header.IsControl() {
		return nil // its transaction has ended
	}
	cfg := p.config.Load()
	if n := p.tooFewInSync(pd.acks); n > 0 {
		return protocol.Errorf(kerr.NotEnoughReplicasAfterAppend, "the records are written, and %d of %d replicas are in sync: min.insync.replicas is %d", n, p.replicas.Load(), cfg.MinInsyncReplicas)
	}
	return nil
}

// logStartMoved lets files go and answers those who moved the log start.
func (p *Partition) logStartMoved() {
	start := p.logStart.Load()
	if g := p.group.Load(); g != nil {
		(*g).DropBefore(start)
	}
	for i, ps := range p.run.moved {
		if ps != nil && ps.done != nil {
			ps.done(start, nil)
		}
		p.run.moved[i] = nil
	}
	p.run.moved = p.run.moved[:0]
	p.wake(0)
}

// Dropped fails a proposal that is not in the log.
func (p *Partition) Dropped(request any, err error) {
	switch r := request.(type) {
	case *pending:
		r.release()
		p.mu.Lock()
		if r.header.HasProducer() {
			p.mu.producers.forget(r)
		}
		r.endAdmission(none)
		_, r.notStored = errors.AsType[notStoredError](err)
		p.answer(r, p.dropError(err), true)
		p.mu.Unlock()
	case *pendingStart:
		if r.done != nil {
			r.done(-1, p.dropError(err))
		}
	}
}

// notStoredError is an error with which the group drops a proposal that is certainly in no log.
type notStoredError interface {
	error
	NotStored()
}

// dropError returns the error for a client whose request was not carried out. It may try again,
// here or at another leader.
func (p *Partition) dropError(err error) error {
	if off := p.Offline(); off != nil {
		err = off
	}
	var known *protocol.Error
	if errors.As(err, &known) {
		return known
	}
	var failed *log.FailedError
	if p.Offline() != nil || errors.As(err, &failed) {
		return protocol.Errorf(kerr.KafkaStorageError, "%v", err)
	}
	return protocol.Errorf(kerr.NotLeaderForPartition, "%v", err)
}

// SteppedDown ends this replica's leadership and drops speculative producer state. The
// group drops what was proposed.
func (p *Partition) SteppedDown() {
	p.writing.Store(0)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.producers.dropSpeculative()
	p.dropVerifications()
}

// Failed takes the replica offline for writes; reads go on.
func (p *Partition) Failed(err error) {
	p.offline.Store(&err)
	p.SteppedDown()
	p.changed()
}

// watch is a fetch that waits for more than since.
type watch struct {
	Waiter
	since  int64
	stable bool        // it reads committed records only
	early  earlyWaiter // nil: the waiter is not one
}

// earlyWaiter is a Waiter that also learns of batches when their replication begins. Proposed gets the high watermark
// that the batch will lead to if it is committed. It is called with the partition's locks held, so it must neither
// block nor call the partition.
type earlyWaiter interface {
	Proposed(end int64)
}

// announce calls Proposed of all early waiters.
func (p *Partition) announce(end int64) {
	p.watch.Lock()
	defer p.watch.Unlock()
	for i := range p.watch.waiters {
		if early := p.watch.waiters[i].early; early != nil {
			early.Proposed(end)
		}
	}
}

// LeaderMoved wakes the fetches that wait, because another replica leads.
func (p *Partition) LeaderMoved() { p.wakeAll() }

func (p *Partition) wakeAll() {
	p.watch.Lock()
	waiters := slices.Clone(p.watch.waiters)
	p.watch.Unlock()
	for _, w := range waiters {
		w.Advanced(0)
	}
}

// wake tells the waiting fetches of bytes more; those that began to wait after
// the high watermark had moved know them.
func (p *Partition) wake(bytes int) {
	p.watch.Lock()
	p.run.wake = append(p.run.wake[:0], p.watch.waiters...)
	p.watch.Unlock()
	hw := p.hw.Load()
	stable, below := p.nowStable(hw, bytes)
	for i, w := range p.run.wake {
		switch {
		case bytes == 0 || !w.stable && w.since < hw:
			w.Advanced(bytes)
		case w.stable && w.since < stable && below > 0:
			w.Advanced(below)
		}
		p.run.wake[i] = watch{}
	}
}

// nowStable returns the last stable offset, and how many bytes it has passed since the last
// call. The group's goroutine calls it when bytes were committed.
func (p *Partition) nowStable(hw int64, bytes int) (stable int64, below int) {
	stable = p.stableBelow(hw)
	p.run.held += bytes
	if stable > p.run.stable {
		below, p.run.held = p.run.held, 0
	}
	p.run.stable = stable
	return stable, below
}

// Watch calls w's Advanced for what is committed from now on. If the high watermark is
// above since already, it does so at once. For a StableWaiter that reads committed records, it
// is the last stable offset that counts.
func (p *Partition) Watch(w Waiter, since int64) {
	s, ok := w.(StableWaiter)
	stable := ok && s.ReadsCommitted()
	early, _ := w.(earlyWaiter)
	p.watch.Lock()
	p.watch.waiters = append(p.watch.waiters, watch{w, since, stable, early})
	p.watch.Unlock()
	end := p.hw.Load()
	if stable {
		end = p.stableBelow(end)
	}
	if end > since {
		w.Advanced(int(^uint32(0) >> 1))
	}
}

// Unwatch ends a Watch.
func (p *Partition) Unwatch(w Waiter) {
	p.watch.Lock()
	defer p.watch.Unlock()
	for i, other := range p.watch.waiters {
		if other.Waiter == w {
			last := len(p.watch.waiters) - 1
			p.watch.waiters[i] = p.watch.waiters[last]
			p.watch.waiters[last] = watch{}
			p.watch.waiters = p.watch.waiters[:last]
			return
		}
	}
}
