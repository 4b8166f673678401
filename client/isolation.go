package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// A message that crashes the process also ends the attempts of all messages beside it. The broker forgives such a
// loss, and after two in a row it marks the message as a suspect. Only the crash of a suspect that runs alone counts,
// so all subscriptions of the process pause for it. The broker limits the whole pause, because any handler may be long,
// may hang, or may wait for another job. When the time is over, the suspect continues or starts as an ordinary message,
// and a crash is forgiven again. The limit quadruples with each crash, so a guilty message is caught in the end.
//
// The isolator polls instead of being notified, so that an ordinary message pays only for reading one counter.

// sharedWithin is how soon after a pause a suspect must arrive to share that pause's start. A crash marks all messages
// of a process, and brokers deliver them one at a time. Without this rule each would pause the process for its whole limit.
const sharedWithin = 10 * time.Second

// confirmWithin limits the wait for a broker while all subscriptions are paused.
const confirmWithin = 5 * time.Second

// isolationPolls are the pauses between two checks whether a suspect can start.
var isolationPolls = wait.Backoff{First: 2 * time.Millisecond, Max: watchEvery}

// isolator pauses subscriptions while a suspect waits or runs.
type isolator struct {
	suspects atomic.Int32  // for which the process pauses; changed under mu
	turn     chan struct{} // holds a value for the suspect that runs, or is next
	mu       struct {
		sync.Mutex
		members map[*member]bool
		began   time.Time // the time from which the limits of the suspects count
		resumed time.Time // when the pause for a suspect last ended
	}
}

var processIsolator = newIsolator()

func newIsolator() *isolator {
	i := &isolator{turn: make(chan struct{}, 1)}
	i.mu.members = map[*member]bool{}
	return i
}

// isolatorForClient returns the isolator of the process. In a test binary each client stands for a process, because
// parallel tests must not wait for each other's handlers, and synctest bubbles cannot share a channel.
func isolatorForClient() *isolator {
	if testing.Testing() {
		return newIsolator()
	}
	return processIsolator
}

// register makes a member pause with the others, until the returned function is called.
func (i *isolator) register(m *member) (unregister func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.members[m] = true
	return func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		delete(i.mu.members, m)
	}
}

func (i *isolator) members() []*member {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Collect(maps.Keys(i.mu.members))
}

// paused reports whether only suspects may start. The isolator of a Receiver is nil, and never pauses.
func (i *isolator) paused() bool { return i != nil && i.suspects.Load() > 0 }

// pause begins the pause for a suspect, and returns when it has to end. If the process has used up the suspect's limit
// for earlier ones, pause does nothing and returns false.
func (i *isolator) pause(limit time.Duration) (end time.Time, ok bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	now := time.Now()
	if !i.paused() && now.Sub(i.mu.resumed) >= sharedWithin {
		i.mu.began = now
	}
	end = i.mu.began.Add(limit)
	if !now.Before(end) {
		return end, false
	}
	i.suspects.Add(1)
	return end, true
}

// resume undoes the pause for one suspect.
func (i *isolator) resume() {
	i.mu.Lock()
	i.mu.resumed = time.Now()
	left := i.suspects.Add(-1)
	i.mu.Unlock()
	if left > 0 {
		return
	}
	for _, m := range i.members() {
		m.pokeAll()
	}
}

// reserveAlone waits until no handler runs, except those that ignore their stop, and reserves a handler of the pool for
// the suspect. It returns false if ctx ends first, or if the suspect is lost or cancelled.
func (m *member) reserveAlone(ctx context.Context, suspect *incoming) bool {
	for try := 0; m.isolator.handlersRun() || !m.pool.reserve(); try++ {
		if suspect.state.Load() != working || suspect.stopped() != nil || !wait.For(ctx, isolationPolls.Pause(try)) {
			return false
		}
	}
	return true
}

// handlersRun reports whether there is a handler to wait for. No other one can start after this check, because
// worker.enter reads paused under the same locks.
func (i *isolator) handlersRun() (found bool) {
	now := time.Now()
	for n := range inHandlers {
		r := &inHandlers[n]
		r.Lock()
		for k := range r.all {
			if run := &r.all[k]; run.message.member().isolator == i && !run.ignoresStop(now) {
				found = true
			}
		}
		r.Unlock()
	}
	return found
}

// awaitAcks waits until the brokers have stored all verdicts, so that a crash does not repeat finished work.
func (i *isolator) awaitAcks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, confirmWithin)
	defer cancel()
	for _, m := range i.members() {
		for try := 0; m.failing.Load() > 0 || slices.ContainsFunc(m.partitions(), (*partition).hasUnconfirmed); try++ {
			if !wait.For(ctx, isolationPolls.Pause(try)) {
				return
			}
		}
	}
}

// hasUnconfirmed reports whether a verdict has not been stored yet.
func (p *partition) hasUnconfirmed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.mu.open {
		for i := range d.states {
			if state := d.states[i].state.Load(); state >= deciding && state <= sending {
				return true
			}
		}
	}
	return false
}

// noteRedeliveries applies what a broker reports about the earlier attempts of the messages.
func (d *delivery) noteRedeliveries(all []queuewire.Redelivery) {
	for _, r := range all {
		if len(d.states) == 0 || r.Partition != d.part.number || r.Last < d.offset(0) || r.First > d.offset(len(d.states)-1) {
			continue
		}
		for i := range d.states {
			if m := &d.states[i]; m.at >= r.First && m.at <= r.Last {
				m.uncounted = r.Uncounted
				m.alone = r.IsolationWait > 0
				d.isolationWait = max(d.isolationWait, r.IsolationWait)
			}
		}
	}
}

