package amqp

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/gateway/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/peercall"
)

// The calls between gateways. docs/peer-protocol.md has their bytes.

// askWithin is how long another node has for an answer.
const askWithin = 3 * time.Second

func (g *Gateway) answerPeer(request []byte, reply peercall.Reply) {
	r := binread.Reader{Rest: request[1:], Short: peercall.ErrMalformed}
	var answer []byte
	if peercall.Call(request[0]) == peercall.QueueUse {
		answer = g.answerUse(&r)
	} else {
		answer = g.answerPublish(&r)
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
	ready, unacknowledged int64         // of an exclusive queue
	idle                  time.Duration // since the last use of a queue that expires
	removing              int64         // so many nodes may be deleting it because it is not used
}

// useHere returns this node's use of a queue, or of a name of direct reply-to.
func (g *Gateway) useHere(name route.Name) use {
	v, u := g.current(), use{}
	q := g.queueIn(v, name)
	if m := g.memoryQueue(name); m != nil {
		u = m.use()
	} else if f := g.feedOf(q); f != nil {
		u = f.use()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	u.removing = int64(byteOf(g.mu.removing[name]))
	if g.mu.replies[name] != nil {
		u.consumers = 1
	}
	if at, known := g.mu.used[name]; known {
		u.idle = time.Since(at)
	} else if !g.Serving() || q != nil && q.Exclusive && q.Node != g.node {
		u.idle = math.MaxInt64
	}
	return u
}

func (g *Gateway) answerUse(r *binread.Reader) []byte {
	b := []byte{byteOf(g.Serving() && g.open.Err() == nil)}
	for len(r.Rest) > 0 {
		u := g.useHere(readName(r))
		for _, n := range [...]int64{u.consumers, u.exclusive, u.ready, u.unacknowledged, int64(u.idle), u.removing} {
			b = binary.AppendVarint(b, n)
		}
	}
	return b
}

// asked says how the other living nodes have answered.
type asked struct {
	answered bool // all of them
	first    bool // none with a lower id serves AMQP
}

// usesOf returns the uses of queues on all living nodes together.
func (g *Gateway) usesOf(ctx context.Context, queues []*Queue) ([]use, asked) {
	uses, all := make([]use, len(queues)), asked{true, true}
	request, elsewhere := []byte{byte(peercall.QueueUse)}, false
	for i, q := range queues {
		uses[i], request = g.useHere(q.ID()), appendName(request, q.ID())
		elsewhere = elsewhere || !q.Exclusive || q.Node != g.node
	}
	others := g.queues.OtherNodes()
	if !elsewhere || len(others) == 0 {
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
	for i := range answers {
		r := &answers[i]
		if r.Uint8() == 1 && others[i] < g.node {
			all.first = false
		}
		for j := range uses {
			more := use{r.Varint(), r.Varint(), r.Varint(), r.Varint(), time.Duration(r.Varint()), r.Varint()}
			if u := uses[j]; r.Err == nil {
				uses[j] = use{
					u.consumers + more.consumers, u.exclusive + more.exclusive, u.ready + more.ready, u.unacknowledged + more.unacknowledged,
					min(u.idle, more.idle), u.removing + more.removing,
				}
			}
		}
		all.answered = all.answered && r.Err == nil
	}
	return uses, all
}

// publishRequest returns the request that brings parcels to queues in the memory of another node.
func publishRequest(parcels []parcel) []byte {
	b := []byte{byte(peercall.PublishInMemory)}
	var properties []byte
	for _, p := range parcels {
		m := p.post.message
		properties = m.Properties.Append(properties[:0])
		b = appendBytes(appendBytes(appendName(b, p.to.ID()), m.Exchange), m.Key)
		b = binary.AppendVarint(append(b, byteOf(m.Died)), p.post.delay.Milliseconds())
		b = appendBytes(appendBytes(b, properties), m.Body)
	}
	return b
}

// answerPublish answers with a byte for each message: 1 if its queue has refused it.
func (g *Gateway) answerPublish(r *binread.Reader) (refused []byte) {
	for len(r.Rest) > 0 {
		to := readName(r)
		m := &message.Message{Exchange: string(r.Prefixed()), Key: string(r.Prefixed()), Died: r.Uint8() == 1}
		delay := time.Duration(r.Varint()) * time.Millisecond
		// Copies, so that one message does not keep the whole request in memory.
		if err := m.Properties.Parse(append([]byte{}, r.Prefixed()...)); err != nil {
			r.Fail(err)
		}
		if m.Body = append([]byte{}, r.Prefixed()...); r.Err == nil {
			refused = append(refused, byteOf(!g.pushHere(to, m, delay)))
		}
	}
	return refused
}
