package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/passivewait"
)

// partition is what a member of the group has in hand of one partition of its queue.
type partition struct {
	member *member
	number int32

	mu struct {
		sync.Mutex
		session  *session    // with the broker that leads the partition; nil: none is known
		assigned bool        // the group wants the member to read it
		open     []*delivery // with messages that are not finished
		dirty    []*delivery // with verdicts to send
		told     bool        // the session knows that there are some
		apart    [][]answer  // each is sent by itself: it was refused together with others
		extends  []*extension
		// resultPending says that the broker cannot confirm acks now, because it cannot store their results.
		resultPending bool
		handled       map[int64]handledJob // messages that are done here, but not for the broker
		waits         map[*incoming][]chan error
		reported      time.Time // when watchRunning last had the broker asked about a message
	}
}

// delivery is neighbouring messages that came together.
type delivery struct {
	part     *partition
	session  *session // in which they came
	life     int32    // of that session
	topic    [16]byte
	came     time.Time
	messages []Message
	states   []incoming    // of the messages
	listed   atomic.Uint32 // 1: it is among the partition's dirty ones
	begun    atomic.Int32  // so many messages were taken, from the first on; more than there are: all

	isolationWait time.Duration // how long the process may pause for a suspect among the messages; 0: there is none

	// These are guarded by the mutex of the buffer.
	claimed bool  // a worker takes its messages
	seen    int32 // what begun was when another worker looked

	// These are guarded by the partition's mutex.
	gaps    []answer  // offsets without a message, to be acknowledged
	until   time.Time // the end of the locks
	renewed time.Time // when they were last given or extended
	dropped bool      // its topic is gone
	renewAt time.Time // when they are to be extended
	left    int       // messages that are not finished
	next    int       // those before it have their verdicts on the way, or are finished
}

// answer is what is said about neighbouring offsets.
type answer struct {
	verdict
	first, last int64
	from        *delivery
	lo, hi      int           // the messages; none for a gap
	lock        time.Duration // of renew; 0: the queue's
	ran         time.Duration // of renew: for how long the messages have been worked on; 0: not yet
	until       time.Time     // of renew: when their locks end without it
	extension   *extension
}

// extension is a call of Message.Extend.
type extension struct {
	company  company
	message  *incoming
	lock     time.Duration
	keepsEnd bool       // lock is set to the time that is left when the extension is sent
	done     chan error // has room for the result
}

func (d *delivery) owner() *Client { return d.part.member.client }

func (d *delivery) group() string { return d.part.member.group }

func (d *delivery) topicID() [16]byte { return d.topic }

// take returns the next message with which nobody has begun, or nil.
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

// takeFresh is take for messages in their first attempt. again says that the next one is in a later attempt.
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

// fresh returns how many messages can be taken at most.
func (d *delivery) fresh() int { return len(d.messages) - int(d.begun.Load()) }

// kept returns the end of a message's own lock, and keep sets it. The caller of both holds the
// partition's mutex.
func (d *delivery) kept(m *incoming) time.Time { return d.came.Add(m.kept) }

func (d *delivery) keep(m *incoming, until time.Time) { m.kept = until.Sub(d.came) }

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

// expire gives up messages that the program has for longer than their locks last. The caller
// holds the partition's mutex.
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