// isolateSuspects takes the suspects out of a delivery before the pool sees it. They stay in the state working,
// in which their locks are extended. No start is reported until they are in a handler.
func (m *member) isolateSuspects(d *delivery) {
	m.flow.Lock() // so that no goroutine is added after halt, while the subscription waits for them
	defer m.flow.Unlock()
	for i := range d.states {
		in := &d.states[i]
		var end time.Time
		in.alone = in.alone && !m.flow.halted
		if in.alone {
			end, in.alone = m.isolator.pause(d.isolationWait)
		}
		if !in.alone {
			continue
		}
		taken := in.state.CompareAndSwap(held, working)
		m.pool.wg.Go(func() {
			waits := taken && !m.runAlone(&d.messages[i], end)
			m.isolator.resume()
			if waits {
				m.endIsolation(&d.messages[i], end)
			}
		})
	}
}

// runAlone runs a suspect as the only message of the process, and returns when the process may resume. It returns
// false if the suspect's turn has not come before end, or before a shutdown.
func (m *member) runAlone(suspect *Message, end time.Time) bool {
	m.log.Warn("the worker pauses to run a job alone, because the job's last two workers were lost",
		"group", m.group, "job", suspect.Name(), "limit", time.Until(end).Round(time.Second))
	i := m.isolator
	for _, other := range i.members() {
		giveBack(other.ready.drain(), notStarted)
	}
	waiting, stopWaiting := context.WithDeadline(m.active, end)
	defer stopWaiting()
	select {
	case i.turn <- struct{}{}:
		defer func() { <-i.turn }()
	case <-waiting.Done():
		return false
	}
	if !m.reserveAlone(waiting, suspect.in) {
		return false
	}
	i.awaitAcks(waiting)
	if waiting.Err() != nil {
		m.pool.unreserve()
		return false
	}
	if m.confirmAlone(suspect.in) == nil {
		m.handleAlone(suspect, end)
	} else { // the broker may have got the confirmation, so the suspect must not start beside others
		m.pool.unreserve()
		suspect.decide(verdict{kind: release, delay: notStarted})
	}
	i.awaitAcks(m.ctx) // otherwise a crash by the next message would count against this one
	return true
}

// confirmAlone tells the broker that a suspect starts alone. The loss of this worker counts from then on.
func (m *member) confirmAlone(suspect *incoming) error {
	ctx, cancel := context.WithTimeout(m.active, confirmWithin)
	defer cancel()
	return suspect.source.(*delivery).send(ctx, &extension{message: suspect, company: startsAlone, done: make(chan error, 1)})
}

// handleAlone calls the handler that was reserved for a suspect. It returns when the handler has returned or ignores its
// stop. From end on, it also returns as soon as the broker no longer takes the suspect to be alone.
func (m *member) handleAlone(suspect *Message, end time.Time) {
	returned := make(chan struct{})
	m.pool.wg.Go(func() {
		defer close(returned)
		defer m.pool.unreserve()
		w := new(worker)
		defer w.close()
		m.pool.work(w, suspect)
	})
	poll := time.NewTicker(watchEvery)
	defer poll.Stop()
	timeIsOver := time.After(time.Until(end))
	var withdrawal chan error // nil: none is on its way
	for {
		select {
		case <-returned:
			return
		case err := <-withdrawal:
			if err == nil {
				m.logLimit(suspect)
				return
			}
			withdrawal = nil
			continue // the next poll tries again
		case <-timeIsOver:
		case <-poll.C:
		}
		switch in := suspect.in; {
		case !in.inHandler():
		case !m.isolator.handlersRun():
			in.giveUp(verdict{kind: release, reason: ignoredStopText})
			return
		case time.Now().Before(end):
		case in.state.Load() != working: // the delivery has ended before its handler, so there is nothing to withdraw
			m.logLimit(suspect)
			return
		case withdrawal == nil:
			withdrawal = make(chan error, 1)
			in.source.(*delivery).request(&extension{message: in, company: notAlone, done: withdrawal})
		}
	}
}

// endIsolation deals with a suspect that has not started alone. If its time is over, it becomes an ordinary message of
// this worker, because each other worker would pause for it too, and might not be able to isolate it either.
func (m *member) endIsolation(suspect *Message, end time.Time) {
	in := suspect.in
	if time.Now().Before(end) || !m.isolator.awaitResume(m.active) {
		in.decide(verdict{kind: release, delay: notStarted})
		return
	}
	m.logLimit(suspect)
	in.alone = false
	if in.state.CompareAndSwap(working, held) {
		d := in.source.(*delivery)
		d.begun.Store(0) // the pool has passed over the suspect
		giveBack(m.ready.add([]*delivery{d}), notStarted)
	}
}

// awaitResume waits for the other suspects whose time is over too. It returns false if the process stays paused, as it
// does for a suspect with a longer limit.
func (i *isolator) awaitResume(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, confirmWithin)
	defer cancel()
	for try := 0; i.paused(); try++ {
		if !wait.For(ctx, isolationPolls.Pause(try)) {
			return false
		}
	}
	return true
}

func (m *member) logLimit(suspect *Message) {
	m.log.Warn("the pause to run a job alone has reached its limit, so the job runs beside others",
		"group", m.group, "job", suspect.Name())
}
