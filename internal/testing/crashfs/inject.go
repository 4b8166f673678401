package crashfs

import (
	"context"
	"sync"
	"syscall"
)

// Fail returns a hook for [NewErrors]. It makes the n-th call of the kind fail with err,
// counted from 1.
func Fail(kind OpKind, n int64, err error) func(Op) error {
	return func(op Op) error {
		if op.Kind == kind && op.N == n {
			return err
		}
		return nil
	}
}

// FailFrom returns a hook that makes the n-th call of the kind and all later ones fail with
// err.
func FailFrom(kind OpKind, n int64, err error) func(Op) error {
	return func(op Op) error {
		if op.Kind == kind && op.N >= n {
			return err
		}
		return nil
	}
}

// FirstOf returns a hook that calls other hooks in turn, until one makes the call fail.
func FirstOf(hooks ...func(Op) error) func(Op) error {
	return func(op Op) error {
		for _, hook := range hooks {
			if err := hook(op); err != nil {
				return err
			}
		}
		return nil
	}
}

// DiskBudget is a disk with limited space. A call that would make files longer by more
// bytes than are left fails with ENOSPC. A write first writes what fits. Shorter and
// removed files free their bytes at once. If several writes to one file run at the same
// time, the same growth may be counted more than once.
type DiskBudget struct {
	mu   sync.Mutex
	left int64
}

// NewDiskBudget returns a disk with room for so many bytes.
func NewDiskBudget(bytes int64) *DiskBudget { return &DiskBudget{left: bytes} }

// Add makes room for so many bytes more, or less if negative.
func (b *DiskBudget) Add(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.left += bytes
}

// Left is the number of bytes left.
func (b *DiskBudget) Left() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.left
}

// Inject is the hook for [NewErrors]. If several hooks are joined, it must be the last one,
// because it counts the calls that it allows.
func (b *DiskBudget) Inject(op Op) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	room := max(b.left, 0)
	switch {
	case op.Grow <= room:
		b.left -= op.Grow
		return nil
	case op.Kind != OpWrite:
		return syscall.ENOSPC
	}
	fits := int64(op.Len) - (op.Grow - room)
	if fits <= 0 {
		return syscall.ENOSPC
	}
	b.left = min(b.left, 0)
	return &ShortWrite{N: int(fits), Err: syscall.ENOSPC}
}

// Gate holds calls back until it is opened, like a disk that hangs. It is closed at first.
type Gate struct {
	match func(Op) bool

	mu      sync.Mutex
	opened  chan struct{} // closed while the gate is open
	waiting int
	changed chan struct{} // closed and replaced when waiting grows
}

// NewGate returns a closed gate for the calls that match picks.
func NewGate(match func(Op) bool) *Gate {
	return &Gate{match: match, opened: make(chan struct{}), changed: make(chan struct{})}
}

// Inject is the hook for [NewErrors]. It makes no call fail.
func (g *Gate) Inject(op Op) error {
	if !g.match(op) {
		return nil
	}
	g.mu.Lock()
	opened := g.opened
	g.waiting++
	close(g.changed)
	g.changed = make(chan struct{})
	g.mu.Unlock()

	<-opened

	g.mu.Lock()
	g.waiting--
	g.mu.Unlock()
	return nil
}

// Open lets all waiting calls pass, and all later ones until Shut.
func (g *Gate) Open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-g.opened:
	default:
		close(g.opened)
	}
}

// Shut holds back all later calls.
func (g *Gate) Shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	select {
	case <-g.opened:
		g.opened = make(chan struct{})
	default:
	}
}

// WaitHeld waits until n calls wait at the gate. It returns ctx's error if ctx ends before
// that.
func (g *Gate) WaitHeld(ctx context.Context, n int) error {
	for {
		g.mu.Lock()
		waiting, changed := g.waiting, g.changed
		g.mu.Unlock()
		if waiting >= n {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
