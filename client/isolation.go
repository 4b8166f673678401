package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// A message that crashes the process also ends the attempts of all messages beside it. The broker forgives such a
// loss, and after two in a row it marks the message as a suspect. Only the crash of a suspect that runs alone counts,
// so all subscriptions of the process pause for it. The broker limits that pause, because a handler may hang. When
// the time is over, the suspect starts beside the remaining handlers, and a crash is forgiven again.
//
// The isolator polls instead of being notified, so that an ordinary message pays only for reading one counter.

// confirmWithin limits the wait for a broker while all subscriptions are paused.
const confirmWithin = 5 * time.Second

// isolationPolls are the pauses between two checks whether a suspect can start.
var isolationPolls = wait.Backoff{First: 2 * time.Millisecond, Max: watchEvery}

// isolator pauses subscriptions while a suspect waits or runs.
type isolator struct {
	suspects atomic.Int32  // that wait or run
	turn     chan struct{} // holds a value for the suspect that runs, or is next
	mu       struct {
		sync.Mutex
		members map[*member]bool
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

// resume undoes the pause for one suspect.
func (i *isolator) resume() {
	if i.suspects.Add(-1) > 0 {
		return
	}
	for _, m := range i.members() {
		m.pokeAll()
	}
}

// awaitHandlers waits until no handler runs, except those that ignore their stop. It returns false if ctx ends
// first, or if the suspect is lost or cancelled.
func (i *isolator) awaitHandlers(ctx context.Context, suspect *incoming) bool {
	for try := 0; i.handlersRun(); try++ {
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
		for try := 0; slices.ContainsFunc(m.partitions(), (*partition).hasUnconfirmed); try++ {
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
	for i := range d.states {
		if in := &d.states[i]; in.alone && in.state.CompareAndSwap(held, working) && !m.startIsolation(&d.messages[i]) {
			in.decide(verdict{kind: release, delay: notStarted})
		}
	}
}

// startIsolation pauses the process for a suspect. It returns false if the member is shutting down.
func (m *member) startIsolation(suspect *Message) bool {
	m.flow.Lock() // so that no goroutine is added after halt, while the subscription waits for them
	defer m.flow.Unlock()
	if m.flow.halted {
		return false
	}
	m.isolator.suspects.Add(1)
	m.pool.wg.Go(func() {
		defer m.isolator.resume()
		if !m.runAlone(suspect) {
			suspect.decide(verdict{kind: release, delay: notStarted})
		}
	})
	return true
}

// runAlone runs a suspect, if possible as the only message of the process. It returns false if it has not done so.
func (m *member) runAlone(suspect *Message) bool {
	m.log.Warn("the worker pauses to run a job alone, because the job's last two workers were lost",
		"group", m.group, "job", suspect.Name())
	i := m.isolator
	for _, other := range i.members() {
		giveBack(other.ready.drain(), notStarted)
	}
	waiting, stopWaiting := context.WithTimeout(m.active, suspect.in.source.(*delivery).isolationWait)
	defer stopWaiting()
	select {
	case i.turn <- struct{}{}:
		defer func() { <-i.turn }()
	case <-waiting.Done(): // another suspect runs alone, so this one is left to other workers
		return false
	}
	alone := i.awaitHandlers(waiting, suspect.in)
	if alone {
		i.awaitAcks(m.active)
	} else if !m.pool.reserve() {
		return false
	}
	if m.confirmStart(suspect.in, alone) != nil {
		if !alone {
			m.pool.unreserve()
		}
		return false
	}
	m.handleSuspect(suspect, alone)
	if alone {
		i.awaitAcks(m.active) // otherwise a crash by the next message would count against this one
	}
	return true
}

// confirmStart tells the broker that a suspect starts. If it is alone, the loss of this worker counts from then on.
func (m *member) confirmStart(suspect *incoming, alone bool) error {
	ctx, cancel := context.WithTimeout(m.active, confirmWithin)
	defer cancel()
	if err := ctx.Err(); err != nil {
		return err
	}
	return suspect.source.(*delivery).send(ctx, &extension{message: suspect, alone: alone, done: make(chan error, 1)})
}

// handleSuspect calls the handler. For a suspect that is alone, it returns when the handler has returned, or ignores
// its stop. For any other it returns as soon as the next suspect would see that handler.
func (m *member) handleSuspect(suspect *Message, alone bool) {
	returned := make(chan struct{})
	m.pool.wg.Go(func() {
		defer close(returned)
		if !alone {
			defer m.pool.unreserve()
		}
		w := new(worker)
		defer w.close()
		m.pool.work(w, suspect)
	})
	poll := time.NewTicker(watchEvery)
	defer poll.Stop()
	for {
		select {
		case <-returned:
			return
		case <-poll.C:
		}
		switch {
		case !suspect.in.inHandler():
		case !alone:
			return
		case !m.isolator.handlersRun():
			suspect.in.giveUp(verdict{kind: release, reason: ignoredStopText})
			return
		}
	}
}