// report lists the delivery, so that the verdict is sent.
func (d *delivery) report(*incoming) {
	if d.listed.Load() == 0 && d.listed.Swap(1) == 0 {
		p := d.part
		p.mu.Lock()
		p.mu.dirty = append(p.mu.dirty, d)
		s, told := p.mu.session, p.mu.told
		p.mu.told = true
		p.mu.Unlock()
		if !told {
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

// send returns the result of an extension.
func (d *delivery) send(ctx context.Context, e *extension) error {
	d.request(e)
	return d.await(ctx, e)
}

// await returns the result of an extension that is queued.
func (d *delivery) await(ctx context.Context, e *extension) error {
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

// offset returns that of a message of the delivery.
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

// renewAfter is when locks are extended: after a third of their time, and at least once a
// minute. A connection on which nothing happens may be closed, which gives the messages to
// others.
func renewAfter(lock time.Duration) time.Duration { return min(lock/3, time.Minute) }

// renew appends extensions of the locks of all messages that are worked on. The caller holds
// the partition's mutex.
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

// gather returns what is to be said about messages now, in the order of their offsets. next is
// when the next lock has to be extended; zero: none.
func (p *partition) gather(now time.Time, lock time.Duration, load *requestLoad) (out []answer, next time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.resultPending = p.mu.resultPending && len(p.mu.apart) > 0; p.mu.resultPending {
		if out = p.renewals(nil, now, lock, load); len(out) > 0 { // they would fail together with the acks
			return p.sorted(out), now
		}
	}
	for len(p.mu.apart) > 0 && !load.full() && !load.renewalsFull() {
		out, p.mu.apart = stillTrue(p.mu.apart[0]), p.mu.apart[1:]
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
	p.mu.told = false
	out = p.renewals(out, now, lock, load)
	for _, d := range p.mu.open {
		if next.IsZero() || d.renewAt.Before(next) {
			next = d.renewAt
		}
	}
	return p.sorted(out), next
}

// renewals appends the extensions that handlers have asked for, and those that are due. The caller holds mu.
func (p *partition) renewals(out []answer, now time.Time, lock time.Duration, load *requestLoad) []answer {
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
				d.expire(now) // it may be closed with that
			}
		}
	}
	return out
}

// stillTrue leaves out extensions of locks whose messages were decided since, and answers
// about a topic that is gone.
func stillTrue(all []answer) []answer {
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

// sorted puts answers into the order of their offsets. A request may name each offset once. There
// can be two answers if a message came again while its first handler was still at work. Then the
// second one waits.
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
			p.mu.apart = append(p.mu.apart, []answer{a})
		}
	}
	return out
}

// answer appends the extension, if the message is still worked on. lock is the queue's lock time.
func (e *extension) answer(out []answer, lock time.Duration) []answer {
	d, m := e.message.source.(*delivery), e.message
	if m.state.Load() > given || m.stopped() != nil {
		e.done <- m.lostError()
		return out
	}
	// A handler that has extended its lock relies on that, so notAlone does not shorten the lock either.
	if left := time.Until(d.lockEnd(m)); e.keepsEnd || e.company == notAlone && left > lock {
		e.lock = max(left, time.Millisecond)
	}
	// slices.BinarySearchFunc would copy the states of other messages while their workers change them.
	i := sort.Search(len(d.states), func(i int) bool { return d.offset(i) >= m.at })
	ran := max(d.ran(m, time.Now()), time.Millisecond) // whoever extends it has begun
	return append(out, answer{
		verdict: verdict{kind: renew, company: e.company}, first: m.at, last: m.at, from: d, lo: i, hi: i + 1, lock: e.lock, extension: e, ran: ran, until: d.lockEnd(m),
	})
}

// answered takes the broker's result for answers that were sent together. sent is when.
func (p *partition) answered(all []answer, sent time.Time, lock time.Duration, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		for i := range all {
			p.stored(&all[i], sent, lock)
		}
	case !refused(err):
		p.mu.apart = append(p.mu.apart, all) // it was not carried out, or nobody knows
		p.mu.resultPending = queuewire.CauseOf(err) == queuewire.ResultPending
	case len(all) > 1:
		// One of them was wrong, and none counted.
		half := len(all) / 2
		p.mu.apart = append(p.mu.apart, all[:half:half], all[half:])
	case p.releaseInstead(all[0], err):
	case all[0].hi-all[0].lo > 1 && (all[0].kind == renew || stopOf(err) != 0 || all[0].from.current(p.mu.session)):
		a, b := all[0].halves()
		p.mu.apart = append(p.mu.apart, []answer{a}, []answer{b})
	case all[0].kind == renew && stopOf(err) != 0:
		p.stop(&all[0], stopOf(err))
	default:
		p.lose(&all[0], err)
	}
}

