package amqp

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/peercall"
)

// The calls between gateways. docs/internals/peer-protocol.md has their bytes.

// askWithin is how long another node has for an answer.
const askWithin = 3 * time.Second

func (g *Gateway) answerPeer(request []byte, reply peercall.Reply) {
	r := binread.Reader{Rest: request[1:], Short: peercall.ErrMalformed}
	var answer []byte
	switch peercall.Call(request[0]) {
	case peercall.PublishNumbered:
		answer = g.answerNumbered(&r)
	case peercall.ReadersBehind:
		answer = g.answerBehind(&r)
	case peercall.Connections:
		answer = g.answerConnections(&r)
	default:
		answer = g.answerUse(&r)
	}
	reply(answer, r.Err)
}

func appendBytes[T string | []byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendName(b []byte, name route.Name) []byte {
	return appendBytes(appendBytes(b, name.VirtualHost), name.Name)
}

func readName(r *binread.Reader) route.Name {
	return route.Name{VirtualHost: string(r.Prefixed()), Name: string(r.Prefixed())}
}

func byteOf(yes bool) byte {
	if yes {
		return 1
	}
	return 0
}

// use is what nodes know of a queue in their memory.
type use struct {
	consumers, exclusive  int64
	ready, unacknowledged int64         // in memory
	idle                  time.Duration // since its last use; register.InUse: it has a worker of another protocol
}

// useHere returns this node's use of a queue, or of a name of direct reply-to.
func (g *Gateway) useHere(name route.Name) use {
	v, u := g.current(), use{}
	q := g.queueIn(v, name)
	if m := g.memoryQueue(name); m != nil {
		u = m.use()
	} else if q.IsStream() {
		u.consumers = int64(len(g.streamReaders(name)))
	} else if f := g.feedOf(q); f != nil {
		u = f.use()
	}
	others := time.Duration(math.MaxInt64)
	if q != nil && !q.Exclusive {
		if others = g.queues.Idle(q.Entry); u.unacknowledged > 0 && !q.AutoDelete { // it does not expire under a worker
			others = min(others, 0)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.replies[name] != nil {
		u.consumers = 1
	}
	if at, known := g.mu.used[name]; known {
		u.idle = max(0, g.now().Sub(at))
	} else if !g.Serving() || q != nil && q.Exclusive && q.Node != g.node {
		u.idle = math.MaxInt64
	}
	u.idle = min(u.idle, others)
	return u
}

func (g *Gateway) answerUse(r *binread.Reader) []byte {
	b := []byte{byteOf(g.Serving() && g.open.Err() == nil)}
	for len(r.Rest) > 0 {
		u := g.useHere(readName(r))
		for _, n := range [...]int64{u.consumers, u.exclusive, u.ready, u.unacknowledged, int64(u.idle), 0} { // release 0.5 reads six numbers
			b = binary.AppendVarint(b, n)
		}
	}
	return b
}

// asked says how the other nodes have answered.
type asked struct {
	answered bool // all that are not absent
	first    bool // none with a lower id serves AMQP
}

// usesOf returns the uses of queues on all nodes together. A stored queue counts as used up to the moment
// at which a node became absent, so that the consumers of that node have time to come to another one.
func (g *Gateway) usesOf(ctx context.Context, queues []*Queue) ([]use, asked) {
	others := g.queues.OtherNodes()
	uses, all := make([]use, len(queues)), asked{true, true}
	request, elsewhere := []byte{byte(peercall.QueueUse)}, false
	for i, q := range queues {
		uses[i], request = g.useHere(q.ID()), appendName(request, q.ID())
		elsewhere = elsewhere || !q.Exclusive || q.Node != g.node
	}
	if !elsewhere || g.queues.NumNodes() <= 1 {
		return uses, all
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	answers := make([]binread.Reader, len(others))
	var wg sync.WaitGroup
	for i, node := range others {
		wg.Go(func() { answers[i].Rest, answers[i].Err = g.queues.AskGateway(ctx, node, request) })
	}
	wg.Wait()
	var answered []int32
	for i := range answers {
		r := &answers[i]
		if r.Uint8() == 1 && others[i] < g.node {
			all.first = false
		}
		for j := range uses {
			more := use{r.Varint(), r.Varint(), r.Varint(), r.Varint(), time.Duration(r.Varint())}
			r.Varint() // unused: see answerUse
			if u := uses[j]; r.Err == nil {
				uses[j] = use{
					u.consumers + more.consumers, u.exclusive + more.exclusive, u.ready + more.ready, u.unacknowledged + more.unacknowledged,
					min(u.idle, more.idle),
				}
			}
		}
		if r.Err == nil {
			answered = append(answered, others[i])
		}
	}
	unheard, idle := g.queues.Unheard(answered)
	all.answered = len(unheard) == 0
	for i, q := range queues {
		if !q.Exclusive {
			uses[i].idle = min(uses[i].idle, idle)
		}
	}
	return uses, all
}
