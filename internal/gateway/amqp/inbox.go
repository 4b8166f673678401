package amqp

import (
	"bytes"
	"errors"
	"sync"
	"weak"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Messages that arrive for queues in this node's memory.

// outcome is what such a queue has done with a message. Nodes exchange these numbers.
type outcome byte

const (
	pushed outcome = iota
	pushRefused
	pushGone     // the queue does not exist
	pushedBehind // its publishers must wait
)

var errRefused = &queueapi.Error{Kind: queueapi.Full, Text: "the queue is full"}

func (o outcome) err() error {
	switch o {
	case pushRefused:
		return errRefused
	case pushGone:
		return errDeleted
	default:
		return nil
	}
}

// inMemoryAt returns the exclusive queue or the queue of direct reply-to with a name, or nil.
func (g *Gateway) inMemoryAt(name route.Name) *memoryQueue {
	g.mu.Lock()
	defer g.mu.Unlock()
	if q := g.mu.exclusive[name]; q != nil {
		return q
	}
	return g.mu.replies[name]
}

func (g *Gateway) pushHere(to route.Name, m *message.Message, body *sharedBody) outcome {
	q := g.inMemoryAt(to)
	if q == nil {
		return pushGone
	}
	result := q.push(m, body)
	if result == pushed && q.owner.checkShare() {
		return pushedBehind
	}
	return result
}

// inbox is the last batch from one run of another node, which sends one batch at a time.
type inbox struct {
	sync.Mutex
	number   uint64
	outcomes []byte
	body     weak.Pointer[sharedBody] // of the last message, which may come again for more queues
}

// inboxOf returns the inbox for a run, locked.
func (g *Gateway) inboxOf(run uint64) *inbox {
	g.mu.Lock()
	in := g.mu.inboxes[run]
	if in == nil {
		in = &inbox{}
		g.mu.inboxes[run] = in
	}
	g.mu.Unlock()
	in.Lock()
	return in
}

var errOldBatch = errors.New("a later batch has arrived first")

// answerNumbered answers with the outcome of each message. A repeated batch only gets its answer again.
func (g *Gateway) answerNumbered(r *binread.Reader) []byte {
	run, number := r.Uvarint(), r.Uvarint()
	in := g.inboxOf(run)
	defer in.Unlock()
	switch {
	case number < in.number:
		r.Fail(errOldBatch)
	case number > in.number:
		in.number, in.outcomes = number, g.pushBatch(in, r)
	}
	return in.outcomes
}

func (g *Gateway) pushBatch(in *inbox, r *binread.Reader) (outcomes []byte) {
	body := in.body.Value()
	for len(r.Rest) > 0 {
		to := readName(r)
		m := &message.Message{Exchange: string(r.Prefixed()), Key: string(r.Prefixed())}
		if died := r.Uint8(); died > 0 {
			m.Died, m.OldDeaths = true, died-1
		}
		r.Varint() // unused: see appendParcels
		// Copies, so that one message does not keep the whole request in memory.
		if err := m.Properties.Parse(append([]byte{}, r.Prefixed()...)); err != nil {
			r.Fail(err)
		}
		if b := r.Prefixed(); body == nil || !bytes.Equal(b, body.bytes) {
			body = &sharedBody{bytes: append([]byte{}, b...)}
		}
		m.Body = body.bytes
		if r.Err == nil {
			outcomes = append(outcomes, byte(g.pushHere(to, m, body)))
		}
	}
	in.body = weak.Make(body)
	return outcomes
}

// answerBehind answers with a byte for each queue: 1 if its publishers must wait.
func (g *Gateway) answerBehind(r *binread.Reader) (behind []byte) {
	for len(r.Rest) > 0 {
		q := g.inMemoryAt(readName(r))
		behind = append(behind, byteOf(q != nil && q.owner.behind.Load()))
	}
	return behind
}
