package inflight

import (
	"context"
	"sync"
	"time"
)

// Gates has a Window for each key, such as a partition, and lets requests wait for it in the order of their arrival. The
// zero value is ready to use, and it is safe for concurrent use.
type Gates[K comparable] struct {
	mu    sync.Mutex
	gates map[K]*gate // only those with unconfirmed bytes
}

// leastGateBytes may always be unconfirmed. All nodes may send that much to one partition at once.
const leastGateBytes = 1 << 20

type gate struct {
	Window
	waiting []*waiter // empty unless the window is full
}

type waiter struct {
	bytes    int
	admitted chan struct{}
	left     bool // it has given up
}

// Enter counts a request, as soon as its key's window is not full. It returns false if that takes longer than patience,
// or ctx ends. After true, the caller must call Leave.
func (g *Gates[K]) Enter(ctx context.Context, key K, bytes int, patience time.Duration) bool {
	w := g.join(key, bytes)
	if w == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-w.admitted:
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-w.admitted:
		return true
	default:
		w.left = true
		return false
	}
}

// join counts a request and returns nil, or puts it in line.
func (g *Gates[K]) join(key K, bytes int) *waiter {
	g.mu.Lock()
	defer g.mu.Unlock()
	at := g.gates[key]
	if at == nil {
		if g.gates == nil {
			g.gates = map[K]*gate{}
		}
		at = new(gate)
		g.gates[key] = at
	}
	if len(at.waiting) == 0 && !at.IsFull(leastGateBytes) {
		at.Add(bytes)
		return nil
	}
	w := &waiter{bytes: bytes, admitted: make(chan struct{})}
	at.waiting = append(at.waiting, w)
	return w
}

// Leave ends a request that has its result, and admits the next ones.
func (g *Gates[K]) Leave(key K, bytes int, confirmed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at := g.gates[key]
	at.End(bytes, confirmed)
	for len(at.waiting) > 0 && !at.IsFull(leastGateBytes) {
		w := at.waiting[0]
		at.waiting = at.waiting[1:]
		if !w.left {
			at.Add(w.bytes)
			close(w.admitted)
		}
	}
	if at.Unconfirmed() == 0 {
		delete(g.gates, key)
	}
}
