package sharehub

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// A router may send each dead letter to other topics, so no single producer can number them. They are
// written at least once: a new leader writes again what its predecessor has not confirmed.
//
// A destination that fails must not hold up the others. Its dead letters are skipped, and so are its later
// ones, which keeps their order. After a pause, a new attempt goes through all that were skipped.

// Pass sends a dead letter to queues that are not backed by topics.
type Pass struct {
	// To names these queues, and is not empty. The dead letters with the same To arrive in order.
	To string
	// Busy, if not nil, says why they cannot take it now.
	Busy error
	// Send starts to send it. The dead letter stays until arrived has returned nil.
	Send func(context.Context) (arrived func() error)
}

// destination is a partition, or the To of a Pass.
type destination struct {
	topic     [16]byte
	partition int32
	pass      string
}

// routing tracks the dead letters that a deadLetterWriter has skipped.
type routing struct {
	failed    map[destination]bool    // in this attempt
	skipped   bool                    // this attempt has skipped a dead letter
	unvisited int64                   // how many dead letters this attempt must try before the next one may begin
	copies    map[int64][]destination // by offset: the destinations that have a skipped dead letter already
	retry     time.Time               // when the next attempt begins; zero: none is planned
	pause     time.Duration           // the backoff before retry; 0: the last attempt has skipped nothing
	logged    string                  // the last error that was logged
}

// hasCopies reports whether a skipped dead letter from first to last has reached some of its destinations.
func (r *routing) hasCopies(first, last int64) bool {
	for offset := first; offset <= last && len(r.copies) > 0; offset++ {
		if r.copies[offset] != nil {
			return true
		}
	}
	return false
}

// routingDue reports whether the next attempt should begin. The caller holds mu.
func (p *Partition) routingDue() bool {
	retry := p.mu.deadLetterWriter.routing.retry
	return !retry.IsZero() && !p.hub.now().Before(retry)
}

// routedRecord is a dead letter of one step.
type routedRecord struct {
	record.Record
	offset  int64
	pass    *Pass
	missing int           // how many of its destinations do not have it
	reached []destination // the destinations that have it
}

func (r *routedRecord) reach(to destination) {
	r.missing, r.reached = r.missing-1, append(r.reached, to)
}

// routed holds the dead letters of one step that go to one destination.
type routed struct {
	to      destination
	place   Place // of a topic
	records []*routedRecord
	err     error // why the destination has failed
	refusal error // why it has refused a single record
}

// routingStep is a batch of dead letters that are routed together.
type routingStep struct {
	now          int64 // their timestamp
	records      []*routedRecord
	destinations []*routed
	unrouted     int64 // how many go nowhere
	died         int64 // how many have failed, and go to no delay queue for a retry
}

// route writes the next dead letters to the destinations that the router names. With again, it begins a new
// attempt instead.
func (p *Partition) route(ctx context.Context, place Place, pr share.Producer, dead []share.DeadLetter, again bool) (more bool, err error) {
	b := &p.mu.deadLetterWriter
	if pr.ID != 0 || again { // the group had a topic before, whose producer must not resume after a sequence gap
		p.withShare(func(s *share.Partition) {
			s.SetProducer(share.Producer{})
			r := &b.routing
			r.failed, r.skipped, r.unvisited, r.retry = nil, false, s.Count(share.Archiving), time.Time{}
			b.fingerprint, b.most = place.Fingerprint, mostDeadLetters
		})
		return false, nil // writing starts again when that is stored
	}
	step, err := p.routes(place, dead)
	if err != nil {
		return false, err
	}
	if err := p.recordDeaths(ctx, dead[:len(step.records)]); err != nil { // first, because routed copies would be written again
		return false, err
	}
	p.withShare(func(*share.Partition) { b.routing.leaveOut(step) })
	for _, one := range step.destinations {
		switch {
		case len(one.records) == 0:
		case one.to.pass != "":
			one.err = p.passRouted(one)
		default:
			one.err = p.writeRouted(one, one.records, step.now)
		}
	}
	p.withShare(func(s *share.Partition) {
		b.fingerprint = place.Fingerprint
		s.SkipDeadLetters(b.routing.note(step))
		s.ConfirmDeadLetters(dead[len(step.records)-1].Number, 0)
		s.CountDropped(step.unrouted)
		s.CountDied(step.died)
		p.planRouting(step)
	})
	return true, nil
}

// leaveOut removes from each destination the dead letters that it already has, or all of them if the destination has
// failed in this attempt.
func (r *routing) leaveOut(step *routingStep) {
	for _, one := range step.destinations {
		one.records = slices.DeleteFunc(one.records, func(l *routedRecord) bool {
			has := slices.Contains(r.copies[l.offset], one.to)
			if has {
				l.reach(one.to)
			}
			return has || r.failed[one.to]
		})
	}
}

