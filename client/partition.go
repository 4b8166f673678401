package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/passivewait"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// partition tracks the messages that a member holds from one partition of its queue.
type partition struct {
	member *member
	number int32

	mu struct {
		sync.Mutex
		session  *session    // with the broker that leads the partition; nil: none is known
		assigned bool        // the group has assigned the partition to the member
		open     []*delivery // with messages that are not finished
		dirty    []*delivery // with verdicts to send
		notified bool        // the session was woken for the dirty deliveries
		resend   [][]answer  // groups to send again, each in a separate request
		extends  []*extension
		handled  map[int64]handledJob // successful messages whose acks may be lost, by offset
		waits    map[*incoming][]chan error
		reported time.Time // when watchRunning last sent a renewal to check whether a message was stopped
	}
}

// delivery is a run of messages from one partition that arrived in the same fetch response.
type delivery struct {
	part       *partition
	session    *session // the session that fetched the messages
	generation int32    // of that session
	topic      [16]byte
	arrived    time.Time
	messages   []Message
	states     []incoming    // of the messages
	listed     atomic.Uint32 // 1: it is in the partition's dirty list
	begun      atomic.Int32  // index of the next message to take; may exceed len(messages)

	isolationWait time.Duration // how long the process may pause for a suspect among the messages; 0: there is none

	// These are guarded by the mutex of the buffer.
	claimed bool  // a worker takes its messages
	seen    int32 // the value of begun when another worker last checked

	// These are guarded by the partition's mutex.
	gaps    []answer  // offsets without a message, to be acknowledged
	until   time.Time // the end of the locks
	renewed time.Time // when they were last given or extended
	dropped bool      // its topic is gone
	renewAt time.Time // when they are to be extended
	left    int       // messages that are not finished
	next    int       // messages below this index are finished, or their verdicts are in flight
}

// answer is an acknowledgement or a lock renewal for a range of consecutive offsets.
type answer struct {
	verdict
	first, last int64
	from        *delivery
	lo, hi      int           // the range from.messages[lo:hi]; empty for a gap
	lock        time.Duration // of renew; 0: the queue's
	ran         time.Duration // of renew: for how long the messages have been worked on; 0: not yet
	until       time.Time     // of renew: when their locks end without it
	extension   *extension
}

// extension is a request to renew the lock of one message, for example from Message.Extend.
type extension struct {
	company company
	message *incoming
	lock    time.Duration
	done    chan error // buffered, so sending the result never blocks
}

func (d *delivery) owner() *Client { return d.part.member.client }

func (d *delivery) group() string { return d.part.member.group }

func (d *delivery) topicID() [16]byte { return d.topic }

// take claims the next unstarted message, or returns nil.
func (d *delivery) take() *Message {
	for {
		i := int(d.begun.Add(1)) - 1
		if i >= len(d.messages) {
			return nil
		}
		if d.states[i].state.CompareAndSwap(held, working) {
			return &d.messages[i]
		}
	}
}

// takeFresh is like take, but only claims a message in its first attempt. again reports that the next message is a
// retry.
func (d *delivery) takeFresh() (m *Message, again bool) {
	for {
		i := d.begun.Load()
		if int(i) >= len(d.messages) {
			return nil, false
		}
		in := &d.states[i]
		if in.attempt() > 1 && in.state.Load() == held {
			return nil, true
		}
		if d.begun.CompareAndSwap(i, i+1) && in.state.CompareAndSwap(held, working) {
			return &d.messages[i], false
		}
	}
}

// fresh returns an upper bound on the number of messages that can still be taken.
func (d *delivery) fresh() int { return len(d.messages) - int(d.begun.Load()) }

// kept returns when a message's individual lock expires, and keep sets that time. Both need the partition's mutex.
func (d *delivery) kept(m *incoming) time.Time { return d.arrived.Add(m.kept) }

func (d *delivery) keep(m *incoming, until time.Time) { m.kept = until.Sub(d.arrived) }

func (d *delivery) deadline(m *incoming) time.Time {
	d.part.mu.Lock()
	defer d.part.mu.Unlock()
	return d.lockEnd(m)
}

// lockEnd is deadline for callers that hold the partition's mutex.
func (d *delivery) lockEnd(m *incoming) time.Time {
	if own := d.kept(m); m.state.Load() == given || m.stopped() != nil || own.After(d.until) {
		return own
	}
	return d.until
}

