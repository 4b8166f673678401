package sharehub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// DeadLetters stores dead letters in other partitions.
type DeadLetters interface {
	// Place returns where the dead letters of a share partition should go now. The error
	// says why they cannot go anywhere.
	Place(ctx context.Context, k share.Key) (Place, error)
	// NewProducer returns a producer that has written nothing yet.
	NewProducer(ctx context.Context, p Place) (share.Producer, error)
	// Last returns the sequence number of the last record that a producer has written, or
	// −1 if it has written none. If the producer's state has expired, it reads the log
	// itself. Records of a deleted topic do not count.
	Last(ctx context.Context, p share.Producer) (int32, error)
	// Origins returns the origins of a producer's dead letters, from a sequence number on (see the
	// function Origins).
	Origins(ctx context.Context, p share.Producer, sequence int32) ([]Origin, error)
	// Write appends a batch of a producer. It returns the offset when a majority has the
	// batch. After an error the batch may still be there, except after MESSAGE_TOO_LARGE
	// and INVALID_RECORD. A batch of one record may be larger than the topic's limit.
	Write(ctx context.Context, p share.Producer, batch []byte) (int64, error)
}

// Place is the partition of a dead-letter topic to which a share partition writes.
type Place struct {
	Topic     [16]byte
	Partition int32
	Name      string // of the topic
	Source    string // name of the share partition's topic
	Copy      bool   // dead letters get the key, value and headers of their records
	// Ancestry is that of the share partition's topic.
	Ancestry mirrorwire.Ancestry
	// Fingerprint is a fingerprint of the topic's configs and of whatever else decides which records it
	// accepts. When it changes, dead letters that the topic has refused are tried again.
	Fingerprint string
	// Queue says that the dead letters become jobs. They get a trail, and lose their delay and time to live.
	Queue bool
	// Delays says that the topic's queue routes its jobs onwards when they expire. Only Route sets it.
	Delays bool
	// Route, if not nil, returns the places of each dead letter. Topic and Partition do not count then.
	// pass, if not nil, hands the dead letter to something that is no topic.
	Route func(*record.Record) (places []Place, pass *Pass, err error)
}

// deadLetterWriter is the progress of writing one share partition's dead letters. It is not stored.
type deadLetterWriter struct {
	busy        bool      // writeDeadLetters is running
	idle        bool      // the remaining dead letters can only be written after configs have changed
	known       bool      // the outcome of every earlier write is known (see findWritten)
	most        int       // dead letters in the next batch; halved if the topic refuses a batch
	fingerprint string    // Place.Fingerprint when dead letters were last set aside
	retry       time.Time // write nothing before this time
	pause       time.Duration
	logged      string // the last error that was logged
	why         string // the last reason why a dead letter was not written
	routing     routing
}

// deadLetterBackoff are the pauses after writes of dead letters that failed.
var deadLetterBackoff = wait.Backoff{First: 100 * time.Millisecond, Max: 30 * time.Second}

// Limits for writing dead letters.
const (
	mostDeadLetters      = 500
	deadLetterBatchBytes = 256 << 10 // a batch ends with the first record that exceeds this size
	deadLetterTimeout    = 10 * time.Second
	// mostDeadLetterWriters is how many share partitions may write dead letters at a time. Each
	// holds a batch in memory.
	mostDeadLetterWriters = 32
)

// reconfigured allows an immediate retry, because new configs may let the write succeed. The caller
// holds mu.
func (b *deadLetterWriter) reconfigured(now time.Time) {
	b.idle, b.retry = false, time.Time{}
	if !b.routing.retry.IsZero() {
		b.routing.retry = now
	}
}

// nextAttempt returns when startDeadLetters must be called, or the zero time. The caller holds mu.
func (p *Partition) nextAttempt() time.Time {
	switch b := &p.mu.deadLetterWriter; {
	case b.busy:
		return time.Time{}
	case !b.retry.IsZero() && b.retry.After(p.hub.now()):
		return b.retry
	default:
		return b.routing.retry
	}
}

// startDeadLetters starts the goroutine that writes dead letters, if there are any and it is not
// running or backing off. The caller holds mu.
func (p *Partition) startDeadLetters() {
	b := &p.mu.deadLetterWriter
	some := p.mu.share.HasDeadLetters() || p.mu.share.HasUnnumberedDeadLetters() && !b.idle || p.routingDue()
	if b.busy || !some || p.hub.now().Before(b.retry) {
		return
	}
	b.busy = true
	p.hub.wg.Go(p.writeDeadLetters)
}

