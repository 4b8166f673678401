// Package heldjobs lets `fanfold queue work --exit` ask the Go library whether a subscription holds jobs.
//
// A job that was delivered but has not started, such as one that waits to run alone, is neither ready at the broker
// nor known to the handler. Without this question the worker would take the queue for empty.
package heldjobs

import (
	"context"
	"sync/atomic"
)

// A Probe belongs to one subscription. Its zero value is ready for use.
type Probe struct{ held atomic.Pointer[func() bool] }

type key struct{}

// Context returns the context to subscribe with.
func (p *Probe) Context(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, p) }

// Any reports whether the subscription has jobs whose acknowledgements are not stored yet.
func (p *Probe) Any() bool {
	held := p.held.Load()
	return held != nil && (*held)()
}

// Attach connects a subscription to the probe of its context, if there is one.
func Attach(ctx context.Context, held func() bool) {
	if p, ok := ctx.Value(key{}).(*Probe); ok {
		p.held.Store(&held)
	}
}
