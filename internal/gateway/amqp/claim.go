package amqp

import (
	"context"
	"encoding/hex"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/front"
)

// The single active consumer of a queue is on the node that has the queue's claim: a definition whose value
// is the node's id. A node keeps it while it has consumers. Others take it if that node is not heard from.

const (
	// claimWithin is short, because the feed extends no leases meanwhile.
	claimWithin = 2 * time.Second
	// claimAgain is how often a feed looks whether the node with the claim lives, or its messages are back.
	claimAgain = 250 * time.Millisecond
	// handOverWithin is how long a new claim waits for the messages that the last consumer has. It is longer
	// than leases last, also after a restart.
	handOverWithin = 3 * front.HoldFor
)

type claim struct {
	held     bool
	settling time.Time // until when it waits for messages that others have; zero: it does not
	next     time.Time // of the next attempt after a failure
}

func claimKey(topic cluster.TopicID) string {
	return route.Prefix + "c/" + hex.EncodeToString(topic[:])
}

// followClaim takes or gives up the claim. It returns whether the consumers may get messages, and when to
// call it again, or zero.
func (f *feed) followClaim() (active bool, again time.Time) {
	f.mu.Lock()
	single, wanted, busy, own := f.mu.single, len(f.mu.consumers) > 0, len(f.mu.pending) > 0, len(f.mu.held)+len(f.mu.pending)
	var caller front.Caller
	if wanted {
		caller = f.mu.consumers[0].channel.c.caller
	}
	f.mu.Unlock()
	if !single {
		return true, again
	}
	g, c, now := f.g, &f.claim, time.Now()
	ctx, cancel := context.WithTimeout(g.running, claimWithin)
	defer cancel()
	d, claimed := g.queues.Definitions().Get(claimKey(f.topic))
	node, _ := strconv.ParseInt(d.Value, 10, 32) // only this function writes it
	c.held = claimed && int32(node) == g.node
	change := front.Change{Key: claimKey(f.topic), Checked: true, Version: d.Version, Remove: !wanted}
	if wanted != c.held && !now.Before(c.next) && (wanted && (!claimed || !g.queues.Alive(int32(node))) || !wanted && !busy) {
		_, run := g.queues.ThisRun()
		change.Value, change.Owners = strconv.Itoa(int(g.node)), []front.Owner{run, cluster.TopicOwner(f.topic)}
		c.settling = now.Add(handOverWithin)
		if err := g.define(ctx, front.Caller{}, nil, false, change); err == nil {
			c.held = wanted
		} else {
			c.next = time.Now().Add(claimAgain)
		}
	}
	if wanted && c.held && !c.settling.IsZero() {
		if n, err := g.queues.Count(ctx, caller, fanfoldQueue(f.queue)); err == nil && n.Locked <= int64(own) || now.After(c.settling) {
			c.settling = time.Time{}
		}
	}
	if active = wanted && c.held && c.settling.IsZero(); !active && (wanted || c.held) {
		again = now.Add(claimAgain)
	}
	return active, again
}
