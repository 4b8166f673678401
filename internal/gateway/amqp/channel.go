package amqp

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// channel is a channel. Its fields belong to the connection's reader, except shared.
type channel struct {
	c  *conn
	id uint16

	closing    bool   // it waits for channel.close-ok
	leaving    bool   // it is being closed in an orderly way (leaving.go)
	lastQueue  string // that it has declared
	incoming   incoming
	routed     routed
	caughtUp   time.Time    // when a missing queue last made it catch up
	confirming bool         // it and tx are set with conn.mu, so that others may see whether they are
	published  uint64       // since confirm.select
	tx         *transaction // nil: it is not transactional
	reply      *memoryQueue // of direct reply-to
	// unsettled has the feeds that may not have stored its settlements yet, and whether any was a rejection.
	unsettled map[*feed]bool

	// shared is guarded by conn.mu.
	shared struct {
		failure     error
		stopped     bool // nothing more is delivered
		silent      bool // nothing more is sent
		consumers   map[string]*consumer
		unacked     unacked
		lastTag     uint64
		counted     int       // deliveries to consumers that are not settled
		prefetch    int       // for each new consumer; 0: no limit
		prefetchAll int       // for all of them together
		contended   bool      // prefetchAll has held a message back since the last turns
		turn        *consumer // if set, no other gets a message
		flying      int       // published messages that are not stored yet
		refused     bool
		change      prefetchChange
		unconfirmed []*post
	}
}

// methods has the handler of each method of a channel. The channel's earlier publishes and settlements
// are stored before it runs, unless it is pipelined.
var methods = map[frame.Method]struct {
	handle    func(*channel, *frame.Args) error
	pipelined bool
}{
	frame.BasicPublish: {(*channel).publish, true},
	frame.BasicAck:     {(*channel).ack, true},
	frame.BasicNack:    {(*channel).nack, true},
	frame.BasicReject:  {(*channel).reject, true},

	frame.ChannelFlow:       {handle: (*channel).flow},
	frame.AccessRequest:     {handle: (*channel).accessRequest},
	frame.ExchangeDeclare:   {handle: (*channel).declareExchange},
	frame.ExchangeDelete:    {handle: (*channel).deleteExchange},
	frame.ExchangeBind:      {handle: (*channel).bindExchange},
	frame.ExchangeUnbind:    {handle: (*channel).bindExchange},
	frame.QueueDeclare:      {handle: (*channel).declareQueue},
	frame.QueueBind:         {handle: (*channel).bindQueue},
	frame.QueueUnbind:       {handle: (*channel).bindQueue},
	frame.QueuePurge:        {handle: (*channel).purgeQueue},
	frame.QueueDelete:       {handle: (*channel).deleteQueue},
	frame.BasicQos:          {handle: (*channel).qos},
	frame.BasicConsume:      {handle: (*channel).consume},
	frame.BasicCancel:       {handle: (*channel).cancel},
	frame.BasicGet:          {handle: (*channel).get},
	frame.BasicRecover:      {handle: (*channel).recover},
	frame.BasicRecoverAsync: {handle: (*channel).recover},
	frame.ConfirmSelect:     {handle: (*channel).selectConfirms},
	frame.TxSelect:          {handle: (*channel).selectTransactions},
	frame.TxCommit:          {handle: (*channel).commit},
	frame.TxRollback:        {handle: (*channel).rollback},
}

// handle carries out one frame. a has the arguments if it is a method.
func (ch *channel) handle(f frame.Frame, a *frame.Args) error {
	c := ch.c
	switch {
	case ch.closing && c.method == frame.ChannelCloseOk:
		ch.forget()
		return nil
	case ch.closing && c.method == frame.ChannelClose:
		return ch.answer(frame.ChannelCloseOk, false, nil)
	case ch.closing:
		return nil
	case ch.incoming.message != nil:
		return ch.content(f)
	case f.Type != frame.TypeMethod:
		return errorf(UnexpectedFrame, "expected method frame, got non method frame instead")
	case c.method == frame.ChannelOpen:
		return errorf(ChannelError, "second 'channel.open' seen")
	case c.method == frame.ChannelClose:
		return ch.close()
	case c.method == frame.BasicCancelOk: // some clients answer the broker's basic.cancel
		return nil
	}
	m, known := methods[c.method]
	if !known {
		return errorf(CommandInvalid, "unimplemented method %v", c.method)
	}
	if c.method == frame.BasicCancel {
		ch.beforeCancel(*a)
	}
	if !m.pipelined {
		if err := ch.barrier(c.ctx); err != nil {
			return err
		}
	}
	class := c.method.Class()
	declares := class == frame.ExchangeDeclare.Class() || class == frame.QueueDeclare.Class()
	if !declares && c.method != frame.BasicConsume && c.method != frame.BasicGet {
		return m.handle(ch, a)
	}
	if c.method != frame.BasicGet && ch.pauseRaise() {
		defer ch.resumeRaise()
	}
	return c.g.despiteStalls(func() error {
		if declares {
			if err := c.g.queues.Recent(c.ctx); err != nil { // what seems to exist may just have been deleted
				return err
			}
		}
		unread := *a
		return m.handle(ch, &unread)
	})
}

