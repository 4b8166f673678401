package peercall

import (
	"context"
	"errors"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// ErrNoLeader is why an attempt fails while a partition has no known leader.
var ErrNoLeader = errors.New("no node leads it")

// Retried is a call to the leader of a partition. It must do no harm if it arrives twice.
type Retried interface {
	// Leader returns the node to ask now, or −1 if there is none.
	Leader() (node int32, err error)
	// Here carries out the call on this node. If that fails, it calls Retry.Again.
	Here()
	// Encode returns the request for another node.
	Encode() []byte
	// Accept takes that node's answer. After an error the call is repeated.
	Accept(answer []byte) error
	// GiveUp gets the error of the last attempt, when the context has ended.
	GiveUp(err error)
}

// Retry repeats a call until the leader of its partition answers. It waits without a goroutine.
// A call embeds it, so that both need one allocation: each acknowledgement of a job makes one.
type Retry struct {
	peers    *Peers
	ctx      context.Context
	call     Retried
	failures int
}

var (
	retryBackoff = wait.Backoff{First: 5 * time.Millisecond, Max: 500 * time.Millisecond}
	// ownBackoff is for a node that asks itself. It is becoming the leader, and a worker may wait
	// for that.
	ownBackoff = wait.Backoff{First: retryBackoff.First, Max: 20 * time.Millisecond}
)

// Start makes the first attempt.
func (r *Retry) Start(ctx context.Context, p *Peers, call Retried) {
	r.peers, r.ctx, r.call = p, ctx, call
	r.attempt()
}

func (r *Retry) attempt() {
	switch leader, err := r.call.Leader(); {
	case err != nil:
		r.Again(err)
	case leader < 0:
		r.Again(ErrNoLeader)
	case leader == r.peers.node.NodeID():
		r.call.Here()
	default:
		r.peers.Ask(leader, r.call.Encode(), func(b []byte, err error) {
			if err == nil {
				err = r.call.Accept(b)
			}
			if err != nil {
				r.Again(err)
			}
		})
	}
}

// Again repeats the call after a pause, or gives up if the context has ended.
func (r *Retry) Again(why error) { r.again(why, retryBackoff) }

func (r *Retry) again(why error, b wait.Backoff) {
	if r.ctx.Err() != nil {
		r.call.GiveUp(why)
		return
	}
	pause := b.Pause(r.failures)
	r.failures++
	time.AfterFunc(pause, r.attempt)
}
