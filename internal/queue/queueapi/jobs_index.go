package queueapi

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// Limits for indexing dead letters in the background: the number of concurrent users on a node, and the duration
// of one run. A later run resumes where the previous one stopped.
const (
	maxIndexingUsers = 4
	indexTimeout     = time.Minute
)

// deadIndex is the node's index of dead letters.
type deadIndex struct {
	jobs.Index
	mu      sync.Mutex
	reading map[principal.Principal]bool // users with a run in progress; one each, so that a throttled user blocks no others
}

func (v *callerView) Index() *jobs.Index { return &v.s.dead.Index }

// Later runs work in the background with the caller's permissions and quotas. It does nothing if the user already
// has a run in progress, or if the node is at its limit.
func (v *callerView) Later(work func(context.Context, jobs.Node)) {
	x := &v.s.dead
	user := v.user().Principal
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.reading[user] || len(x.reading) == maxIndexingUsers {
		return
	}
	ctx, end, err := v.s.Begin(context.Background())
	if err != nil {
		return // the node is stopping
	}
	if x.reading == nil {
		x.reading = map[principal.Principal]bool{}
	}
	x.reading[user] = true
	go func() {
		defer end()
		ctx, cancel := context.WithTimeout(ctx, indexTimeout)
		defer cancel()
		later := *v
		later.decoder = v.s.Memory.NewDecoder(ctx, DecodedBytes)
		work(ctx, &later)
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.reading, user)
	}()
}
