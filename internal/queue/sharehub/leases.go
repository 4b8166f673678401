package sharehub

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// Lease is like Take for a member that stands for a single take. It waits for the state to be
// loaded, and the group's pacing does not apply. Call StoreLease before the records are handed out.
func (p *Partition) Lease(ctx context.Context, f Fetch) (taken Taken, err error) {
	if err := p.await(ctx); err != nil {
		return Taken{}, err
	}
	f.lease = true
	p.counters.leased.Store(p.hub.Wall().UnixMilli())
	if !f.Holder {
		p.awaitAnnounced(ctx)
	}
	p.awaitUrgent(ctx)
	var end time.Time // of waiting for the limiter
	for further := true; further && ctx.Err() == nil; {
		p.mu.Lock()
		p.mu.undecided = false
		err = p.usable()
		if err == nil && p.mu.abandoned.has(f.Limits.Worker.Take) {
			err = ErrAbandoned
		}
		if err == nil {
			taken, err = p.take(p.hub.now(), &f)
		}
		if f.Holder && len(taken.Deliveries) > 0 { // store the locks in the same write as the holder's settlements
			p.mu.share.StoreLocks(p.hub.now(), f.Member, func(error) {})
		}
		further = p.mu.further && err == nil
		if further || !p.mu.undecided || err != nil || len(taken.Deliveries) > 0 {
			p.unlock()
			continue
		}
		decision := p.nextDecision()
		batchEnd := min(p.committedEnd(), p.mu.claims.to+int64(f.Limits.MaxRecords))
		p.unlock()
		if end.IsZero() {
			end = time.Now().Add(undecidedWait)
		}
		further = p.awaitDecision(ctx, decision, end)
		if further && f.Limits.SameKey {
			p.awaitBatch(ctx, batchEnd, end)
		}
	}
	return taken, err
}

// awaitUrgent lets the newest records of a queue with priorities and deduplication claim their ids. Until then they
// cannot be delivered, so a take would pass over an urgent job that its producer already knows to be stored.
// Like catchUp, it does not wait for a long backlog.
func (p *Partition) awaitUrgent(ctx context.Context) {
	if !p.prioritized.Load() {
		return
	}
	p.mu.Lock()
	end := p.committedEnd()
	worthWaiting := p.unclaimed() && end-p.mu.claims.to <= mostSeen
	p.mu.Unlock()
	if worthWaiting {
		p.awaitBatch(ctx, end, time.Now().Add(undecidedWait))
	}
}

// awaitBatch waits until the records below an offset have claimed their ids, or until end. One answer of
// the limiter may cover only the first record of a key, and a take of that would block the others.
func (p *Partition) awaitBatch(ctx context.Context, below int64, end time.Time) {
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	_ = p.awaitClaims(ctx, func() int64 { return below }) // the take then gets fewer records
}

// StoreLease returns when the locks of a member are stored. The store refuses that if another
// leader has loaded the state, so a node that has lost the partition hands out nothing.
func (p *Partition) StoreLease(ctx context.Context, member string) error {
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		return s.StoreLocks(p.hub.now(), member, token)
	})
}

// ReturnLease releases all records of a member, and does not count their deliveries.
func (p *Partition) ReturnLease(ctx context.Context, member string) error {
	return p.changeDurably(ctx, func(s *share.Partition, _ any) (done bool) {
		s.ReturnAll(p.hub.now(), member)
		return true
	})
}

// EndWaits makes snoozed records and those in retry backoff ready. With cutOff, it also unlocks records whose push
// requests were cut off.
func (p *Partition) EndWaits(ctx context.Context, cutOff bool) error {
	return p.changeDurably(ctx, func(s *share.Partition, _ any) (done bool) {
		if cutOff {
			s.UnlockCutOff(p.hub.now())
		}
		s.EndWaits(p.hub.now())
		return true
	})
}

