package amqp

import (
	"context"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The single active consumer of a queue is on the node that has the queue's claim: a definition whose value
// is the node's id. A node keeps it while it has consumers. Others take it when the register has that node as absent.

const (
	// claimWithin is short, because the feed extends no leases meanwhile.
	claimWithin = 2 * time.Second
	// claimAgain is how often a feed looks whether the node with the claim lives, or its messages are back.
	claimAgain = 250 * time.Millisecond
	// handOverWithin is how long a new claim waits for the messages that the last consumer has. It is longer
	// than leases last, also after a restart.
	handOverWithin = 3 * queueapi.HoldFor
)

type claim struct {
	held     bool
	settling time.Time     // until when it waits for messages that others have; zero: it does not
	next     time.Time     // of the next attempt after a failure
	missed   time.Duration // Service.Missed when the feed last made sure that no other node has taken over
}

const claimPrefix = route.Prefix + "c/"

func claimKey(of feedKey) string { return claimPrefix + hex.EncodeToString(of.topic[:]) }

// feedOfClaim undoes claimKey. Only queues whose group has the name of their topic have claims.
func feedOfClaim(key string) (of feedKey, ok bool) {
	text, ok := strings.CutPrefix(key, claimPrefix)
	id, err := hex.DecodeString(text)
	copy(of.topic[:], id)
	return of, ok && err == nil
}

// followClaim takes or gives up the claim. It returns whether the consumers may get messages, and when to
// call it again, or zero.
func (f *feed) followClaim() (active bool, again time.Time) {
	f.mu.Lock()
	single, wanted, busy, own := f.mu.single, len(f.mu.consumers) > 0, len(f.mu.pending) > 0, len(f.mu.held)+len(f.mu.pending)
	exclusive := f.mu.use().exclusive > 0
	var caller queueapi.Caller
	if wanted {
		caller = f.mu.consumers[0].channel.c.caller
	}
	f.mu.Unlock()
	if exclusive && !f.stillExclusive() {
		return false, time.Now().Add(claimAgain)
	}
	if !single {
		return true, again
	}
	g, c, now := f.g, &f.claim, time.Now()
	ctx, cancel := context.WithTimeout(g.running, claimWithin)
	defer cancel()
	if missed := g.queues.Missed(); missed > c.missed { // another node may have the claim by now
		if _, err := g.queues.CatchUp(ctx); err != nil {
			return false, time.Now().Add(claimAgain)
		}
		c.missed = missed
	}
	d, claimed := g.queues.Definitions().Get(claimKey(f.key))
	node, _ := strconv.ParseInt(d.Value, 10, 32) // only this function writes it
	if c.held && claimed && int32(node) != g.node {
		f.mu.Lock()
		f.dismissAll(errorf(ConnectionForced, "this node was not heard from, so the single active consumer of %s is on node %d now; connect again", f.queue, node))
		f.mu.Unlock()
	}
	c.held = claimed && int32(node) == g.node
	change := queueapi.Change{Key: claimKey(f.key), Checked: true, Version: d.Version, Remove: !wanted}
	if wanted != c.held && !now.Before(c.next) && (wanted && (!claimed || g.isGone(int32(node))) || !wanted && !busy) {
		_, run := g.queues.ThisRun()
		change.Value, change.Owners = strconv.Itoa(int(g.node)), append(f.queue.Entry.Owners(), run)
		c.settling = now.Add(handOverWithin)
		if err := g.define(ctx, queueapi.Caller{}, nil, false, change); err == nil {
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

// stillExclusive reports whether an exclusive consumer is known to be the only one. It is dismissed if other nodes have
// admitted one while they did not hear this node.
func (f *feed) stillExclusive() bool {
	missed := f.g.queues.Missed()
	if missed <= f.claim.missed {
		return true
	}
	ctx, cancel := context.WithTimeout(f.g.running, claimWithin)
	defer cancel()
	uses, all := f.g.usesOf(ctx, []*Queue{f.queue})
	if uses[0].consumers > 1 {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, k := range f.mu.consumers {
			if k.isStarted() { // a new one is refused
				k.channel.c.dismiss(errorf(ConnectionForced, "this node was not heard from, so %s has another consumer now; connect again", f.queue))
			}
		}
		return false
	}
	if all.answered {
		f.claim.missed = missed
	}
	return all.answered
}

// isGone reports whether another node can have no consumers.
func (g *Gateway) isGone(node int32) bool {
	unheard, _ := g.queues.Unheard(nil)
	return node != g.node && !slices.Contains(unheard, node)
}
