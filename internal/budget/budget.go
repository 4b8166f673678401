// Package budget limits the bytes that the requests of clients take at a time. It starts no goroutine.
package budget

import (
	"sync"
	"sync/atomic"
)

// Budget is a number of bytes. Room is given in the order in which it was asked for, so that
// small requests do not keep large ones waiting for ever.
type Budget struct {
	size  int64
	used  atomic.Int64 // read by metrics; written under mu
	waits atomic.Int64

	mu struct {
		sync.Mutex
		free       int64
		head, tail *waiter
	}
}

type waiter struct {
	n       int64
	granted chan struct{}
	next    *waiter
}

// New returns a budget of that many bytes.
func New(size int64) *Budget {
	b := &Budget{size: size}
	b.mu.free = size
	return b
}

// Acquire takes n bytes. It waits until they are free or cancel is closed, and returns how
// many to release. A request that is larger than the whole budget takes all of it, and so
// passes alone.
func (b *Budget) Acquire(n int64, cancel <-chan struct{}) (granted int64, ok bool) {
	n = min(n, b.size)
	b.mu.Lock()
	if b.take(n) {
		b.mu.Unlock()
		return n, true
	}
	b.waits.Add(1)
	w := &waiter{n: n, granted: make(chan struct{})}
	if b.mu.tail == nil {
		b.mu.head = w
	} else {
		b.mu.tail.next = w
	}
	b.mu.tail = w
	b.mu.Unlock()
	select {
	case <-w.granted:
		return n, true
	case <-cancel:
		b.abandon(w)
		return 0, false
	}
}

// TryAcquire is like Acquire, but does not wait.
func (b *Budget) TryAcquire(n int64) (granted int64, ok bool) {
	n = min(n, b.size)
	b.mu.Lock()
	defer b.mu.Unlock()
	return n, b.take(n)
}

// TryAcquireAhead takes n bytes if they are free, even if others wait.
func (b *Budget) TryAcquireAhead(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.free < n {
		return false
	}
	b.mu.free -= n
	b.used.Add(n)
	return true
}

// Size returns the bytes of the whole budget.
func (b *Budget) Size() int64 { return b.size }

// Used returns how many bytes are taken.
func (b *Budget) Used() int64 { return b.used.Load() }

// Waits returns how often a caller has had to wait.
func (b *Budget) Waits() int64 { return b.waits.Load() }

// Waiting returns how many callers wait.
func (b *Budget) Waiting() (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for w := b.mu.head; w != nil; w = w.next {
		n++
	}
	return n
}

// take takes n bytes if they are free and nobody waits. The caller holds mu.
func (b *Budget) take(n int64) bool {
	if b.mu.head != nil || b.mu.free < n {
		return false
	}
	b.mu.free -= n
	b.used.Store(b.size - b.mu.free)
	return true
}

// Contended reports whether somebody waits.
func (b *Budget) Contended() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.head != nil
}

// Release returns what Acquire has granted. With 0, b may be nil.
func (b *Budget) Release(n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	b.mu.free += n
	b.grant()
	b.used.Store(b.size - b.mu.free)
	b.mu.Unlock()
}

func (b *Budget) grant() {
	for w := b.mu.head; w != nil && w.n <= b.mu.free; w = b.mu.head {
		b.mu.free -= w.n
		b.mu.head = w.next
		if b.mu.head == nil {
			b.mu.tail = nil
		}
		close(w.granted)
	}
}

// abandon removes a waiter from the line, or returns what it was granted meanwhile.
func (b *Budget) abandon(gone *waiter) {
	b.mu.Lock()
	var before *waiter
	for w := b.mu.head; w != nil; before, w = w, w.next {
		if w != gone {
			continue
		}
		if before == nil {
			b.mu.head = w.next
		} else {
			before.next = w.next
		}
		if b.mu.tail == w {
			b.mu.tail = before
		}
		b.grant() // there may be room for the next in line
		b.used.Store(b.size - b.mu.free)
		b.mu.Unlock()
		return
	}
	b.mu.Unlock()
	b.Release(gone.n)
}