// give hands a message to the program, which extends its lock itself from then on.
func (d *delivery) give(m *incoming) bool {
	d.part.mu.Lock()
	defer d.part.mu.Unlock()
	d.keep(m, d.until)
	if d.until.Before(d.renewAt) {
		d.renewAt = d.until
	}
	m.result.start()
	return m.state.CompareAndSwap(working, given)
}

// expire marks messages of a Receiver as lost if their locks have expired. The caller holds the partition's mutex.
func (d *delivery) expire(now time.Time) {
	for i := d.next; i < len(d.messages); i++ {
		m := &d.states[i]
		if m.state.Load() != given {
			continue
		}
		if until := d.kept(m); now.Before(until) {
			if until.Before(d.renewAt) {
				d.renewAt = until
			}
		} else if m.state.CompareAndSwap(given, lost) {
			d.part.member.finished(1)
			d.part.finish(m, lost, nil)
			d.part.close(d, 1)
		}
	}
}

// report adds the delivery to the partition's dirty list and wakes the session, which sends the verdict.
func (d *delivery) report(*incoming) {
	if d.listed.Load() == 0 && d.listed.Swap(1) == 0 {
		p := d.part
		p.mu.Lock()
		p.mu.dirty = append(p.mu.dirty, d)
		s, notified := p.mu.session, p.mu.notified
		p.mu.notified = true
		p.mu.Unlock()
		if !notified {
			s.poke()
		}
	}
	d.part.member.finished(1)
}

func (d *delivery) extend(ctx context.Context, m *incoming, lock time.Duration) error {
	return d.send(ctx, &extension{message: m, lock: lock, done: make(chan error, 1)})
}

// request queues an extension, and does not wait for its result.
func (d *delivery) request(e *extension) {
	p := d.part
	p.mu.Lock()
	p.mu.extends = append(p.mu.extends, e)
	s := p.mu.session
	p.mu.Unlock()
	s.hurry()
}

// send queues an extension and waits for its result.
func (d *delivery) send(ctx context.Context, e *extension) error {
	d.request(e)
	select {
	case err := <-e.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-d.part.member.ended:
		return ErrLost
	}
}

func (d *delivery) wait(ctx context.Context, m *incoming) error {
	p := d.part
	done := make(chan error, 1)
	p.mu.Lock()
	switch m.state.Load() {
	case confirmed:
		defer p.mu.Unlock()
		return m.storedError()
	case lost:
		p.mu.Unlock()
		return m.lostError()
	}
	if p.mu.waits == nil {
		p.mu.waits = map[*incoming][]chan error{}
	}
	p.mu.waits[m] = append(p.mu.waits[m], done)
	s := p.mu.session
	p.mu.Unlock()
	if !passivewait.Is(ctx) {
		s.hurry()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-p.member.ended:
		select {
		case err := <-done:
			return err
		default:
			return ErrLost
		}
	}
}

// offset returns the offset of message i.
func (d *delivery) offset(i int) int64 { return d.states[i].at }

// collect appends the verdicts that were not sent yet, until the request is full. The caller holds the partition's mutex.
func (d *delivery) collect(out []answer, load *requestLoad) []answer {
	out = append(out, d.gaps...)
	d.gaps = nil
	mine := len(out)
	leading := true
	for i := d.next; i < len(d.messages) && !load.full(); i++ {
		m := &d.states[i]
		state := m.state.Load()
		if state == decided {
			m.state.Store(sending)
			said := m.verdict()
			if n := len(out); n > mine && out[n-1].last+1 == m.at && out[n-1].verdict == said {
				out[n-1].last, out[n-1].hi = m.at, i+1
			} else {
				load.add(&said)
				out = append(out, answer{verdict: said, first: m.at, last: m.at, from: d, lo: i, hi: i + 1})
			}
		}
		if leading = leading && state >= decided; leading {
			d.next = i + 1
		}
	}
	return out
}

// renewAfter returns the renewal interval: a third of the lock duration, but at most a minute. An idle connection may
// be closed, which would release its messages to other workers.
func renewAfter(lock time.Duration) time.Duration { return min(lock/3, time.Minute) }