// note keeps the results of a step, and returns the offsets of the dead letters to skip.
func (r *routing) note(step *routingStep) (skip []int64) {
	if r.failed == nil {
		r.failed = map[destination]bool{}
	}
	if len(r.copies) == 0 { // a new map, because a map never shrinks
		r.copies = map[int64][]destination{}
	}
	for _, one := range step.destinations {
		if one.err != nil {
			r.failed[one.to] = true
		}
	}
	for _, l := range step.records {
		delete(r.copies, l.offset)
		if l.missing == 0 {
			continue
		}
		skip, r.skipped = append(skip, l.offset), true
		if l.reached != nil {
			r.copies[l.offset] = l.reached
		}
	}
	r.unvisited -= int64(len(step.records))
	return skip
}

// planRouting reports the failures of a step, and sets the time of the next attempt. The caller holds mu.
func (p *Partition) planRouting(step *routingStep) {
	b := &p.mu.deadLetterWriter
	r := &b.routing
	for _, one := range step.destinations {
		if err := cmp.Or(one.err, one.refusal); err != nil {
			b.why = err.Error()
		}
	}
	switch {
	case r.unvisited > 0 || !r.retry.IsZero():
	case r.skipped:
		r.pause = deadLetterBackoff.Next(r.pause)
		r.retry = p.hub.now().Add(r.pause)
		p.warnOfDeadLetters(r.pause, &r.logged)
	default:
		r.pause, r.logged = 0, ""
	}
}

// routes asks the router about the first dead letters, as many as fit into a batch.
func (p *Partition) routes(place Place, dead []share.DeadLetter) (*routingStep, error) {
	source := recordReader{giveUp: p.ctx.Done()}
	defer source.close()
	step, byDestination := &routingStep{now: p.hub.timestamp().UnixMilli()}, map[destination]*routed{}
	add := func(r *routedRecord, to destination, place Place) {
		if byDestination[to] == nil {
			byDestination[to] = &routed{to: to, place: place}
			step.destinations = append(step.destinations, byDestination[to])
		}
		byDestination[to].records = append(byDestination[to].records, r)
		r.missing++
	}
	for n, size := 0, 0; n < len(dead) && size < deadLetterBatchBytes; n++ {
		r, err := p.deadLetterRecord(&source, place, dead[n], step.now)
		if err != nil {
			return nil, err
		}
		own := &routedRecord{offset: dead[n].Offset} // the bytes of r are only valid until the next read
		clone := func(b []byte) []byte {
			size += len(b)
			return bytes.Clone(b)
		}
		own.Key, own.Value = clone(r.Key), clone(r.Value)
		for _, h := range r.Headers {
			own.Headers = append(own.Headers, record.RecordHeader{Key: clone(h.Key), Value: clone(h.Value)})
		}
		var places []Place
		if places, own.pass, err = place.Route(&own.Record); err != nil {
			return nil, err
		}
		for _, to := range places {
			add(own, destination{topic: to.Topic, partition: to.Partition}, to)
		}
		if own.pass != nil {
			add(own, destination{pass: own.pass.To}, Place{})
		}
		if own.missing == 0 {
			step.unrouted++
		}
		if dead[n].Cause.IsFailure() && !slices.ContainsFunc(places, func(to Place) bool { return to.Delays }) {
			step.died++
		}
		step.records = append(step.records, own)
	}
	return step, nil
}

// passRouted sends dead letters to queues that are not backed by topics. It stops at the first failure.
func (p *Partition) passRouted(one *routed) (err error) {
	ctx, cancel := context.WithTimeout(p.ctx, deadLetterTimeout)
	defer cancel()
	var results []func() error
	for _, r := range one.records {
		if err = r.pass.Busy; err != nil {
			break
		}
		results = append(results, r.pass.Send(ctx))
	}
	for i, arrived := range results {
		if failure := arrived(); failure != nil {
			return fmt.Errorf("pass to a queue in memory: %w", failure)
		}
		one.records[i].reach(one.to)
	}
	return err
}

// writeRouted appends dead letters to a topic. If the topic refuses the batch, each half is retried, so that only the
// offending records are skipped. Each write has its own timeout, because another topic may have used up the step's.
func (p *Partition) writeRouted(one *routed, records []*routedRecord, now int64) error {
	out, err := record.NewBuilder(record.None, 0)
	if err != nil {
		return err
	}
	for _, r := range records {
		out.Append(now, r.Key, r.Value, r.Headers)
	}
	batch, err := out.Build(nil)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.ctx, deadLetterTimeout)
	_, err = p.hub.cfg.DeadLetters.Write(ctx, share.Producer{Topic: one.place.Topic, Partition: one.place.Partition}, batch)
	cancel()
	if err == nil {
		for _, r := range records {
			r.reach(one.to)
		}
		return nil
	}
	err = fmt.Errorf("topic %q: %w", one.place.Name, err)
	if !errors.Is(err, kerr.MessageTooLarge) && !errors.Is(err, kerr.InvalidRecord) {
		return err
	}
	if len(records) == 1 {
		one.refusal = err
		return nil
	}
	if err := p.writeRouted(one, records[:len(records)/2], now); err != nil {
		return err
	}
	return p.writeRouted(one, records[len(records)/2:], now)
}