// answer sends a method without arguments, unless there is an error or the client wants no answer.
func (ch *channel) answer(m frame.Method, noWait bool, err error) error {
	if err == nil && !noWait {
		ch.c.send(ch.c.begin(ch.id, m))
	}
	return err
}

// awaitPublishes waits until the channel's messages are stored, and returns its failure.
func (ch *channel) awaitPublishes(ctx context.Context) error {
	if err := ch.c.await(ctx, func() bool { return ch.shared.flying == 0 }); err != nil {
		return err
	}
	return ch.failure()
}

// barrier waits until all that the channel has sent has taken effect.
func (ch *channel) barrier(ctx context.Context) error {
	err := ch.awaitPublishes(ctx)
	for f, rejected := range ch.unsettled {
		f.failBurstsOf(ch)
		if f.sync(ctx); rejected {
			f.awaitDeadLetters(ctx, ch.c.caller)
		}
	}
	clear(ch.unsettled)
	return err
}

// fail has the reader close the channel, or for some codes the connection. Any goroutine may call it, but
// not with conn.mu.
func (ch *channel) fail(err error) {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	ch.failLocked(err)
}

func (ch *channel) failLocked(err error) {
	if s := &ch.shared; !s.silent {
		s.failure, s.stopped = cmp.Or(s.failure, err), true
		ch.c.interrupt()
	}
}

func (ch *channel) failure() error {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	return ch.shared.failure
}

// abort closes the channel because of an error. It returns the error if that closes the connection.
func (ch *channel) abort(err error) error {
	c, e := ch.c, asError(err)
	if e.closesConnection() {
		return err
	}
	ctx, cancel := c.afterError()
	defer cancel()
	c.release(ctx, ch)
	ch.closing = true
	c.send(closeFrame(c.begin(ch.id, frame.ChannelClose), e, c.method))
	return nil
}

// close answers the client's channel.close.
func (ch *channel) close() error {
	c := ch.c
	if err := ch.awaitPublishes(c.ctx); err != nil {
		if err := ch.abort(err); err != nil {
			return err
		}
		return ch.answer(frame.ChannelCloseOk, false, nil)
	}
	ch.leaving = true
	c.release(c.ctx, ch)
	ch.forget()
	return ch.answer(frame.ChannelCloseOk, false, nil)
}

func (ch *channel) forget() {
	ch.c.mu.Lock()
	delete(ch.c.channels, ch.id)
	ch.c.mu.Unlock()
	ch.c.g.metrics.channels.Add(-1)
}

// release ends the consumers of channels and requeues their messages. It waits until that is stored, or ctx ends.
func (c *conn) release(ctx context.Context, channels ...*channel) {
	consumers := make([][]*consumer, len(channels))
	c.mu.Lock()
	for i, ch := range channels {
		ch.shared.stopped, consumers[i] = true, slices.Collect(maps.Values(ch.shared.consumers))
		ch.shared.change.stopTimer()
	}
	c.mu.Unlock()
	for i, ch := range channels {
		ch.dropIncoming()
		ch.undoTransaction()
		ch.settle(ch.takeAll(), queueapi.Release) // first, so that the next consumer gets them before later ones
		for _, k := range consumers[i] {
			k.stop()
		}
	}
	for i, ch := range channels {
		_ = ch.barrier(ctx) // the outboxes and feeds go on without the channel
		for _, k := range consumers[i] {
			k.afterStop(ctx)
		}
		c.mu.Lock()
		ch.shared.silent, ch.shared.failure = true, nil
		c.mu.Unlock()
	}
}

func (ch *channel) flow(a *frame.Args) error {
	active := a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if !active {
		return errorf(NotImplemented, "active=false")
	}
	ch.c.send(ch.c.begin(ch.id, frame.ChannelFlowOk).Bits(true))
	return nil
}

func (ch *channel) accessRequest(*frame.Args) error {
	ch.c.send(ch.c.begin(ch.id, frame.AccessRequestOk).Uint16(1))
	return nil
}

// patiently repeats a call while the caller's quota is used up. AMQP has no error for that.
func patiently(ctx context.Context, call func() error) error {
	for {
		err := call()
		if pause := throttledFor(err); pause == 0 || !wait.For(ctx, pause) {
			return err
		}
	}
}

// throttledFor returns how long to wait after an error, or 0 if it is not about a quota.
func throttledFor(err error) time.Duration {
	if e, ok := err.(*queueapi.Error); ok && e.Kind == queueapi.Throttled { //nolint:errorlint // the service does not wrap them
		return cmp.Or(e.RetryAfter, 100*time.Millisecond)
	}
	return 0
}
