package amqp

import (
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/wait"
)

// giveUpAfter is the age of a lease at which this node no longer relies on it. Its client then has a moment
// to hear of that, before the message can go to another one.
const giveUpAfter = queueapi.HoldFor - time.Second

// settleWithin is how long the cluster has for new leaders or a relay, after a node has fallen silent or this one has
// stood still. No lease reaches giveUpAfter in that time.
const settleWithin = 3 * time.Second

// watchLeases closes the connections of workers that other nodes are about to take for gone. It does not
// leave that to the feeds, which may be waiting for an answer.
func (g *Gateway) watchLeases() {
	var silence, missed time.Duration
	for last := time.Now(); wait.For(g.open, register.LookEvery); last = time.Now() {
		switch {
		case time.Since(last) > settleWithin:
			silence = 0
		case len(g.queues.OtherNodes())+1 < g.queues.NumNodes():
			silence = min(silence+register.LookEvery, settleWithin)
		default: // not at once, because a network may come and go
			silence = max(0, silence-register.LookEvery)
		}
		before := missed
		if missed = g.queues.Missed(); silence < settleWithin && missed <= before {
			continue
		}
		g.mu.Lock()
		feeds := slices.Collect(maps.Values(g.mu.feeds))
		g.mu.Unlock()
		for _, f := range feeds {
			if silence >= settleWithin {
				f.giveUp(g.queues.Alone())
			}
			if missed > before { // another node may have taken its place
				f.wake()
			}
		}
	}
}

// Disconnect closes all connections, because the node has gone out of service. Clients then try their next address.
func (g *Gateway) Disconnect(why error) {
	err := errorf(ConnectionForced, "this node is out of service, because %v; connect to another node", why)
	g.eachConn(func(c *conn) { c.dismiss(err) })
}

// giveUp dismisses the workers that cannot stay while some node is silent. alone is for how long this node has heard
// no majority. A lease stays if its leader is heard and only slow: the leader does not count that time.
func (f *feed) giveUp(alone time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if alone >= register.CutOffAfter {
		f.dismissAll(errorf(ConnectionForced, "this node is cut off from its cluster, and cannot serve %s; connect to another node", f.queue))
		return
	}
	old := time.Now().Add(-giveUpAfter)
	for place, h := range f.mu.held {
		if h.confirmed.Before(old) && (alone > 0 || !f.g.queues.HasLeader(f.queue.Entry, place.Partition)) {
			h.by.channel.c.dismiss(errorf(ConnectionForced, "this node cannot reach %s, so its messages may go to other consumers; connect again", f.queue))
		}
	}
}

// dismissAll closes the connections that consume or have a message. The caller holds mu.
func (f *feed) dismissAll(why error) {
	for _, k := range f.mu.consumers {
		k.channel.c.dismiss(why)
	}
	for _, h := range f.mu.held {
		h.by.channel.c.dismiss(why)
	}
}

// lose closes the connection that has a message whose lease has ended. The caller holds mu.
func (f *feed) lose(place queueapi.Place) {
	if h, ok := f.mu.held[place]; ok {
		delete(f.mu.held, place)
		h.by.finish(time.Now(), h.tag)
		h.by.channel.c.dismiss(errorf(ConnectionForced, "delivery %d on channel %d is not this client's any more: it has exceeded the maximum running time of %s, its node could not reach that queue for %v, or an operator has removed it",
			h.tag, h.by.channel.id, f.queue, queueapi.HoldFor))
	}
}

// dismiss is fail, but the client hears of it at once, and not when its messages are back in their queues.
func (c *conn) dismiss(why error) {
	if c.dismissed.Swap(true) {
		return
	}
	c.g.log.Warn("a connection of AMQP is closed, because its messages may go elsewhere", "peer", c.caller.Address, "user", c.user, "error", why)
	c.endOutput(closeFrame(frame.Begin(nil, 0, frame.ConnectionClose), asError(why), 0).End())
	c.fail(why)
}
