package client

import (
	"context"
	"fmt"
	"time"
)

// ErrShutdown is the [context.Cause] of a handler that still runs when [Options.Grace] is over. If the handler then
// returns an error, its message is interrupted (see [Message.Interrupt]). ErrShutdown wraps [context.Canceled].
var ErrShutdown = fmt.Errorf("the grace period of the worker's shutdown is over: %w", context.Canceled)

// interruptedText is the reason of an interrupted message. A broker that counts the delivery puts it in the dead letter.
const interruptedText = "the worker has shut down"

type shutdownKey struct{}

// ShuttingDown returns a channel that is closed when the subscription of a handler begins to shut down. The handler's
// context is still valid then, so a long job can save its progress and return [Snooze].
//
// ctx is the handler's context, or one derived from it. For any other context the channel is nil, which never is ready.
func ShuttingDown(ctx context.Context) <-chan struct{} {
	begun, _ := ctx.Value(shutdownKey{}).(<-chan struct{})
	return begun
}

// handlerContext returns the parent of all handlers' contexts. It has the values of active, but outlives it.
// stop ends it with ErrShutdown.
func handlerContext(active context.Context) (running context.Context, stop func()) {
	running = context.WithValue(context.WithoutCancel(active), shutdownKey{}, active.Done())
	running, cancel := context.WithCancelCause(running)
	return running, func() { cancel(ErrShutdown) }
}

// Interrupt gives back a message whose work was cut short because the program shuts down. It is available again at
// once, and the attempt does not count towards the queue's delivery limit. After 100 interruptions the message
// becomes a dead letter. Apache Kafka and Fanfold 0.5 count the delivery as failed.
func (m *Message) Interrupt() {
	m.decide(verdict{kind: release, delay: interrupted, reason: interruptedText})
}

// shutsDown reports whether the subscription of a member has begun to shut down.
func (m *member) shutsDown() bool { return m.active != nil && m.active.Err() != nil }

// announceShutdown renews the messages that are in a handler. From now on each renewal says that the worker shuts down,
// so the attempts do not count if a supervisor kills the process before the handlers return.
func (p *partition) announceShutdown(now time.Time) {
	p.mu.Lock()
	s := p.mu.session
	for _, d := range p.mu.open {
		for i := d.next; i < len(d.states); i++ {
			if m := &d.states[i]; m.state.Load() == working && m.stopped() == nil && m.inHandler() {
				p.renewUnchanged(m, now)
			}
		}
	}
	p.mu.Unlock()
	if s != nil {
		s.hurry()
	}
}

// awaitHandlers waits for the pool. A handler that has ignored the stop of its message may never return. If there is
// one, all get only a little more time after running has ended.
func (m *member) awaitHandlers(running context.Context) {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		m.pool.wg.Wait()
	}()
	announce := time.After(watchEvery) // most handlers return sooner, and need no renewal
	look := time.NewTicker(closeWithin)
	defer look.Stop()
	for late := false; ; late = running.Err() != nil {
		select {
		case <-returned:
			return
		case now := <-announce:
			for _, p := range m.partitions() {
				p.announceShutdown(now)
			}
			continue
		case <-look.C:
		}
		n := m.abandoned.Load()
		if n == 0 {
			continue
		}
		m.log.Warn("handlers of stopped messages have not returned; Subscribe waits for them until Options.Grace is over",
			"queue", m.queue, "group", m.group, "messages", n)
		if late {
			return
		}
	}
}
