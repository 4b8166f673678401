package budget

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Fair is a budget for holders that may keep their room for long, because they wait for somebody outside.
// A line would let one owner stop all others. So an owner gets more only while memory is free: half as much as it has,
// and a quarter of what its user has. Owners that have much stop first, and so leave room for those that have little.
// Likewise large claims leave room for small ones.
//
// A claim of more than an eighth may overdraw the budget, one at a time. Otherwise it might never get its room.
type Fair struct {
	size        int64
	used, waits atomic.Int64

	mu struct {
		sync.Mutex
		free      int64
		overdrawn bool
		held      map[Owner]int64
		byUser    map[string]int64
		line      []*fairWaiter // the oldest first
	}
}

// Owner is for whom room is taken.
type Owner struct {
	User string
	Part string // such as a queue or a connection; it may be empty
}

type fairWaiter struct {
	claim   *Claim
	bytes   int64
	granted chan struct{}
}

// spareClaims is how many claims of its own size must fit for a claim to get its room.
const spareClaims = 8

// NewFair returns a budget of that many bytes.
func NewFair(size int64) *Fair {
	f := &Fair{size: size}
	f.mu.free = size
	f.mu.held = map[Owner]int64{}
	f.mu.byUser = map[string]int64{}
	return f
}

// Size returns the bytes of the whole budget.
func (f *Fair) Size() int64 { return f.size }

// Used returns how many bytes are taken.
func (f *Fair) Used() int64 { return f.used.Load() }

// Waits returns how often a claim has had to wait.
func (f *Fair) Waits() int64 { return f.waits.Load() }

// Contended reports whether a claim waits.
func (f *Fair) Contended() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.mu.line) > 0
}

// Fits returns how many claims of that size an owner would get now.
func (f *Fair) Fits(owner Owner, bytes int64) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.fits(owner, bytes) {
		return 0
	}
	each := max(bytes+bytes/2+bytes/4, 1) // by how much a claim lowers spare
	return max(1, int((f.spare(owner)-f.margin(bytes)+each)/each))
}

// spare returns the free bytes that an owner need not leave to others. The caller holds mu.
func (f *Fair) spare(owner Owner) int64 {
	return f.mu.free - f.mu.held[owner]/2 - f.mu.byUser[owner.User]/4
}

// margin returns the spare bytes that a claim needs.
func (f *Fair) margin(bytes int64) int64 { return max(bytes, min(spareClaims*bytes, f.size/4)) }

// fits asks less for an owner's first claim, or the small claims of others could keep it out for ever. The caller holds mu.
func (f *Fair) fits(owner Owner, bytes int64) bool {
	if f.mu.held[owner] == 0 && f.mu.free-f.mu.byUser[owner.User]/8 >= bytes+f.size/32 {
		return true
	}
	return f.spare(owner) >= f.margin(bytes)
}

// Claim is the room for one thing. One goroutine at a time may use it.
type Claim struct {
	of          *Fair
	owner       Owner
	bytes, over int64 // within the budget, and beyond it
}

// Claim returns a claim without room.
func (f *Fair) Claim(owner Owner) *Claim { return &Claim{of: f, owner: owner} }

// Bytes returns the room that c has.
func (c *Claim) Bytes() int64 { return c.bytes + c.over }

// Try changes the room of c to that many bytes, if that is possible now. Less is always possible.
func (c *Claim) Try(bytes int64) bool {
	f := c.of
	f.mu.Lock()
	defer f.mu.Unlock()
	had, over := c.bytes, c.over
	if bytes <= had+over {
		c.set(min(bytes, had), max(bytes-had, 0))
		f.grant()
		return true
	}
	c.set(0, 0)
	if c.take(bytes) {
		return true
	}
	c.set(had, over)
	return false
}

// Wait is like Try, but waits until cancel is closed. Meanwhile c has no room, so claims do not wait for each other.
func (c *Claim) Wait(bytes int64, cancel <-chan struct{}) bool {
	if c.Try(bytes) {
		return true
	}
	f, w := c.of, &fairWaiter{c, bytes, make(chan struct{})}
	f.waits.Add(1)
	f.mu.Lock()
	c.set(0, 0)
	f.mu.line = append(f.mu.line, w)
	f.grant()
	f.mu.Unlock()
	select {
	case <-w.granted:
		return true
	case <-cancel:
	}
	f.mu.Lock()
	f.mu.line = slices.DeleteFunc(f.mu.line, func(other *fairWaiter) bool { return other == w })
	f.mu.Unlock()
	c.Release() // it may have been granted meanwhile
	return false
}

// Force is like Try for memory that is in use already. Other claims wait until there is room again.
func (c *Claim) Force(bytes int64) {
	if c.Try(bytes) {
		return
	}
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	c.set(bytes-c.over, c.over)
}

// Release gives all room back. c may be nil, and may be used again.
func (c *Claim) Release() {
	if c != nil && c.Bytes() > 0 {
		c.Try(0)
	}
}

// take gives room to a claim without any, if it may have it. The caller holds mu.
func (c *Claim) take(bytes int64) bool {
	f := c.of
	switch most := f.size / 8; {
	case f.fits(c.owner, bytes):
		c.set(bytes, 0)
	case bytes > most && !f.mu.overdrawn && f.fits(c.owner, most):
		c.set(most, bytes-most)
	default:
		return false
	}
	return true
}

// set changes the room of c, and all sums. The caller holds mu.
func (c *Claim) set(bytes, over int64) {
	f := c.of
	f.used.Add(bytes + over - c.Bytes())
	f.mu.free -= bytes - c.bytes
	addTo(f.mu.held, c.owner, bytes-c.bytes)
	addTo(f.mu.byUser, c.owner.User, bytes-c.bytes)
	if c.over > 0 || over > 0 {
		f.mu.overdrawn = over > 0
	}
	c.bytes, c.over = bytes, over
}

func addTo[K comparable](sums map[K]int64, key K, bytes int64) {
	sums[key] += bytes
	if sums[key] == 0 {
		delete(sums, key)
	}
}

// grant gives room to those in line that may have it. The caller holds mu.
func (f *Fair) grant() {
	f.mu.line = slices.DeleteFunc(f.mu.line, func(w *fairWaiter) bool {
		granted := w.claim.take(w.bytes)
		if granted {
			close(w.granted)
		}
		return granted
	})
}
