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

// awaitHandlers waits for the pool. When running ends, the handlers get stopWithin to return, and the messages of
// the remaining ones are interrupted.
func (m *member) awaitHandlers(running context.Context) {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		m.pool.wg.Wait()
	}()
	remind := time.NewTicker(closeWithin)
	defer remind.Stop()
	for running.Err() == nil {
		select {
		case <-returned:
			return
		case <-running.Done():
		case <-remind.C:
			if n := m.abandoned.Load(); n > 0 {
				m.log.Warn("handlers of stopped messages have not returned; Subscribe waits for them until Options.Grace is over",
					"queue", m.queue, "group", m.group, "messages", n)
			}
		}
	}
	select {
	case <-returned:
	case <-time.After(stopWithin):
		m.log.Error("handlers ignore the end of Options.Grace; Subscribe returns without them", "queue", m.queue, "group", m.group)
		for _, unfinished := range m.messagesIn(working) {
			unfinished.in.giveUp(verdict{kind: release, delay: interrupted, reason: interruptedText})
		}
	}
}
