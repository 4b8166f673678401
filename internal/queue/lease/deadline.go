package lease

import (
	"context"
	"sync"
	"time"
)

// deadlineSharedFor is how long new calls get the same context, and so by how much a call may exceed attemptTimeout.
const deadlineSharedFor = 100 * time.Millisecond

// sharedDeadline limits the time of calls at a leader. Calls that begin close together share one context, because a
// context and a timer for each would be a noticeable part of their cost. The zero value is ready for use.
type sharedDeadline struct {
	mu      sync.Mutex
	ctx     context.Context
	created time.Time
}

// next returns a context that lasts for at least attemptTimeout, unless parent ends. parent must always be the same.
func (d *sharedDeadline) next(parent context.Context) context.Context {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx == nil || time.Since(d.created) >= deadlineSharedFor {
		d.created = time.Now()
		ctx, cancel := context.WithTimeout(parent, attemptTimeout+deadlineSharedFor)
		_ = cancel // no single call owns the context, so its timeout releases it
		d.ctx = ctx
	}
	return d.ctx
}
