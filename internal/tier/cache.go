package tier

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// inUseFor is how long after a read an object stays for the next one, unless that read came to its end. Without
	// it, many readers of a small cache would push out each other's downloads before they have read them.
	inUseFor = 2 * time.Second
	roomPoll = 20 * time.Millisecond
)

// cache keeps what was downloaded last, within a limit. Callers that want the same object share one download.
type cache[T any] struct {
	limit   int64
	spare   func() int64 // a second limit: how much more there is room for
	discard func(T)

	mu struct {
		sync.Mutex
		entries map[manifest.Ref]*entry[T]
		loaded  list.List // of *entry, the least recently used first
		bytes   int64     // of these, and of downloads that have got room
	}
}

type entry[T any] struct {
	ref   manifest.Ref
	done  chan struct{} // closed when value or err is set
	value T
	err   error

	// Guarded by the cache's mu.
	bytes     int64
	place     *list.Element // nil: not loaded
	usedUntil time.Time
	loadedAt  time.Time
}

func newCache[T any](limit int64, spare func() int64, discard func(T)) *cache[T] {
	c := &cache[T]{limit: limit, spare: spare, discard: discard}
	c.mu.entries = map[manifest.Ref]*entry[T]{}
	return c
}

// peek returns an object if it is loaded, and keeps it for that time.
func (c *cache[T]) peek(ref manifest.Ref, keep time.Duration) (value T, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.mu.entries[ref]
	if e == nil || e.place == nil {
		return value, false
	}
	c.mu.loaded.MoveToBack(e.place)
	e.usedUntil = time.Now().Add(keep)
	return e.value, true
}

// begin returns the entry of an object. If it is new, the caller must call fill.
func (c *cache[T]) begin(ref manifest.Ref) (e *entry[T], isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.mu.entries[ref]; e != nil {
		return e, false
	}
	e = &entry[T]{ref: ref, done: make(chan struct{})}
	c.mu.entries[ref] = e
	return e, true
}

// fill waits for room, and loads an entry. One that fails is forgotten.
func (c *cache[T]) fill(ctx context.Context, e *entry[T], bytes int64, load func() (T, error)) {
	defer close(e.done)
	if e.err = c.awaitRoom(ctx, e, bytes); e.err == nil {
		e.value, e.err = load()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.err != nil {
		c.forget(e)
		return
	}
	e.loadedAt = time.Now()
	e.place, e.usedUntil = c.mu.loaded.PushBack(e), time.Now().Add(inUseFor)
}

func (e *entry[T]) await(ctx context.Context) (none T, _ error) {
	select {
	case <-e.done:
		return e.value, e.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (c *cache[T]) awaitRoom(ctx context.Context, e *entry[T], bytes int64) error {
	for {
		for _, value := range c.makeRoom(e, bytes, c.spare()) {
			c.discard(value)
		}
		if e.bytes > 0 {
			return nil
		}
		if !wait.For(ctx, roomPoll) {
			return ctx.Err()
		}
	}
}

// makeRoom gives an entry its bytes if it can. An object that is larger than the limit gets the cache for itself.
func (c *cache[T]) makeRoom(e *entry[T], bytes, spare int64) (evicted []T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := max(c.limit, bytes)
	limit = min(limit, max(c.mu.bytes+min(spare, limit), leastCache, bytes))
	for at := c.mu.loaded.Front(); at != nil && c.mu.bytes+bytes > limit; {
		old := at.Value.(*entry[T])
		at = at.Next()
		hadItsTurn := spare < bytes && time.Since(old.loadedAt) > 2*inUseFor // a few slow readers could keep all of leastCache
		if time.Until(old.usedUntil) <= 0 || hadItsTurn {
			c.forget(old)
			evicted = append(evicted, old.value)
		}
	}
	if c.mu.bytes+bytes <= limit {
		e.bytes, c.mu.bytes = bytes, c.mu.bytes+bytes
	}
	return evicted
}

// forget removes an entry. The caller holds mu.
func (c *cache[T]) forget(e *entry[T]) {
	if e.place != nil {
		c.mu.loaded.Remove(e.place)
	}
	c.mu.bytes -= e.bytes
	delete(c.mu.entries, e.ref)
}

// drop discards the loaded objects that match.
func (c *cache[T]) drop(matches func(*entry[T]) bool) {
	var dropped []T
	c.mu.Lock()
	for _, e := range c.mu.entries {
		if e.place != nil && matches(e) {
			c.forget(e)
			dropped = append(dropped, e.value)
		}
	}
	c.mu.Unlock()
	for _, value := range dropped {
		c.discard(value)
	}
}

func (c *cache[T]) clear() { c.drop(func(*entry[T]) bool { return true }) }

// hasRoomAhead reports whether less than half of the cache is in use or being loaded.
func (c *cache[T]) hasRoomAhead() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	used, now := int64(len(c.mu.entries)-c.mu.loaded.Len())*objectBytes, time.Now()
	for at := c.mu.loaded.Front(); at != nil; at = at.Next() {
		if e := at.Value.(*entry[T]); e.usedUntil.After(now) {
			used += e.bytes
		}
	}
	return used < c.limit/2
}

func (c *cache[T]) size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.bytes
}