// Settle applies one verdict to those of the records that the member holds. Once that is stored, it returns the
// member's standing for each record. offsets must be ascending.
//
// fingerprints and reports are optional, and parallel to offsets. A non-zero fingerprint identifies the record that a
// late verdict is meant for (see Fingerprint). A report becomes that record's Options.Result.
func (p *Partition) Settle(ctx context.Context, member string, offsets []int64, fingerprints []uint64, t share.Verdict, o share.Options, terms share.Terms,
	reports ...*queuewire.ResultReport,
) (standings []share.Standing, err error) {
	standings = make([]share.Standing, len(offsets))
	var refused error
	var acks []share.Acknowledgement
	err = p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		now, types := p.hub.now(), []share.Verdict{t}
		terms.Late = terms.Late && (!t.Extends() || !p.mu.config.NoRenewal)
		var others map[int64]bool
		if others, refused = p.mismatchedRecords(now, member, offsets, fingerprints); refused != nil {
			return true
		}
		if p.mayLinger(terms.NextTake) {
			defer p.linger()
		}
		prolonged := false
		for i, offset := range offsets {
			terms := terms
			terms.Late = terms.Late && !others[offset]
			if len(reports) > 0 {
				o.Result = reports[i]
			}
			standings[i] = s.Stand(now, member, offset, t, &o, terms)
			if standings[i].HasLock() {
				acks = append(acks, share.Acknowledgement{First: offset, Last: offset, Verdicts: types, Options: o})
			} else if lock, ok := lockOf(t, &o); ok && standings[i] == share.Lost {
				standings[i] = s.Prolong(now, offset, lock, terms)
				prolonged = prolonged || standings[i] == share.Held
			}
		}
		done, wrong := s.Acknowledge(now, member, acks, token)
		if wrong != nil && wrong.Kind == share.Stopped { // the standings tell which ones
			done, wrong = s.AcknowledgeAnyway(acks, token), nil
		}
		if wrong != nil {
			refused = protocol.Errorf(kerr.PolicyViolation, "%s", wrong.Text)
		}
		if done && (prolonged || slices.Contains(standings, share.Finished)) { // perhaps only in memory so far
			return s.Stored(token)
		}
		return done || wrong != nil
	})
	for errors.Is(err, errResultPending) { // a lease renews its locks in other calls, so this one can go on waiting
		err = p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
			return !s.AwaitResults(acks, token) && s.Stored(token)
		})
	}
	return standings, cmp.Or(err, refused)
}

// lockOf returns the lock that an acknowledgement asks for, if that is all that it does.
func lockOf(t share.Verdict, o *share.Options) (lock time.Duration, ok bool) {
	if t == share.Release && o.Delay == share.None {
		return share.None, true
	}
	return o.Lock, t.Extends()
}

// Fingerprint returns a hash of a record, which is never 0. After a restore or a recovery, new records get the
// offsets of lost ones, and perhaps their leader epochs too. Receipts have this hash, so it must not change.
func Fingerprint(timestamp int64, key, value []byte, headers []record.RecordHeader) uint64 {
	const prime = 0x9E3779B185EBCA87
	sum := (uint64(timestamp)*prime^xxhash.Sum64(key))*prime ^ xxhash.Sum64(value)
	for _, h := range headers {
		if string(h.Key) != queuewire.DeadHistory { // a worker does not get that one
			sum = (sum*prime^xxhash.Sum64(h.Key))*prime ^ xxhash.Sum64(h.Value)
		}
	}
	return max(sum, 1)
}

// mismatchedRecords returns the offsets whose records do not match their fingerprints. It skips records outside the
// tracked range, and those that the member holds. The caller holds mu.
func (p *Partition) mismatchedRecords(now time.Time, member string, offsets []int64, fingerprints []uint64) (others map[int64]bool, _ error) {
	var source recordReader
	defer source.close()
	for i, want := range fingerprints {
		s, offset := p.mu.share, offsets[i]
		if want == 0 || offset < s.Start() || offset >= s.End() || s.Holds(now, member, offset) {
			continue
		}
		r, err := source.record(p.log, offset)
		if err != nil {
			return nil, protocol.Errorf(kerr.KafkaStorageError, "%v", err)
		}
		if Fingerprint(r.timestamp, r.Key, r.Value, r.Headers) != want {
			if others == nil {
				others = map[int64]bool{}
			}
			others[offset] = true
		}
	}
	return others, nil
}

