package peercall

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/peer"
)

// ErrNotDone says that a call was certainly not carried out, so it may be repeated.
var ErrNotDone = errors.New("the partition's leader cannot be reached")

// NotDone reports whether an error of Ask says that the request was not sent, or that its handler has refused it.
func NotDone(err error) bool {
	_, refused := errors.AsType[*peer.RefusedError](err)
	return refused || errors.Is(err, peer.ErrNotConnected) || errors.Is(err, peer.ErrQueueFull)
}

// AskOnce makes one attempt of a call that may do harm if it arrives twice. The call's handler
// must report an error only if it has done nothing. Unless the error wraps [ErrNotDone], the call
// may have been carried out.
func (c LeaderCall[Q, A]) AskOnce(p *Peers, req Q, done func(A, error)) {
	var none A
	notDone := func(why error) { done(none, fmt.Errorf("%w: %w", ErrNotDone, why)) }
	switch leader := p.node.Leader(req.key().Topic, req.key().Partition).Node; {
	case leader < 0:
		notDone(ErrNoLeader)
	case leader == p.node.NodeID():
		c.asLeader(p, req, func(a A, err error) {
			if err != nil {
				notDone(err)
				return
			}
			done(a, nil)
		})
	default:
		p.Ask(leader, c.encode(req), func(b []byte, err error) {
			switch {
			case NotDone(err):
				notDone(err)
			case err != nil:
				done(none, err)
			default:
				done(parseAnswer[A](b))
			}
		})
	}
}

// AwaitOnce is AskOnce for a caller that waits, for at most within or until ctx ends. Stalls do not count.
// Then the error is [ErrNoAnswer], and late, unless it is nil, is called when the attempt is over.
func (c LeaderCall[Q, A]) AwaitOnce(ctx context.Context, p *Peers, within time.Duration, req Q, late func()) (A, error) {
	type result struct {
		answer A
		err    error
	}
	results := make(chan result, 1) // the side that fills it first decides whether the answer is late
	c.AskOnce(p, req, func(a A, err error) {
		select {
		case results <- result{a, err}:
		default:
			if late != nil {
				late()
			}
		}
	})
	end := p.host.Stalls.Now().Add(within)
	timer := time.NewTimer(within)
	defer timer.Stop()
	for left := within; left > 0 && ctx.Err() == nil; left = end.Sub(p.host.Stalls.Now()) {
		timer.Reset(left)
		select {
		case r := <-results:
			return r.answer, r.err
		case <-ctx.Done():
		case <-timer.C:
		}
	}
	select {
	case results <- result{}:
		var none A
		return none, ErrNoAnswer
	default:
		r := <-results
		return r.answer, r.err
	}
}

// PauseAfter waits before a caller repeats a call that has failed that many times before. It returns
// false if ctx ends first.
func PauseAfter(ctx context.Context, failures int) bool {
	return wait.For(ctx, retryBackoff.Pause(failures))
}
