package sharehub

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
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
	// Origins returns which records a producer's dead letters are of, from a sequence number on
	// (the function Origins). The error is errors.ErrUnsupported if the cluster cannot tell yet.
	Origins(ctx context.Context, p share.Producer, sequence int32) ([]Origin, error)
	// Write appends a batch of a producer. It returns the offset when a majority has the
	// batch. After an error the batch may still be there, except after MESSAGE_TOO_LARGE
	// and INVALID_RECORD. A batch of one record may be larger than the topic's limit.
	Write(ctx context.Context, p share.Producer, batch []byte) (int64, error)
}

// Place is a partition for dead letters.
type Place struct {
	Topic     [16]byte
	Partition int32
	Name      string // of the topic
	Source    string // name of the share partition's topic
	Copy      bool   // letters get key, value and headers of their records
	// Takes changes when the topic may accept a letter that it has refused before.
	Takes string
}

// burial is the state of writing a share partition's dead letters.
type burial struct {
	busy  bool      // bury is running
	idle  bool      // the remaining letters can only be written after configs have changed
	known bool      // no write is under way, and all letters that were written are known
	most  int       // letters to write at a time
	takes string    // Place.Takes when letters were set aside
	retry time.Time // write nothing before this time
	pause time.Duration
	said  string // the last error that was logged
	why   string // the last reason why a dead letter was not written
}

// Limits for writing dead letters.
const (
	mostLetters     = 500
	letterBytes     = 256 << 10 // a batch ends with the record that goes beyond this
	letterWait      = 10 * time.Second
	firstBuryPause  = 100 * time.Millisecond
	longestBuryWait = 30 * time.Second
	// mostBurials is how many share partitions may write letters at a time. Each has a
	// batch in memory.
	mostBurials = 32
)

// reconfigured says that an obstacle may be gone. The caller holds mu.
func (b *burial) reconfigured() { b.idle, b.retry = false, time.Time{} }

// letters makes sure that dead letters are being written. The caller holds mu.
func (p *Partition) letters() {
	b := &p.mu.burial
	if b.busy || !p.mu.share.HasLetters() && (!p.mu.share.Aside() || b.idle) || p.hub.now().Before(b.retry) {
		return
	}
	b.busy = true
	p.hub.wg.Go(p.bury)
}

// bury writes dead letters until there are none left, or until something prevents it.
func (p *Partition) bury() {
	select {
	case p.hub.burials <- struct{}{}:
		defer func() { <-p.hub.burials }()
	case <-p.ctx.Done():
		return
	}
	var err error
	for more := true; more && err == nil; {
		ctx, cancel := context.WithTimeout(p.ctx, letterWait)
		more, err = p.buryNext(ctx)
		cancel()
	}
	p.mu.Lock()
	defer p.unlock()
	b := &p.mu.burial
	b.busy = false
	if err == nil {
		b.pause, b.retry, b.said, b.idle = 0, time.Time{}, "", true
		if !p.mu.share.Aside() {
			b.why = ""
		}
		return
	}
	if p.ctx.Err() != nil {
		return
	}
	b.known, b.why = false, err.Error()
	b.pause = min(max(2*b.pause, firstBuryPause), longestBuryWait)
	b.retry = p.hub.now().Add(b.pause)
	if text := err.Error(); text != b.said && b.pause > time.Second {
		b.said = text
		p.hub.cfg.Logger.Warn("dead letters cannot be written: their records stay in the queue",
			"group", p.key.Group, "partition", p.key.Partition, "records", p.mu.share.Count(share.Archiving), "error", text)
	}
}

// buryNext takes one step: it finds out what was written before, gets a producer, or writes
// a batch. more is false if nothing is left to do.
func (p *Partition) buryNext(ctx context.Context) (more bool, err error) {
	place, noPlace := p.hub.cfg.DeadLetters.Place(ctx, p.key)
	var producer share.Producer
	var letters []share.Letter
	var known, again bool
	ended := p.withShare(func(s *share.Partition) {
		b := &p.mu.burial
		producer, known = s.Producer(), b.known
		most := mostLetters
		if known {
			most = max(1, min(b.most, mostLetters))
		}
		letters = s.Letters(most)
		again = s.Aside() && b.takes != place.Takes
	})
	switch {
	case ended:
		return false, nil
	case producer.ID != 0 && !known && len(letters) > 0:
		renew, err := p.learn(ctx, producer, letters)
		if err != nil || !renew {
			return true, err
		}
		again = true
	}
	switch {
	case noPlace != nil:
		return false, noPlace
	case len(letters) == 0 && !again:
		return false, nil
	case again || producer.ID == 0 || producer.Topic != place.Topic || producer.Partition != place.Partition:
		next, err := p.hub.cfg.DeadLetters.NewProducer(ctx, place)
		if err != nil {
			return false, err
		}
		p.withShare(func(s *share.Partition) {
			s.SetProducer(next)
			p.mu.burial.takes = place.Takes
		})
		return false, nil // it goes on when that is stored
	}
	return true, p.write(ctx, place, producer, letters)
}