// renew appends lock renewals for the messages that are prefetched or in a handler. The caller holds the partition's
// mutex.
func (d *delivery) renew(out []answer, now time.Time, lock time.Duration) []answer {
	mine := len(out)
	d.renewAt = now.Add(renewAfter(lock))
	for i := d.next; i < len(d.messages); i++ {
		m := &d.states[i]
		if m.state.Load() > working || m.stopped() != nil || d.kept(m).After(now.Add(lock)) {
			continue
		}
		ran := d.ran(m, now)
		if n := len(out); n > mine && out[n-1].last+1 == m.at && out[n-1].ran == ran {
			out[n-1].last, out[n-1].hi = m.at, i+1
		} else {
			out = append(out, answer{verdict: verdict{kind: renew}, first: m.at, last: m.at, from: d, lo: i, hi: i + 1, ran: ran, until: d.until})
		}
	}
	return out
}

// gather returns the acknowledgements and renewals to send now, sorted by offset. next is when the next renewal is due,
// or zero if there is none.
func (p *partition) gather(now time.Time, lock time.Duration, load *requestLoad) (out []answer, next time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.mu.resend) > 0 && !load.full() && !load.renewalsFull() {
		out, p.mu.resend = withoutObsolete(p.mu.resend[0]), p.mu.resend[1:]
		if len(out) > 0 {
			for i := range out {
				load.add(&out[i].verdict)
			}
			return out, now
		}
	}
	p.mu.dirty = slices.DeleteFunc(p.mu.dirty, func(d *delivery) bool {
		d.listed.Store(0)
		if !d.dropped {
			out = d.collect(out, load)
		}
		// If the request is full, the delivery stays in the list, unless report is about to add it again.
		return !load.full() || d.listed.Swap(1) == 1
	})
	p.mu.notified = false
	for len(p.mu.extends) > 0 && !load.renewalsFull() {
		out = p.mu.extends[0].answer(out, lock)
		p.mu.extends[0] = nil
		p.mu.extends = p.mu.extends[1:]
		load.renewals++
	}
	due := func(d *delivery) bool { return !d.renewAt.After(now) }
	if slices.ContainsFunc(p.mu.open, due) {
		for _, d := range slices.Clone(p.mu.open) {
			if due(d) && !load.renewalsFull() {
				before := len(out)
				out = d.renew(out, now, lock)
				load.renewals += len(out) - before
				d.expire(now) // this may remove d from the open list
			}
		}
	}
	for _, d := range p.mu.open {
		if next.IsZero() || d.renewAt.Before(next) {
			next = d.renewAt
		}
	}
	return p.sorted(out), next
}

// withoutObsolete removes the automatic renewals of messages that no longer need them, and all entries for a deleted
// topic.
func withoutObsolete(all []answer) []answer {
	var out []answer
	for _, a := range all {
		if a.from != nil && a.from.dropped {
			if a.extension != nil {
				a.extension.done <- ErrLost
			}
			continue
		}
		if a.kind != renew || a.extension != nil {
			out = append(out, a)
			continue
		}
		begun := false
		for i := a.lo; i < a.hi; i++ {
			m := &a.from.states[i]
			if m.state.Load() > working {
				begun = false
				continue
			}
			if !begun {
				out = append(out, answer{verdict: a.verdict, first: m.at, from: a.from, lo: i, ran: a.ran, until: a.until})
				begun = true
			}
			last := &out[len(out)-1]
			last.last, last.hi = m.at, i+1
		}
	}
	return out
}

// sorted sorts acknowledgements by offset and removes overlaps, because a request may list each offset only once.
// Overlaps occur if a message was redelivered while its first handler was still running. The second entry is then
// postponed, or dropped if it is an automatic renewal.
func (p *partition) sorted(all []answer) []answer {
	before := func(a, b answer) int { return cmp.Compare(a.first, b.first) }
	if slices.IsSortedFunc(all, func(a, b answer) int { return cmp.Compare(a.first, b.last+1) }) {
		return all
	}
	slices.SortStableFunc(all, before)
	out := all[:1]
	for _, a := range all[1:] {
		if a.first > out[len(out)-1].last {
			out = append(out, a)
		} else if a.extension != nil {
			p.mu.extends = append(p.mu.extends, a.extension)
		} else if a.kind != renew {
			p.mu.resend = append(p.mu.resend, []answer{a})
		}
	}
	return out
}

