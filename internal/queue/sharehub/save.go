package sharehub

import (
	"cmp"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// A partition has at most one write of its state under way. Acknowledgements that arrive meanwhile
// wait for the next one. So a write starts as late as possible. If it first queued in a busy store,
// the acknowledgements that arrive during that time would miss it and wait for one more sync.

// The values of Partition.next: the store's answer to Postpone for the next write.
const (
	unasked int32 = iota
	postponed
	allowed
)

// save sends what has changed to the store, unless a write is under way or the store is busy. The
// caller holds mu.
func (p *Partition) save() {
	if p.lingers() || p.gathers() {
		return
	}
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
	p.mu.lingering.end()
	p.mu.gathering.began = time.Now()
	p.mu.gathering.until = time.Time{}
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

// awaitWrites handles the results of writes to the store, for as long as one follows another. A new
// goroutine for each write would have to grow its stack again, while workers wait.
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

// slowWrite is how long a write may take before all locks are extended by the same time, again and
// again until it ends. A member sends one request at a time, so it cannot renew its locks while it
// waits for the write. This happens when the node that stores the state restarts.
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
	answered := p.mu.share.Written(p.hub.now())
	p.answer(answered, nil)
	p.wakeEndWaiters()
	if replicated := p.hub.cfg.Replicated; replicated != nil && replicated() {
		p.mu.gathering.written(time.Now(), len(answered), p.mu.share.Callers())
	}
	p.next.CompareAndSwap(allowed, unasked) // the store may be busy again
	before := p.mu.saves
	p.save()
	p.mu.writing = p.mu.saves > before || p.mu.share.Urgent()
	return p.mu.writing
}
