package peercall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/peer"
)

// ErrNotDone says that a call was certainly not carried out, so it may be repeated.
var ErrNotDone = errors.New("the partition's leader cannot be reached")

// AskLeaderOnce makes one attempt of a call that may do harm if it arrives twice. The call's handler
// must report an error only if it has done nothing. Unless the error wraps [ErrNotDone], the call
// may have been carried out.
func (p *Peers) AskLeaderOnce(req LeaderRequest, done func(LeaderAnswer, error)) {
	notDone := func(why error) { done(LeaderAnswer{}, fmt.Errorf("%w: %w", ErrNotDone, why)) }
	switch leader := p.node.Leader(req.Key.Topic, req.Key.Partition).Node; {
	case leader < 0:
		notDone(ErrNoLeader)
	case leader == p.node.NodeID():
		p.asLeader(req, func(a LeaderAnswer, err error) {
			if err != nil {
				notDone(err)
				return
			}
			done(a, nil)
		})
	default:
		p.Ask(leader, req.encode(), func(b []byte, err error) {
			_, refused := errors.AsType[*peer.RefusedError](err)
			switch {
			case refused, errors.Is(err, peer.ErrNotConnected), errors.Is(err, peer.ErrQueueFull):
				notDone(err)
			case err != nil:
				done(LeaderAnswer{}, err)
			case len(b) < 8:
				done(LeaderAnswer{}, ErrMalformed)
			default:
				done(LeaderAnswer{int64(binary.BigEndian.Uint64(b)), bytes.Clone(b[8:])}, nil)
			}
		})
	}
}

// AwaitLeaderOnce is AskLeaderOnce for a caller that waits, for at most within or until ctx ends.
// Then the error is [ErrNoAnswer], and late, unless it is nil, is called when the attempt is over.
func (p *Peers) AwaitLeaderOnce(ctx context.Context, within time.Duration, req LeaderRequest, late func()) (LeaderAnswer, error) {
	type result struct {
		answer LeaderAnswer
		err    error
	}
	results := make(chan result, 1) // the side that fills it first decides whether the answer is late
	p.AskLeaderOnce(req, func(a LeaderAnswer, err error) {
		select {
		case results <- result{a, err}:
		default:
			if late != nil {
				late()
			}
		}
	})
	timer := time.NewTimer(within)
	defer timer.Stop()
	select {
	case r := <-results:
		return r.answer, r.err
	case <-ctx.Done():
	case <-timer.C:
	}
	select {
	case results <- result{}:
		return LeaderAnswer{}, ErrNoAnswer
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
