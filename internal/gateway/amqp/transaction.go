package amqp

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// transaction is what a channel has sent since its last commit. As in RabbitMQ, a commit is not atomic:
// if the node fails meanwhile, a part of it may have taken effect.
type transaction struct {
	posts    []routedPost
	settled  []settled
	reserved int64
}

type routedPost struct {
	*post
	to []*Queue
}

type settled struct {
	deliveries []delivery
	verdict    queueapi.Verdict
}

func (t *transaction) add(p *post, to []*Queue) error {
	// A queue would refuse it only during the commit, when other messages are stored already.
	if slices.ContainsFunc(to, func(q *Queue) bool { return !q.Exclusive }) {
		_, headers := p.message.Record()
		if err := (&queueapi.Message{Headers: headers}).Check(); err != nil {
			return unmet(err)
		}
	}
	// The transaction takes over the message's room.
	in, more := &p.channel.incoming, int64(8*len(to))
	if err := p.channel.c.reserve(more, false); err != nil {
		return err
	}
	t.reserved += in.reserved + more
	in.reserved = 0
	t.posts = append(t.posts, routedPost{p, to})
	return nil
}

var errNotTransactional = errorf(PreconditionFailed, "channel is not transactional")

func (ch *channel) selectTransactions(*frame.Args) error {
	if ch.confirming {
		return errorf(PreconditionFailed, "cannot switch from confirm to tx mode")
	}
	if ch.tx == nil {
		ch.c.mu.Lock()
		ch.tx = &transaction{}
		ch.c.mu.Unlock()
	}
	ch.takeRefused()
	return ch.answer(frame.TxSelectOk, false, nil)
}

// takeRefused reports whether a queue has refused a message since the last call.
func (ch *channel) takeRefused() (refused bool) {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	refused, ch.shared.refused = ch.shared.refused, false
	return refused
}

// commit stores the messages before the settlements, so that a crash repeats work and loses none.
func (ch *channel) commit(*frame.Args) error {
	t := ch.tx
	if t == nil {
		return errNotTransactional
	}
	for _, p := range t.posts {
		if err := ch.post(p.post, p.to); err != nil {
			return err
		}
	}
	if err := ch.awaitPublishes(ch.c.ctx); err != nil {
		return err
	}
	for _, s := range t.settled {
		ch.settle(s.deliveries, s.verdict)
	}
	t.settled = nil
	ch.undoTransaction()
	err := ch.barrier(ch.c.ctx)
	if ch.takeRefused() && err == nil {
		err = errorf(PreconditionFailed, "partial tx completion")
	}
	return ch.answer(frame.TxCommitOk, false, err)
}

func (ch *channel) rollback(*frame.Args) error {
	if ch.tx == nil {
		return errNotTransactional
	}
	ch.undoTransaction()
	return ch.answer(frame.TxRollbackOk, false, nil)
}

// undoTransaction drops the messages, and makes the deliveries unacknowledged again.
func (ch *channel) undoTransaction() {
	t := ch.tx
	if t == nil {
		return
	}
	var deliveries []delivery
	for _, s := range t.settled {
		deliveries = append(deliveries, s.deliveries...)
	}
	ch.c.mu.Lock()
	ch.shared.unacked.restore(deliveries)
	ch.c.mu.Unlock()
	ch.c.unreserve(t.reserved)
	*t = transaction{}
}
