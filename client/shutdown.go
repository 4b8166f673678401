package client

import (
	"context"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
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
// ctx is the handler's context, or one derived from it. For any other context, such as that of Subscribe, the channel
// is ctx.Done().
func ShuttingDown(ctx context.Context) <-chan struct{} {
	if begun, ok := ctx.Value(shutdownKey{}).(<-chan struct{}); ok {
		return begun
	}
	return ctx.Done()
}

// signalsApart is how much sooner than the worker a handler may notice a shutdown. Many supervisors signal all processes
// of a service at once, so a child process or a sidecar can be gone before the worker has handled its own signal.
const signalsApart = 250 * time.Millisecond

// failUnlessShutdown ends the attempt of a handler that has failed. The message is interrupted if shutdown is closed
// within signalsApart, and otherwise gets the verdict failure. Any error can be the result of a shutdown, so the kind of
// the error plays no part. done gets the verdict, and whether it applies: the message may have another one, or be lost.
//
// The wait is in the background, and frees the handler for the next message. The message stays in the state working,
// in which its lock is extended.
func (m *incoming) failUnlessShutdown(failure verdict, shutdown <-chan struct{}, done func(v verdict, applies bool)) {
	decide := func() {
		v := failure
		if isClosed(shutdown) {
			v = failure.asInterruption()
		}
		done(v, m.decide(v))
	}
	d, ofQueue := m.source.(*delivery) // a consumer group counts no attempts, so there is nothing to wait for
	if !ofQueue || isClosed(shutdown) || m.state.Load() != working {
		decide()
		return
	}
	member := d.part.member
	member.failing.Add(1)
	member.finished(1)
	member.pool.wg.Go(func() {
		defer member.failing.Add(-1)
		select {
		case <-shutdown:
		case <-time.After(signalsApart):
		}
		member.done.Add(-1) // the end of the attempt frees the slot again
		decide()
	})
}

// commandFailure lets `fanfold queue work` use failUnlessShutdown, and is not part of this package's API. A plain error
// would not do, because that command also ends the context of Subscribe for other reasons than a shutdown, such as
// --count. It may also reject failed jobs, and must know the result for its summary.
type commandFailure interface {
	// FailUnlessShutdown returns the channel of the real shutdown, a function to call once with the result, and the
	// error to apply as Message.Fail does.
	FailUnlessShutdown() (shutdown <-chan struct{}, decided func(interrupted bool), failure error)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// asInterruption turns a failure into an interruption that keeps the error for the job's history.
func (v verdict) asInterruption() verdict {
	details := v.failure
	if details == nil {
		details = &queuewire.JobError{Message: v.reason}
	}
	return verdict{kind: release, delay: interrupted, reason: interruptedText + ": " + v.reason, failure: details}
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
func (p *partition) announceShutdown() {
	p.mu.Lock()
	s := p.mu.session
	for _, d := range p.mu.open {
		for i := d.next; i < len(d.states); i++ {
			if m := &d.states[i]; m.state.Load() == working && m.stopped() == nil && m.inHandler() {
				p.renewUnchanged(m)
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
	remind := time.NewTicker(closeWithin)
	defer remind.Stop()
	graceOver := running.Done()
	var late <-chan time.Time
	for {
		select {
		case <-returned:
			return
		case <-announce:
			for _, p := range m.partitions() {
				p.announceShutdown()
			}
		case <-graceOver:
			graceOver = nil
			late = time.After(stopWithin)
		case <-late:
			if m.abandoned.Load() > 0 {
				return
			}
			late = time.After(stopWithin)
		case <-remind.C:
			if n := m.abandoned.Load(); n > 0 {
				m.log.Warn("handlers of stopped messages have not returned; Subscribe waits for them until Options.Grace is over",
					"queue", m.queue, "group", m.group, "messages", n)
			}
		}
	}
}