// LeaseAgain extends the locks that a member has, and calls visit with each of its records when that is stored.
func (p *Partition) LeaseAgain(ctx context.Context, member string, lock time.Duration, visit func(*record.Header, *record.Record, share.Delivery)) error {
	var has []share.Delivery
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		has, done = s.Renew(p.hub.now(), member, lock, token)
		return done
	})
	source := recordReader{giveUp: ctx.Done()}
	defer source.close()
	for _, d := range has {
		for offset := d.First; offset <= d.Last && err == nil; offset++ {
			var r sourceRecord
			if r, err = source.record(p.log, offset); err == nil && source.ahead != nil && source.head.RecordOffset(source.ahead) == offset {
				visit(&source.head, &r.Record, d)
			}
		}
	}
	return err
}

// AwaitDeadLetters waits for pending dead letters to be written, at most until end. It returns true if some were
// pending and all are now written.
func (p *Partition) AwaitDeadLetters(ctx context.Context, end time.Time) (written bool) {
	for waited := false; ; waited = true {
		p.mu.Lock()
		some := p.mu.gone == nil && p.mu.share != nil && p.mu.share.Count(share.Archiving) > 0
		failing := p.mu.deadLetterWriter.why != ""
		p.mu.Unlock()
		if !some || failing || time.Now().After(end) || !wait.For(ctx, time.Millisecond) {
			return waited && !some
		}
	}
}

// AllLocked reports whether as many records are locked as the group allows.
func (p *Partition) AllLocked() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.share != nil && p.mu.share.Count(share.Acquired) >= int64(p.mu.config.MaxAcquired)
}

// Clear discards all records, including locked ones, and frees their deduplication ids.
func (p *Partition) Clear(ctx context.Context) error {
	if err := p.ClaimAll(ctx); err != nil { // otherwise they could claim their ids afterwards
		return err
	}
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		return s.Clear(p.hub.now(), p.log.HighWatermark()-1, token)
	})
	if err != nil {
		return err
	}
	return p.freeIDs(0, 1<<30|rand.Int32N(1<<30)) // no leader has such an epoch
}

// Watch calls done once: when records may be available, with about their number, or with 0 when
// longest has passed. It takes nothing, and waits in the partition's line without a goroutine. done
// must not block. With early, records may be reported before they are committed (announce.go).
func (p *Partition) Watch(longest time.Duration, early bool, done func(ready int64, err error)) {
	var w *Wait
	var timer *time.Timer
	var entering sync.Mutex // End must not run during Enter
	finish := sync.OnceFunc(func() {
		w.mu.Lock()
		ready, err := w.mu.taken.ready, w.mu.err
		w.mu.Unlock()
		done(ready, err)
	})
	w = NewWait(Fetch{watch: true, early: early}, func() {
		timer.Stop()
		finish()
	})
	entering.Lock()
	defer entering.Unlock()
	timer = time.AfterFunc(longest, func() {
		entering.Lock()
		defer entering.Unlock()
		_, _, _ = w.End() // finish reads the result
		finish()
	})
	w.Enter(p)
}

// available returns about how many records a fetch could get now. Records that were not read yet
// count, although they may be delayed or blocked. The caller holds mu.
func (p *Partition) available(now time.Time) int64 {
	limits := share.Limits{Most: math.MaxInt64}
	if p.withholdsJobs() || !p.limitFetch(now, &limits) {
		return 0
	}
	first, _, ok := p.mu.share.Next(now)
	if !ok || first >= p.stableEnd() {
		return 0
	}
	if l := p.mu.permits; l != nil {
		l.promised = now.Add(takeWithin)
	}
	counts := p.counts()
	return max(1, min(counts.Ready, limits.Most, int64(p.mu.config.MaxAcquired)-counts.Locked))
}
