package sharehub

import (
	"cmp"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// A partition has one write of its state under way at a time. What is acknowledged meanwhile waits
// for the next one. So a write should begin as late as it can: if it first waited in a busy store,
// acknowledgements that come during that wait would need a sync more.

// What the store has said about the next write.
const (
	unasked int32 = iota
	postponed
	allowed
)

// save sends what has changed to the store, unless a write is under way or the store is busy. The
// caller holds mu.
func (p *Partition) save() {
	store := p.hub.cfg.Store
	if p.mu.share.Urgent() && p.next.CompareAndSwap(unasked, postponed) && !store.Postpone(p.key, p.resume) {
		p.next.Store(allowed)
	}
	if p.next.Load() == postponed {
		return
	}
	changes, ok := p.mu.share.Flush()
	if !ok {
		return
	}
	p.next.Store(unasked)
	p.mu.saves++
	s := share.Save{Key: p.key, Epoch: p.epoch, Session: p.session, Number: p.mu.saves, Changes: changes}
	store.Save(p.ctx, s, func(err error) { p.saved <- err })
	if !p.mu.writing {
		p.mu.writing = true
		p.hub.wg.Go(p.awaitWrites)
	}
}

// resume begins the write that was postponed. It does not wait for mu, because its holder may be
// reading a slow disk, and the store has other partitions to serve.
func (p *Partition) resume() {
	p.next.Store(allowed)
	if !p.mu.TryLock() {
		p.poke()
		return
	}
	defer p.mu.Unlock()
	if p.mu.gone == nil {
		p.save()
	}
}

// awaitWrites handles the results of writes to the store, as long as one follows the other. A new
// goroutine for each would have to grow its stack while workers wait.
func (p *Partition) awaitWrites() {
	slow := time.NewTimer(slowWrite)
	defer slow.Stop()
	for more := true; more; slow.Reset(slowWrite) {
		select {
		case err := <-p.saved:
			more = p.written(err)
		case <-p.ctx.Done():
			more = p.written(errClosed)
		case <-slow.C:
			p.withShare(func(s *share.Partition) { s.ExtendLocks(slowWrite) })
		}
	}
}

// slowWrite is the time after which locks stand still until a write is over. A member sends one request
// at a time, so it cannot renew them while it waits for the write, as when the node with the states
// restarts.
const slowWrite = 500 * time.Millisecond

// written handles the result of a write, and reports whether another one follows.
func (p *Partition) written(err error) (more bool) {
	p.mu.Lock()
	defer p.unlock()
	if errors.Is(err, kerr.KafkaStorageError) || errors.Is(err, kerr.MessageTooLarge) {
		p.fail(err)
	}
	if err = cmp.Or(p.usable(), err); err != nil {
		p.discard(err)
		return false
	}
	p.answer(p.mu.share.Written(p.hub.now()), nil)
	p.next.CompareAndSwap(allowed, unasked) // the store may be busy again
	before := p.mu.saves
	p.save()
	p.mu.writing = p.mu.saves > before || p.mu.share.Urgent()
	return p.mu.writing
}
