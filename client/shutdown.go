package client

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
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
// ctx is the handler's context, or one derived from it. For any other context, such as that of Subscribe, the channel
// is ctx.Done().
func ShuttingDown(ctx context.Context) <-chan struct{} {
	if begun, ok := ctx.Value(shutdownKey{}).(<-chan struct{}); ok {
		return begun
	}
	return ctx.Done()
}

// signalsApart is how much sooner than the worker a child process may react to a signal that both have got.
const signalsApart = 250 * time.Millisecond

// endedByShutdown reports whether a shutdown has caused the error of a handler. ctx is the handler's context.
func endedByShutdown(ctx context.Context, err error) bool {
	if errors.Is(context.Cause(ctx), ErrShutdown) {
		return true
	}
	if !errors.Is(err, context.Canceled) && !isStoppedChild(err) {
		return false
	}
	select {
	case <-ShuttingDown(ctx):
		return true
	case <-time.After(signalsApart):
		return false
	}
}

// isStoppedChild reports whether SIGTERM or SIGINT has ended a child process. Many supervisors signal all processes
// of a service at once. A shell reports such a signal as an exit status of 128 plus its number.
func isStoppedChild(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit == nil || exit.ProcessState == nil {
		return false
	}
	signal := syscall.Signal(exit.ExitCode() - 128)
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		signal = status.Signal()
	}
	return signal == syscall.SIGTERM || signal == syscall.SIGINT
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
	remind := time.NewTicker(closeWithin)
	defer remind.Stop()
	graceOver := running.Done()
	var late <-chan time.Time
	for {
		select {
		case <-returned:
			return
		case now := <-announce:
			for _, p := range m.partitions() {
				p.announceShutdown(now)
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
