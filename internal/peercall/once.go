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

// AskLeaderOnce makes one attempt of a call that may do harm if it arrives twice. The call's handler
// must report an error only if it has done nothing. Unless the error wraps [ErrNotDone], the call
// may have been carried out.
func AskLeaderOnce[Q request[Q], A answer[A]](p *Peers, c LeaderCall[Q, A], req Q, done func(A, error)) {
	newPendingCall(p, c, req, done).attemptOnce()
}

func (c *pendingCall) attemptOnce() {
	c.once = true
	switch leader := c.peers.node.Leader(c.key.Topic, c.key.Partition).Node; {
	case leader < 0:
		c.notDone(ErrNoLeader)
	case leader == c.peers.node.NodeID():
		c.Here()
	default:
		c.peers.Ask(leader, c.Encode(), func(b []byte, err error) {
			switch {
			case NotDone(err):
				c.notDone(err)
			case err != nil:
				c.fail(err)
			default:
				c.typed.finish(parseAnswer(b))
			}
		})
	}
}

func (c *pendingCall) notDone(why error) { c.fail(fmt.Errorf("%w: %w", ErrNotDone, why)) }

// AwaitLeaderOnce is AskLeaderOnce for a caller that waits, for at most within or until ctx ends. Stalls do not count.
// Then the error is [ErrNoAnswer], and late, unless it is nil, is called when the attempt is over.
func AwaitLeaderOnce[Q request[Q], A answer[A]](ctx context.Context, p *Peers, c LeaderCall[Q, A], within time.Duration, req Q, late func()) (A, error) {
	var result struct {
		answer A
		err    error
	}
	race := make(answerRace, 1)
	AskLeaderOnce(p, c, req, func(a A, err error) {
		result.answer = a
		result.err = err
		if !race.enter() && late != nil {
			late()
		}
	})
	if !race.await(ctx, p, within) {
		var none A
		return none, ErrNoAnswer
	}
	return result.answer, result.err
}

// answerRace decides whether an answer has arrived before its caller stopped waiting. It has the capacity 1,
// and the side that fills it first wins.
type answerRace chan struct{}

// enter reports whether this side is the first.
func (r answerRace) enter() bool {
	select {
	case r <- struct{}{}:
		return true
	default:
		return false
	}
}

// await reports whether the answer has arrived in time.
func (r answerRace) await(ctx context.Context, p *Peers, within time.Duration) bool {
	end := p.host.Stalls.Now().Add(within)
	timer := time.NewTimer(within)
	defer timer.Stop()
	for left := within; left > 0 && ctx.Err() == nil; left = end.Sub(p.host.Stalls.Now()) {
		timer.Reset(left)
		select {
		case <-r:
			return true
		case <-ctx.Done():
		case <-timer.C:
		}
	}
	if r.enter() {
		return false
	}
	<-r // only a receive makes the result visible to this goroutine
	return true
}

// PauseAfter waits before a caller repeats a call that has failed that many times before. It returns
// false if ctx ends first.
func PauseAfter(ctx context.Context, failures int) bool {
	return wait.For(ctx, retryBackoff.Pause(failures))
}
