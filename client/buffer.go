package client

import (
	"slices"
	"sync"
)

// buffer has messages that nobody works on yet.
//
// Many workers take messages from it, and handlers may be as fast as a lock. So a worker claims a
// delivery, and takes its messages without the buffer's mutex. Others help it if there is nothing
// else, or if it is busy with one of them.
type buffer struct {
	more func()   // called when there are some
	mu   struct { // comes after the mutex of a pool
		sync.Mutex
		all     []*delivery
		closed  bool
		changed chan struct{} // closed when there are more, or none any more; nil: nobody waits
	}
}

func newBuffer() *buffer { return &buffer{more: func() {}} }

// add returns the messages if the buffer is closed.
func (b *buffer) add(all []*delivery) (rest []*Message) {
	b.mu.Lock()
	for _, d := range all {
		if len(d.messages) > 0 {
			b.mu.all = append(b.mu.all, d)
		}
	}
	if b.mu.closed {
		rest = b.rest()
	}
	some := len(b.mu.all) > 0
	b.tell()
	b.mu.Unlock()
	if some {
		b.more()
	}
	return rest
}

// close returns what is left. Nothing can be taken any more.
func (b *buffer) close() []*Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.closed = true
	b.tell()
	return b.rest()
}

// drain removes and returns the messages that nobody has taken.
func (b *buffer) drain() []*Message {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rest()
}

// tell wakes those who wait for a change. The caller holds mu.
func (b *buffer) tell() {
	if b.mu.changed != nil {
		close(b.mu.changed)
		b.mu.changed = nil
	}
}

func (b *buffer) rest() (all []*Message) {
	for m := b.next(); m != nil; m = b.next() {
		all = append(all, m)
	}
	return all
}

// take returns the next message, or nil. more tells whether others may follow.
func (b *buffer) take() (m *Message, more bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	m = b.next()
	return m, b.first() != nil
}

// next is take for callers that hold mu.
func (b *buffer) next() *Message {
	for d := b.first(); d != nil; d = b.first() {
		if m := d.take(); m != nil {
			return m
		}
	}
	return nil
}

// first returns the first delivery with messages that were not taken, or nil. The caller holds mu.
func (b *buffer) first() *delivery {
	for len(b.mu.all) > 0 && b.mu.all[0].fresh() <= 0 {
		b.mu.all[0] = nil
		b.mu.all = b.mu.all[1:]
	}
	if len(b.mu.all) == 0 {
		return nil
	}
	return b.mu.all[0]
}

// claim returns a delivery for a worker to take messages from, or nil. more tells whether others may
// find some too.
func (b *buffer) claim() (found *delivery, more bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if found = b.first(); found == nil {
		return nil, false
	}
	for _, d := range b.mu.all {
		begun := d.begun.Load()
		if !d.claimed {
			found, d.claimed, d.seen = d, true, -1
			break
		}
		if begun == d.seen && d.fresh() > 0 {
			found = d // its worker is busy with one message since another one has looked
			break
		}
		d.seen = begun
	}
	return found, found.fresh() > 1 || slices.ContainsFunc(b.mu.all, func(d *delivery) bool { return d != found && d.fresh() > 0 })
}

// takeFresh adds messages in their first attempt to a batch. It returns nil if the batch ends
// with that, or else what is closed when others have come.
func (b *buffer) takeFresh(batch *[]*Message, size int) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	for d := b.first(); d != nil && len(*batch) < size; d = b.first() {
		m, again := d.takeFresh()
		if again {
			return nil
		}
		if m != nil {
			*batch = append(*batch, m)
		}
	}
	if len(*batch) == size || b.mu.closed {
		return nil
	}
	if b.mu.changed == nil {
		b.mu.changed = make(chan struct{})
	}
	return b.mu.changed
}
