package client

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// aheadFor is for how long messages may wait in this process until a handler is free.
	aheadFor = 100 * time.Millisecond
	// mostAhead limits their number.
	mostAhead = 1000
	// nobody is more messages than there can be.
	nobody = math.MaxInt64
	// leastPrefetchLimit is the lowest loss limit that allows prefetching. From this limit on, brokers deliver last
	// attempts one at a time.
	leastPrefetchLimit = 3
)

// prefetch decides how many messages a member asks for: as many as there are free handlers, and
// some more if the handlers are fast. So no message waits here for long while others could
// work on it.
//
// If a queue does not isolate crashes, the loss of a worker counts against its prefetched messages too, and could make
// dead letters of messages that have never started. Brokers then report the queue's delivery limit as the loss limit.
// With a low limit the member does not prefetch. With any limit it keeps no last attempt without a free handler.
type prefetch struct {
	concurrency int
	lossLimit   atomic.Int32 // 0: none, or the broker does not report it
	noPrefetch  atomic.Bool
	done        atomic.Int64 // decided messages, since the beginning
	roomAt      atomic.Int64 // there is room for the first session in line when done is as high; nobody: none waits

	flow struct {
		sync.Mutex
		halted    bool
		delivered int64      // messages, since the beginning
		asked     int        // for, by fetches on their way
		line      []*session // wait for room; the first comes first
		ahead     int
		rate      float64 // messages a second
		at        time.Time
		doneAt    int64 // done at that time
	}
}

// room returns how many messages a session may ask for now. With 0 it is woken when there is
// room.
func (m *member) room(s *session) int {
	sessions := m.leading()
	f := &m.flow
	f.Lock()
	defer f.Unlock()
	if f.halted || m.isolator.paused() {
		return 0
	}
	m.measure(time.Now())
	if !slices.Contains(f.line, s) {
		f.line = append(f.line, s)
	}
	free := m.free()
	if free == 0 || f.line[0] != s {
		return 0
	}
	f.line = f.line[1:]
	n := min(free, max(1, (m.concurrency+f.ahead)/max(1, sessions)))
	f.asked += n
	if m.free() > 0 {
		f.line[0].poke()
	}
	return n
}

// free returns how many more messages there may be. It is 0 if they are few, and if nobody waits for
// room. The caller holds flow.
func (m *member) free() int {
	f := &m.flow
	if len(f.line) == 0 {
		m.roomAt.Store(nobody)
		return 0
	}
	at := f.delivered + int64(f.asked+max(1, f.ahead/2)-f.ahead-m.concurrency)
	m.roomAt.Store(at) // before the look at done
	if done := m.done.Load(); done >= at && !m.stuck.Load() {
		return int(done-at) + max(1, f.ahead/2)
	}
	return 0
}

// leading returns how many brokers have partitions for the member.
func (m *member) leading() (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.mu.sessions {
		if len(s.partitions()) > 0 {
			n++
		}
	}
	return n
}

// measure finds out how fast messages are handled. In a shorter time than aheadFor, a single
// message would look like hundreds a second. So only many messages count then, some for each
// handler. The caller holds flow.
func (m *member) measure(now time.Time) {
	f := &m.flow
	if m.noPrefetch.Load() {
		f.ahead = 0
		return
	}
	since, done := now.Sub(f.at), m.done.Load()
	if since < time.Millisecond || since < aheadFor && done-f.doneAt < int64(4*max(m.concurrency, 50)) {
		return
	}
	rate := float64(max(done-f.doneAt, 0)) / since.Seconds()
	f.rate = (f.rate + rate) / 2
	f.at, f.doneAt = now, max(done, f.doneAt)
	f.ahead = min(int(f.rate*aheadFor.Seconds()), mostAhead)
}

// prefetches reports whether the member asks for more messages than it has free handlers.
func (m *member) prefetches() bool {
	m.flow.Lock()
	defer m.flow.Unlock()
	return m.flow.ahead > 0
}

// setLossLimit takes the loss limit from a response with messages.
func (m *member) setLossLimit(limit int) {
	m.lossLimit.Store(int32(limit))
	m.noPrefetch.Store(limit > 0 && limit < leastPrefetchLimit)
}

// shedLastAttempts gives back the messages that have no free handler, and that a crash would turn into dead letters.
func (m *member) shedLastAttempts() {
	limit := int(m.lossLimit.Load())
	if limit == 0 {
		return
	}
	var waiting []*incoming
	for _, p := range m.partitions() {
		waiting = p.heldSince(time.Now().Add(time.Nanosecond), waiting)
	}
	m.shed(slices.DeleteFunc(waiting, func(in *incoming) bool { return in.attempt() < limit }))
}

// occupy counts the unused part of a running batch as taken, if the member must not prefetch. Messages that were fetched
// for that part would have to wait for the handler. The caller calls vacate when the handler has returned.
func (m *member) occupy(unused int) (vacate func()) {
	if !m.noPrefetch.Load() {
		return func() {}
	}
	m.done.Add(-int64(unused))
	m.shedLastAttempts()
	return func() { m.finished(unused) }
}

// finished says that so many messages are decided.
func (m *member) finished(n int) {
	if m.done.Add(int64(n)) >= m.roomAt.Load() {
		m.feed()
	}
}

// feed wakes the first session that waits for room, if there is some.
func (m *member) feed() {
	m.flow.Lock()
	defer m.flow.Unlock()
	if m.free() > 0 {
		m.flow.line[0].poke()
	}
}

// returned says that a fetch which asked for so many messages got that many.
func (m *member) returned(asked, got int) {
	m.flow.Lock()
	m.flow.asked -= asked
	m.flow.delivered += int64(got)
	m.flow.Unlock()
	m.feed()
}

// leaveLine is for a session that cannot ask at the moment.
func (m *member) leaveLine(s *session) {
	m.flow.Lock()
	m.flow.line = slices.DeleteFunc(m.flow.line, func(o *session) bool { return o == s })
	m.flow.Unlock()
	m.feed()
}

// halt takes no more messages.
func (m *member) halt() {
	m.flow.Lock()
	defer m.flow.Unlock()
	m.flow.halted, m.flow.line = true, nil
	m.free()
}

// fetchWait is how long a broker may wait for messages.
func (m *member) fetchWait() time.Duration {
	m.flow.Lock()
	defer m.flow.Unlock()
	if len(m.flow.line) > 0 {
		return turnWait
	}
	return fetchWait
}

// deliver takes the messages of a fetch.
func (m *member) deliver(asked int, all []*delivery) {
	got := 0
	for _, d := range all {
		got += len(d.messages)
		d.part.add(d)
		for m, before := range d.part.handledBefore(d) {
			m.decide(verdict{kind: accept, result: before.result})
		}
		if d.isolationWait > 0 {
			m.isolateSuspects(d)
		}
	}
	m.returned(asked, got)
	if got > 0 {
		m.shedLastAttempts()
	}
	giveBack(m.ready.add(all), notStarted)
	if m.isolator.paused() {
		giveBack(m.ready.drain(), notStarted)
	}
}