// answer appends the extension, or fails it if the message is no longer being processed. lock is the queue's lock
// duration.
func (e *extension) answer(out []answer, lock time.Duration) []answer {
	d, m := e.message.source.(*delivery), e.message
	if m.state.Load() > given || m.stopped() != nil {
		e.done <- m.lostError()
		return out
	}
	if left := time.Until(d.lockEnd(m)); e.company == notAlone && left > lock {
		e.lock = left // the handler has extended the lock, and relies on that
	}
	// slices.BinarySearchFunc would copy the states of other messages while their workers change them.
	i := sort.Search(len(d.states), func(i int) bool { return d.offset(i) >= m.at })
	ran := max(d.ran(m, time.Now()), time.Millisecond) // an extension implies that work has started
	return append(out, answer{
		verdict: verdict{kind: renew, company: e.company}, first: m.at, last: m.at, from: d, lo: i, hi: i + 1, lock: e.lock, extension: e, ran: ran, until: d.lockEnd(m),
	})
}

// handleAckResult applies the broker's result to acknowledgements that were sent in one request, at the time sent.
func (p *partition) handleAckResult(all []answer, sent time.Time, lock time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		for i := range all {
			p.stored(&all[i], sent, lock)
		}
	case !refused(err):
		p.mu.resend = append(p.mu.resend, all) // not applied, or the outcome is unknown
	case len(all) > 1:
		// One invalid entry makes the broker refuse them all, so bisect to find it.
		half := len(all) / 2
		p.mu.resend = append(p.mu.resend, all[:half:half], all[half:])
	case p.releaseInstead(all[0], err):
	case all[0].hi-all[0].lo > 1 && (all[0].kind == renew || stopOf(err) != 0 || all[0].from.current(p.mu.session)):
		a, b := all[0].halves()
		p.mu.resend = append(p.mu.resend, []answer{a}, []answer{b})
	case all[0].kind == renew && stopOf(err) != 0:
		p.stop(&all[0], stopOf(err))
	default:
		p.lose(&all[0], err)
	}
}

// halves splits an acknowledgement of several messages in two.
func (a answer) halves() (answer, answer) {
	b := a
	middle := (a.lo + a.hi) / 2
	a.hi, b.lo = middle, middle
	a.last, b.first = a.from.offset(middle-1), a.from.offset(middle)
	return a, b
}

// current reports whether the delivery arrived in the current generation of s. If a later session refuses one verdict,
// the member has usually lost all messages of the delivery.
func (d *delivery) current(s *session) bool {
	return d != nil && d.session == s && d.generation == s.generation.Load()
}

// stored records that the broker has confirmed an acknowledgement or renewal. The caller holds mu.
func (p *partition) stored(a *answer, sent time.Time, lock time.Duration) {
	switch {
	case a.extension != nil:
		a.from.keep(a.extension.message, sent.Add(cmp.Or(a.lock, lock)))
		a.extension.done <- nil
	case a.kind == renew:
		a.from.renewed, a.from.until = sent, sent.Add(lock)
	case a.from != nil:
		for i := a.lo; i < a.hi; i++ {
			p.finish(&a.from.states[i], confirmed, nil)
		}
		p.close(a.from, a.hi-a.lo)
	}
}

// lose marks the messages of a refused acknowledgement as lost, unless it was a renewal and their locks still hold. The
// caller holds mu.
func (p *partition) lose(a *answer, err error) {
	if a.from == nil {
		return
	}
	if a.kind == renew && !meansLockLost(err) && time.Now().Before(a.from.until) {
		if a.extension != nil {
			a.extension.done <- fmt.Errorf("extend the lock: %w", err)
		}
		return
	}
	n := 0
	for i := a.lo; i < a.hi; i++ {
		m := &a.from.states[i]
		if a.kind == renew {
			if !m.lose() {
				continue // there is a verdict by now, and it will be refused too
			}
			p.member.finished(1)
		}
		n++
		if stop := stopOf(err); stop != 0 {
			m.stop.Store(stop)
			delete(p.mu.handled, m.at)
			p.finish(m, lost, stops[stop])
			continue
		}
		if a.kind == accept && !a.from.dropped {
			p.remember(m)
		}
		p.finish(m, lost, err)
	}
	if a.extension != nil {
		a.extension.done <- ErrLost
	}
	if n > 0 && a.delay >= 0 {
		p.warnLost(a.first, n, err)
	}
	p.close(a.from, n)
}