// halves divides an answer about several messages.
func (a answer) halves() (answer, answer) {
	b := a
	middle := (a.lo + a.hi) / 2
	a.hi, b.lo = middle, middle
	a.last, b.first = a.from.offset(middle-1), a.from.offset(middle)
	return a, b
}

// current reports whether the delivery came in the life of a session that goes on. If a later
// session refuses a verdict, then as a rule all messages of the delivery are others'.
func (d *delivery) current(s *session) bool {
	return d != nil && d.session == s && d.life == s.life.Load()
}

// stored says that an answer counts. The caller holds mu.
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

// lose says that messages are no longer this member's. The caller holds mu.
func (p *partition) lose(a *answer, err error) {
	if a.from == nil {
		return
	}
	if a.kind == renew && !saysLost(err) && time.Now().Before(a.from.until) {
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

// saysLost reports whether a refused renewal means that the message is lost. A group that does not
// allow renewals answers with the same code, but with another cause.
func saysLost(err error) bool {
	return errors.Is(err, kerr.InvalidRecordState) && queuewire.CauseOf(err) != queuewire.NoRenewal
}

func (p *partition) warnLost(offset int64, count int, cause error) {
	p.member.log.Warn("this worker no longer holds some messages; they will be redelivered", "queue", p.member.queue, "group", p.member.group,
		"partition", p.number, "offset", offset, "count", count, "cause", cause)
}

// handledJob is what a partition needs to acknowledge a message again without running its handler.
type handledJob struct {
	deliveries int32
	result     *queuewire.ResultReport
}

// mostHandled limits what a partition remembers.
const mostHandled = 10_000

// remember notes that a message was handled, although the broker will deliver it again. The
// caller holds mu.
func (p *partition) remember(m *incoming) {
	if p.mu.handled == nil || len(p.mu.handled) >= mostHandled {
		p.mu.handled = map[int64]handledJob{}
	}
	p.mu.handled[m.at] = handledJob{m.tries, m.verdict().result}
}

// handledBefore returns messages that come again only because their acknowledgement was lost. If
// somebody brings a finished message back on purpose, its deliveries begin anew, and it is none
// of them.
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

// close notes that so many messages of a delivery are finished. The caller holds mu.
func (p *partition) close(d *delivery, n int) {
	if d.left -= n; d.left > 0 {
		return
	}
	if i := slices.Index(p.mu.open, d); i >= 0 {
		p.mu.open = slices.Delete(p.mu.open, i, i+1)
	}
}

// lose ends the context of the message's handler. It returns false if there is a verdict.
func (m *incoming) lose() bool {
	for _, state := range []uint32{held, working, given} {
		if m.state.CompareAndSwap(state, lost) {
			m.interrupt(ErrLost)
			return true
		}
	}
	return false
}

// doubt is called when the session has ended in which messages came. They may be others' by
// then. Those with which nobody has begun are given back. What was done is remembered. For the
// rest the locks are extended soon, which tells whether they are still this member's.
func (p *partition) doubt() {
	p.mu.Lock()
	var unbegun []*incoming
	for _, d := range p.mu.open {
		d.renewAt = time.Time{}
		for i := range d.states {
			m := &d.states[i]
			switch state := m.state.Load(); {
			case state == held:
				unbegun = append(unbegun, m)
			case (state == decided || state == sending) && m.verdict().kind == accept:
				p.remember(m)
			}
		}
	}
	p.mu.Unlock()
	for _, m := range unbegun {
		m.giveBackUnbegun()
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

// wanted reports whether the member is to read the partition.
func (p *partition) wanted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.assigned
}

// add takes what was delivered.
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
