package amqp

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
)

// Sending to queues in the memory of other nodes. inbox.go is the other end.

const (
	// unheardFor is how long messages wait for a node that is not heard, while a majority is.
	unheardFor = 3 * time.Second
	// unansweredFor is how long they wait in any case.
	unansweredFor = 10 * time.Second
)

// remotes is what this node knows about the nodes to which it sends.
type remotes struct {
	run uint64 // a random number for this run of the node

	mu      sync.Mutex
	batches uint64                        // the number of the last one
	silent  map[int32]bool                // their last batch got no answer
	behind  map[int32]map[route.Name]bool // pollBehind runs for each node in it
}

func (r *remotes) isBehind(q *Queue) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.behind[q.Node][q.ID()]
}

// passOn sends a batch to queues in the memory of another node. If that does not answer, it fences them.
func (g *Gateway) passOn(node int32, batch []parcel, errs []error) {
	outcomes, err := g.sendBatch(node, batch)
	if err == nil && len(outcomes) != len(batch) {
		err = peercall.ErrMalformed
	}
	if errors.Is(err, errAlone) { // the others are not to blame
		for i := range batch {
			errs[i] = err
		}
		return
	}
	g.remotes.mu.Lock()
	g.remotes.silent[node] = err != nil
	g.remotes.mu.Unlock()
	if err != nil {
		g.fence(node, batch, errs)
		return
	}
	for i, p := range batch {
		errs[i] = outcome(outcomes[i]).err()
		if outcome(outcomes[i]) == pushedBehind {
			g.noteBehind(p.to)
		}
	}
}

// sendBatch repeats a batch until the node answers, or its time is over.
func (g *Gateway) sendBatch(node int32, batch []parcel) (outcomes []byte, err error) {
	r := &g.remotes
	r.mu.Lock()
	r.batches++
	number, silent := r.batches, r.silent[node]
	r.mu.Unlock()
	if silent && !g.queues.Alive(node) && g.queues.HearsMajority() {
		return nil, peercall.ErrNoAnswer
	}
	request := binary.AppendUvarint(binary.AppendUvarint([]byte{byte(peercall.PublishNumbered)}, r.run), number)
	request = appendParcels(request, batch)
	ctx, cancel := g.patienceWith(node)
	defer cancel()
	for {
		outcomes, err = g.queues.AskGateway(ctx, node, request)
		if err == nil {
			return outcomes, nil
		}
		if !wait.For(ctx, step) {
			return nil, context.Cause(ctx)
		}
	}
}

var errAlone = errorf(InternalError, "this node is cut off from its cluster; connect to another node")

// patienceWith returns a context that ends after unheardFor or unansweredFor. Time without a majority does not count
// against the other node. If that lasts, the cause is errAlone.
func (g *Gateway) patienceWith(node int32) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(g.running)
	var unheard, unanswered, alone time.Duration
	stop := eachStep(func() bool {
		unheard, unanswered = unheard+step, unanswered+step
		if !g.queues.HearsMajority() {
			unheard, unanswered, alone = 0, 0, alone+step
		} else if g.queues.Alive(node) {
			unheard = 0
		}
		if alone >= unansweredFor {
			cancel(errAlone)
		} else if unheard >= unheardFor || unanswered >= unansweredFor {
			cancel(peercall.ErrNoAnswer)
		}
		return true
	})
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

func appendParcels(b []byte, parcels []parcel) []byte {
	var properties []byte
	for _, p := range parcels {
		m := p.post.message
		properties = m.Properties.Append(properties[:0])
		b = appendBytes(appendBytes(appendName(b, p.to.ID()), m.Exchange), m.Key)
		b = append(b, byteOf(m.Died)+m.OldDeaths)
		b = binary.AppendVarint(b, 0) // nodes of release 0.5 read a delay here
		b = appendBytes(appendBytes(b, properties), m.Body)
	}
	return b
}

// noteBehind makes this node's publishers wait for a queue of another node.
func (g *Gateway) noteBehind(q *Queue) {
	r := &g.remotes
	r.mu.Lock()
	first := r.behind[q.Node] == nil
	if first {
		r.behind[q.Node] = map[route.Name]bool{}
	}
	r.behind[q.Node][q.ID()] = true
	r.mu.Unlock()
	if first {
		g.behind.Add(1)
		g.spawn(func() { g.pollBehind(q.Node) })
	}
}

// pollBehind asks a node about its queues that are behind, until none is. Without an answer the publishers
// go on, so that their next messages find out what has become of the node.
func (g *Gateway) pollBehind(node int32) {
	defer g.behind.Add(-1)
	r := &g.remotes
	for more := true; more && wait.For(g.running, behindPause); {
		r.mu.Lock()
		names := slices.Collect(maps.Keys(r.behind[node]))
		r.mu.Unlock()
		request := []byte{byte(peercall.ReadersBehind)}
		for _, name := range names {
			request = appendName(request, name)
		}
		ctx, cancel := context.WithTimeout(g.running, unheardFor)
		behind, err := g.queues.AskGateway(ctx, node, request)
		cancel()
		r.mu.Lock()
		for i, name := range names {
			if err != nil || i >= len(behind) || behind[i] == 0 {
				delete(r.behind[node], name)
			}
		}
		if more = len(r.behind[node]) > 0; !more {
			delete(r.behind, node)
		}
		r.mu.Unlock()
	}
}
