package peercall

import "sync"

// Outbox gathers what has to be sent to other nodes. While requests to a node are on their way,
// more gathers, and goes with the next one.
type Outbox[T any] struct {
	Most int // items of one request
	// Send sends a request with some items. It calls done when the answer is there, and must
	// not block.
	Send func(node int32, items []T, done func())

	mu struct {
		sync.Mutex
		nodes map[int32]*outboxQueue[T]
	}
}

type outboxQueue[T any] struct {
	waiting  []T
	requests int // on their way
}

// mostOutboxRequests is how many requests are on their way to a node. There is more than one,
// because an item that takes long must not hold up all others.
const mostOutboxRequests = 4

// Add sends items to a node, now or with the next request.
func (o *Outbox[T]) Add(node int32, items ...T) {
	o.mu.Lock()
	if o.mu.nodes == nil {
		o.mu.nodes = map[int32]*outboxQueue[T]{}
	}
	q := o.mu.nodes[node]
	if q == nil {
		q = &outboxQueue[T]{}
		o.mu.nodes[node] = q
	}
	q.waiting = append(q.waiting, items...)
	o.mu.Unlock()
	o.next(node, q)
}

// next sends a request if something waits, and if not too many are on their way.
func (o *Outbox[T]) next(node int32, q *outboxQueue[T]) {
	o.mu.Lock()
	n := min(len(q.waiting), o.Most)
	if n == 0 || q.requests >= mostOutboxRequests {
		o.mu.Unlock()
		return
	}
	items := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	q.requests++
	o.mu.Unlock()
	o.Send(node, items, func() {
		o.mu.Lock()
		q.requests--
		o.mu.Unlock()
		o.next(node, q)
	})
}
