package sharehub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// A router may send each dead letter to other topics, so no single producer can number them. They are
// written at least once: a new leader writes again what its predecessor has not confirmed.

// Pass sends a dead letter to queues that are no topics. The dead letter stays until arrived has returned nil.
type Pass func(context.Context) (arrived func() error)

func passAll(ctx context.Context, passes []Pass) error {
	results := make([]func() error, len(passes))
	for i, pass := range passes {
		results[i] = pass(ctx)
	}
	for _, arrived := range results {
		if err := arrived(); err != nil {
			return fmt.Errorf("pass to a queue in memory: %w", err)
		}
	}
	return nil
}

// routed is the dead letters of one step that go to one partition.
type routed struct {
	to      Place
	records []*routedRecord
}

type routedRecord struct {
	record.Record
	number int64
}

// route writes the next dead letters to the topics that the router names. again says that some were
// set aside.
func (p *Partition) route(ctx context.Context, place Place, pr share.Producer, dead []share.DeadLetter, again bool) (more bool, err error) {
	b := &p.mu.deadLetterWriter
	if pr.ID != 0 || again { // the group had a topic before, whose producer must not go on with a gap
		p.withShare(func(s *share.Partition) {
			s.SetProducer(share.Producer{})
			b.fingerprint, b.routed = place.Fingerprint, nil
		})
		return false, nil // writing starts again when that is stored
	}
	now := time.Now().UnixMilli()
	all, passes, n, unrouted, err := p.routes(place, dead, now)
	if err != nil {
		return false, err
	}
	for _, one := range all {
		err := p.writeRouted(ctx, one, now)
		if n > 1 && (errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.InvalidRecord)) {
			p.withShare(func(*share.Partition) { b.known, b.most = true, n/2 })
			return true, nil
		}
		if err != nil {
			return false, fmt.Errorf("topic %q: %w", one.to.Name, err)
		}
	}
	if err := passAll(ctx, passes); err != nil {
		return false, err
	}
	last := dead[n-1].Number
	p.withShare(func(s *share.Partition) {
		b.most = 2 * n
		maps.DeleteFunc(b.routed, func(_ [16]byte, number int64) bool { return number <= last })
		s.ConfirmDeadLetters(last, 0)
		s.CountDropped(unrouted)
	})
	return true, nil
}

// routes asks the router about the first n dead letters, as many as fit into a batch. unrouted is how
// many of them go nowhere.
func (p *Partition) routes(place Place, dead []share.DeadLetter, now int64) (all []*routed, passes []Pass, n int, unrouted int64, err error) {
	var source recordReader
	defer source.close()
	byTopic := map[[16]byte]*routed{}
	for size := 0; n < len(dead) && size < deadLetterBatchBytes; n++ {
		r, err := p.deadLetterRecord(&source, place, dead[n], now)
		if err != nil {
			return nil, nil, 0, 0, err
		}
		own := &routedRecord{number: dead[n].Number} // the bytes of r are only valid until the next read
		clone := func(b []byte) []byte {
			size += len(b)
			return bytes.Clone(b)
		}
		own.Key, own.Value = clone(r.Key), clone(r.Value)
		for _, h := range r.Headers {
			own.Headers = append(own.Headers, record.RecordHeader{Key: clone(h.Key), Value: clone(h.Value)})
		}
		places, pass, err := place.Route(&own.Record)
		if err != nil {
			return nil, nil, 0, 0, err
		}
		if pass != nil {
			passes = append(passes, pass)
		} else if len(places) == 0 {
			unrouted++
		}
		for _, to := range places {
			if byTopic[to.Topic] == nil {
				byTopic[to.Topic] = &routed{to: to}
				all = append(all, byTopic[to.Topic])
			}
			byTopic[to.Topic].records = append(byTopic[to.Topic].records, own)
		}
	}
	return all, passes, n, unrouted, nil
}

// writeRouted appends the dead letters that a topic does not have yet. So it gets no copies while
// another topic fails again and again.
func (p *Partition) writeRouted(ctx context.Context, one *routed, now int64) error {
	b, written := &p.mu.deadLetterWriter, int64(0)
	p.withShare(func(*share.Partition) { written = b.routed[one.to.Topic] })
	last := one.records[len(one.records)-1].number
	if last <= written {
		return nil
	}
	out, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return err
	}
	for _, r := range one.records {
		if r.number > written {
			out.Append(now, r.Key, r.Value, r.Headers)
		}
	}
	batch, err := out.Build(nil)
	if err != nil {
		return err
	}
	if _, err := p.hub.cfg.DeadLetters.Write(ctx, share.Producer{Topic: one.to.Topic, Partition: one.to.Partition}, batch); err != nil {
		return err
	}
	p.withShare(func(*share.Partition) {
		if b.routed == nil {
			b.routed = map[[16]byte]int64{}
		}
		b.routed[one.to.Topic] = last
	})
	return nil
}
