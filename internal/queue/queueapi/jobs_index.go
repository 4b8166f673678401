package queueapi

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// For how many users a node indexes a topic in the background at a time, and for how long each. A later call goes on where that has ended.
const (
	mostIndexing = 4
	indexWithin  = time.Minute
)

// deadIndex is the node's index of dead letters.
type deadIndex struct {
	jobs.Index
	mu      sync.Mutex
	reading map[principal.Principal]bool // each user has a place, so that the quota of one holds up no other
}

func (v *callerView) Index() *jobs.Index { return &v.s.dead.Index }

// Later works with the caller's rights and quotas.
func (v *callerView) Later(work func(context.Context, jobs.Node)) {
	x := &v.s.dead
	user := v.user().Principal
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.reading[user] || len(x.reading) == mostIndexing {
		return
	}
	ctx, end, err := v.s.Begin(context.Background())
	if err != nil {
		return // the node stops
	}
	if x.reading == nil {
		x.reading = map[principal.Principal]bool{}
	}
	x.reading[user] = true
	go func() {
		defer end()
		ctx, cancel := context.WithTimeout(ctx, indexWithin)
		defer cancel()
		later := *v
		later.decoder = v.s.Memory.NewDecoder(ctx, DecodedBytes)
		work(ctx, &later)
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.reading, user)
	}()
}