// writeDeadLetters writes dead letters until none is left or a step fails. After a failure it sets
// the time of the next attempt, with exponential backoff.
func (p *Partition) writeDeadLetters() {
	select {
	case p.hub.deadLetterSlots <- struct{}{}:
		defer func() { <-p.hub.deadLetterSlots }()
	case <-p.ctx.Done():
		return
	}
	var err error
	for more := true; more && err == nil; {
		ctx, cancel := context.WithTimeout(p.ctx, deadLetterTimeout)
		more, err = p.deadLetterStep(ctx)
		cancel()
	}
	p.mu.Lock()
	defer p.unlock()
	b := &p.mu.deadLetterWriter
	b.busy = false
	if err == nil {
		b.pause, b.retry, b.logged, b.idle = 0, time.Time{}, "", true
		if !p.mu.share.HasUnnumberedDeadLetters() && b.routing.pause == 0 {
			b.why = ""
		}
		return
	}
	if p.ctx.Err() != nil {
		return
	}
	b.known, b.why = false, err.Error()
	b.pause = deadLetterBackoff.Next(b.pause)
	b.retry = p.hub.now().Add(b.pause)
	p.warnOfDeadLetters(b.pause, &b.logged)
}

// warnOfDeadLetters logs why dead letters wait, if the pauses have grown and it is not what was logged
// before. The caller holds mu.
func (p *Partition) warnOfDeadLetters(pause time.Duration, logged *string) {
	if text := p.mu.deadLetterWriter.why; text != *logged && pause > time.Second {
		*logged = text
		p.hub.cfg.Logger.Warn("dead letters cannot be written: their records stay in the queue",
			"group", p.key.Group, "partition", p.key.Partition, "records", p.mu.share.Count(share.Archiving), "error", text)
	}
}

// deadLetterStep does one of three things: it finds out which dead letters were written before,
// gets a new producer, or writes a batch. more is false if nothing is left to do now.
func (p *Partition) deadLetterStep(ctx context.Context) (more bool, err error) {
	place, noPlace := p.hub.cfg.DeadLetters.Place(ctx, p.key)
	var producer share.Producer
	var dead []share.DeadLetter
	var known, again bool
	ended := p.withShare(func(s *share.Partition) {
		b := &p.mu.deadLetterWriter
		producer, known = s.Producer(), b.known
		most := mostDeadLetters
		if known {
			most = max(1, min(b.most, mostDeadLetters))
		}
		dead = s.DeadLetters(most)
		again = s.HasUnnumberedDeadLetters() && b.fingerprint != place.Fingerprint || p.routingDue()
	})
	switch {
	case ended:
		return false, nil
	case producer.ID != 0 && !known && len(dead) > 0:
		renew, err := p.findWritten(ctx, producer, dead)
		if err != nil || !renew {
			return true, err
		}
		again = true
	}
	switch {
	case noPlace != nil:
		return false, noPlace
	case len(dead) == 0 && !again:
		return false, nil
	case place.Route != nil:
		return p.route(ctx, place, producer, dead, again)
	case again || producer.ID == 0 || producer.Topic != place.Topic || producer.Partition != place.Partition:
		next, err := p.hub.cfg.DeadLetters.NewProducer(ctx, place)
		if err != nil {
			return false, err
		}
		p.withShare(func(s *share.Partition) {
			s.SetProducer(next)
			p.mu.deadLetterWriter.fingerprint, p.mu.deadLetterWriter.routing = place.Fingerprint, routing{}
		})
		return false, nil // writing starts again when the new producer is stored
	}
	return true, p.write(ctx, place, producer, dead)
}

// withShare calls f with the state machine, under mu. If the partition is not usable, it returns
// true and does not call f.
func (p *Partition) withShare(f func(*share.Partition)) (gone bool) {
	p.mu.Lock()
	defer p.unlock()
	if p.usable() != nil {
		return true
	}
	f(p.mu.share)
	return false
}