// meansLockLost reports whether a refused renewal means that the message is lost. A group that does not allow renewals
// returns the same error code, so only the text distinguishes the two cases.
func meansLockLost(err error) bool {
	text := strings.ToLower(err.Error())
	return errors.Is(err, kerr.InvalidRecordState) && !strings.Contains(text, setting.Renew) && !strings.Contains(text, "not enabled")
}

func (p *partition) warnLost(offset int64, count int, cause error) {
	p.member.log.Warn("messages are no longer this worker's, and come again", "queue", p.member.queue, "group", p.member.group,
		"partition", p.number, "offset", offset, "count", count, "cause", cause)
}

// handledJob is what a partition needs to acknowledge a message again without running its handler.
type handledJob struct {
	deliveries int32
	result     *queuewire.ResultReport
}

// maxHandled limits the size of a partition's handled map.
const maxHandled = 10_000

// remember notes that a message was handled, although the broker will deliver it again. The
// caller holds mu.
func (p *partition) remember(m *incoming) {
	if p.mu.handled == nil || len(p.mu.handled) >= maxHandled {
		p.mu.handled = map[int64]handledJob{}
	}
	p.mu.handled[m.at] = handledJob{m.tries, m.verdict().result}
}

// handledBefore returns the messages that were redelivered only because their acknowledgement was lost. Messages that
// were deliberately replayed are left out, because their delivery count starts over.
func (p *partition) handledBefore(d *delivery) map[*incoming]handledJob {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.handled) == 0 {
		return nil
	}
	all := map[*incoming]handledJob{}
	for i := range d.states {
		m := &d.states[i]
		before, ok := p.mu.handled[m.at]
		if ok && m.tries > before.deliveries {
			all[m] = before
		}
		delete(p.mu.handled, m.at)
	}
	return all
}

// finish sets the final state of a message, confirmed or lost, and wakes the callers that wait for
// it. cause is the broker's reason for a loss, or nil. The caller holds mu.
func (p *partition) finish(m *incoming, state uint32, cause error) {
	m.state.Store(state)
	if len(p.mu.waits) == 0 {
		return
	}
	for _, done := range p.mu.waits[m] {
		switch {
		case state != lost:
			done <- m.storedError()
		case cause != nil:
			done <- fmt.Errorf("%w: %w", ErrLost, cause)
		default:
			done <- ErrLost
		}
	}
	delete(p.mu.waits, m)
}

// close records that n messages of a delivery are finished, and forgets the delivery after the last one. The caller
// holds mu.
func (p *partition) close(d *delivery, n int) {
	if d.left -= n; d.left > 0 {
		return
	}
	if i := slices.Index(p.mu.open, d); i >= 0 {
		p.mu.open = slices.Delete(p.mu.open, i, i+1)
	}
}

// lose marks the message as lost and cancels its handler's context. It returns false if the message already has a
// verdict or is lost.
func (m *incoming) lose() bool {
	for _, state := range []uint32{held, working, given} {
		if m.state.CompareAndSwap(state, lost) {
			m.interrupt(ErrLost)
			return true
		}
	}
	return false
}

// doubt is called when the session that delivered the messages has ended, so their locks may be lost. It releases
// unstarted messages, and remembers successful ones in case they are redelivered. The remaining locks are renewed at
// once, which reveals whether the member still holds them.
func (p *partition) doubt() {
	p.mu.Lock()
	var unstarted []*incoming
	for _, d := range p.mu.open {
		d.renewAt = time.Time{}
		for i := range d.states {
			m := &d.states[i]
			switch state := m.state.Load(); {
			case state == held:
				unstarted = append(unstarted, m)
			case (state == decided || state == sending) && m.verdict().kind == accept:
				p.remember(m)
			}
		}
	}
	p.mu.Unlock()
	for _, m := range unstarted {
		m.releaseUnstarted()
	}
}

// renewNow makes the renewal of all locks due. It returns false if there are none.
func (p *partition) renewNow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.mu.open {
		d.renewAt = time.Time{}
	}
	return len(p.mu.open) > 0
}

// busy reports whether there are messages that are not finished.
func (p *partition) busy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.open) > 0
}

// wanted reports whether the partition is assigned to the member.
func (p *partition) wanted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.assigned
}

// add starts tracking a new delivery.
func (p *partition) add(d *delivery) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.left > 0 {
		p.mu.open = append(p.mu.open, d)
	}
	if len(d.gaps) > 0 {
		d.listed.Store(1)
		p.mu.dirty = append(p.mu.dirty, d)
	}
}