// withShare calls f with the state machine. It reports whether the partition was thrown
// away.
func (p *Partition) withShare(f func(*share.Partition)) (gone bool) {
	p.mu.Lock()
	defer p.unlock()
	if p.usable() != nil {
		return true
	}
	f(p.mu.share)
	return false
}

// learn finds out which letters are written. Others may only follow after that.
//
// After a restore or a recovery the state and the dead-letter partition can be of different
// moments. Then the same numbers stand for other records there, or numbers are missing. renew
// says so: the letters need another producer.
func (p *Partition) learn(ctx context.Context, pr share.Producer, letters []share.Letter) (renew bool, err error) {
	last, err := p.hub.cfg.DeadLetters.Last(ctx, pr)
	if err != nil {
		return false, err
	}
	first := letters[0].Number
	written := letterOf(last, first)
	switch {
	case last < 0 || written == first-1:
		p.withShare(func(*share.Partition) { p.mu.burial.known = true })
		return false, nil
	case written < first:
		p.hub.cfg.Logger.Warn("the dead-letter topic has lost dead letters, as after a restore from an older copy: to run their jobs again, use fanfold queue rewind",
			"group", p.key.Group, "partition", p.key.Partition, "records", first-1-written)
		return true, nil
	}
	n, err := p.countWritten(ctx, pr, letters[:min(int64(len(letters)), written-first+1)])
	if n > 0 {
		p.withShare(func(s *share.Partition) { s.Buried(letters[n-1].Number, 0) })
	}
	return n == 0, err
}

// countWritten returns how many of the letters, from the first on, the dead-letter partition has
// under their numbers.
func (p *Partition) countWritten(ctx context.Context, pr share.Producer, letters []share.Letter) (int, error) {
	origins, err := p.hub.cfg.DeadLetters.Origins(ctx, pr, sequenceOf(letters[0].Number))
	if errors.Is(err, errors.ErrUnsupported) {
		return len(letters), nil
	}
	if err != nil {
		return 0, err
	}
	var source letterSource
	defer source.close()
	letters = letters[:min(len(letters), len(origins))]
	for i, l := range letters {
		r, err := source.record(p.log, l.Offset)
		if err != nil || !origins[i].matches(Origin{l.Offset, r.timestamp}) {
			return i, err
		}
	}
	return len(letters), nil
}

// A letter's sequence number is its number less one, because numbers begin at 1. After the
// highest int32, sequence numbers begin again at 0.
const sequences = 1 << 31

func sequenceOf(letter int64) int32 { return int32((letter - 1) % sequences) }

// letterOf returns the letter with a sequence number. Of several, it is the one that is
// nearest to the letter near.
func letterOf(sequence int32, near int64) int64 {
	distance := (int64(sequence) - int64(sequenceOf(near)) + sequences) % sequences
	if distance >= sequences/2 {
		distance -= sequences
	}
	return near + distance
}

// write appends the next letters. If the topic does not accept one, it is set aside, so
// that the others do not wait for it.
func (p *Partition) write(ctx context.Context, place Place, pr share.Producer, letters []share.Letter) error {
	batch, n, err := p.letterBatch(place, pr, letters)
	if err != nil {
		return err
	}
	offset, err := p.hub.cfg.DeadLetters.Write(ctx, pr, batch)
	refused := errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidRecord)
	switch {
	case refused && n > 1:
		p.withShare(func(*share.Partition) { p.mu.burial.most = n / 2 })
		return nil
	case refused:
		return p.setAside(ctx, place, letters[0], err)
	case err != nil:
		return err
	}
	p.withShare(func(s *share.Partition) {
		p.mu.burial.most = 2 * max(n, p.mu.burial.most)
		s.Buried(letters[n-1].Number, offset+int64(n))
	})
	return nil
}

func (p *Partition) setAside(ctx context.Context, place Place, l share.Letter, why error) error {
	next, err := p.hub.cfg.DeadLetters.NewProducer(ctx, place)
	if err != nil {
		return err
	}
	p.hub.cfg.Logger.Warn("the dead-letter topic refuses a record: it stays in the queue until the topic's configs change",
		"group", p.key.Group, "topic", place.Source, "partition", p.key.Partition, "offset", l.Offset, "dead_letter_topic", place.Name, "error", why)
	p.withShare(func(s *share.Partition) {
		s.SetAside(l.Number, next)
		p.mu.burial.takes, p.mu.burial.why = place.Takes, why.Error()
	})
	return nil
}