// findWritten finds out which dead letters are in the dead-letter topic already, and confirms them.
// It must run after a load and after a failed write, or they would be written twice.
//
// After a restore or a recovery, the group's state and the dead-letter partition may be from
// different moments. Sequence numbers are then missing there, or stand for other records. In that
// case renew is true: the dead letters need a new producer.
func (p *Partition) findWritten(ctx context.Context, pr share.Producer, dead []share.DeadLetter) (renew bool, err error) {
	last, err := p.hub.cfg.DeadLetters.Last(ctx, pr)
	if err != nil {
		return false, err
	}
	first := dead[0].Number
	written := numberOf(last, first)
	switch {
	case last < 0 || written == first-1:
		p.withShare(func(*share.Partition) { p.mu.deadLetterWriter.known = true })
		return false, nil
	case written < first:
		p.hub.cfg.Logger.Warn("the dead-letter topic has lost dead letters, as after a restore from an older copy: to run their jobs again, use fanfold queue rewind",
			"group", p.key.Group, "partition", p.key.Partition, "records", first-1-written)
		return true, nil
	}
	n, err := p.countWritten(ctx, pr, dead[:min(int64(len(dead)), written-first+1)])
	if n > 0 {
		if err := p.recordDeaths(ctx, dead[:n]); err != nil {
			return false, err
		}
		p.withShare(func(s *share.Partition) { s.ConfirmDeadLetters(dead[n-1].Number, 0) })
	}
	return n == 0, err
}

// countWritten returns how many of the dead letters, from the first on, are in the dead-letter
// partition under their sequence numbers.
func (p *Partition) countWritten(ctx context.Context, pr share.Producer, dead []share.DeadLetter) (int, error) {
	origins, err := p.hub.cfg.DeadLetters.Origins(ctx, pr, sequenceOf(dead[0].Number))
	if err != nil {
		return 0, err
	}
	source := recordReader{giveUp: ctx.Done()}
	defer source.close()
	dead = dead[:min(len(dead), len(origins))]
	for i, l := range dead {
		r, err := source.record(p.log, l.Offset)
		p.NoteDamage(err)
		if err != nil || !origins[i].matches(Origin{l.Offset, r.timestamp}) {
			return i, err
		}
	}
	return len(dead), nil
}

// A dead letter's sequence number is its number minus one, because numbers begin at 1. Sequence
// numbers wrap to 0 after the highest int32.
const sequences = 1 << 31

func sequenceOf(number int64) int32 { return int32((number - 1) % sequences) }

// numberOf returns the number of the dead letter with that sequence number. Since sequence numbers
// wrap, it picks the number closest to near.
func numberOf(sequence int32, near int64) int64 {
	distance := (int64(sequence) - int64(sequenceOf(near)) + sequences) % sequences
	if distance >= sequences/2 {
		distance -= sequences
	}
	return near + distance
}

// write appends the next dead letters to their topic. If the topic refuses the batch, the next
// attempt takes half as many. If it refuses a single dead letter, that one is set aside, so that
// the others do not wait for it.
func (p *Partition) write(ctx context.Context, place Place, pr share.Producer, dead []share.DeadLetter) error {
	batch, n, err := p.deadLetterBatch(place, pr, dead)
	if err != nil {
		return err
	}
	offset, err := p.hub.cfg.DeadLetters.Write(ctx, pr, batch)
	refused := errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidRecord)
	switch {
	case refused && n > 1:
		p.withShare(func(*share.Partition) { p.mu.deadLetterWriter.most = n / 2 })
		return nil
	case refused:
		return p.setAside(ctx, place, dead[0], err)
	case errors.Is(err, kerr.PolicyViolation): // without the name it would read as if this queue were full
		return fmt.Errorf("topic %q: %w", place.Name, err)
	case err != nil:
		return err
	}
	if err := p.recordDeaths(ctx, dead[:n]); err != nil {
		return err
	}
	p.withShare(func(s *share.Partition) {
		p.mu.deadLetterWriter.most = 2 * max(n, p.mu.deadLetterWriter.most)
		s.ConfirmDeadLetters(dead[n-1].Number, offset+int64(n))
	})
	return nil
}

func (p *Partition) setAside(ctx context.Context, place Place, l share.DeadLetter, why error) error {
	next, err := p.hub.cfg.DeadLetters.NewProducer(ctx, place)
	if err != nil {
		return err
	}
	p.hub.cfg.Logger.Warn("the dead-letter topic refuses a record: it stays in the queue until the topic's configs change",
		"group", p.key.Group, "topic", place.Source, "partition", p.key.Partition, "offset", l.Offset, "dead_letter_topic", place.Name, "error", why)
	p.withShare(func(s *share.Partition) {
		s.SetAside(l.Number, next)
		p.mu.deadLetterWriter.fingerprint, p.mu.deadLetterWriter.why = place.Fingerprint, why.Error()
	})
	return nil
}
