package node

import (
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// CatchUp waits until Image has all changes of the metadata that any node had confirmed before
// the call. It fails with LEADER_NOT_AVAILABLE if the metadata has no leader until ctx ends, or
// for ten seconds if ctx has no deadline.
func (n *Node) CatchUp(ctx context.Context) error {
	if n.mesh == nil {
		return nil // all changes are made here
	}
	if h := n.health.Load(); h != nil && h.state.Load().standing == following { // waiting cannot help
		return protocol.Errorf(kerr.LeaderNotAvailable, "node %d has no current metadata, because its disk is full; ask another node", n.opts.NodeID)
	}
	if err := n.barriers.await(ctx, n.metadata.AwaitLeader); err != nil {
		return protocol.Errorf(kerr.LeaderNotAvailable, "node %d cannot find out whether its metadata is current: %v", n.opts.NodeID, err)
	}
	return nil
}

// barriers lets callers share barriers, because each is an entry in the metadata's log. One is
// in flight at a time, and it serves all callers that came before it began.
type barriers struct {
	turn   chan struct{} // holds a value while a barrier is in flight
	begun  atomic.Uint64 // number of the last barrier that has begun
	passed uint64        // number of the last barrier that has succeeded; turn guards it
}

func newBarriers() *barriers { return &barriers{turn: make(chan struct{}, 1)} }

// await returns nil when a barrier has succeeded that began after the call.
func (b *barriers) await(ctx context.Context, barrier func(context.Context) error) error {
	before := b.begun.Load()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if b.passed > before {
		return nil
	}
	number := b.begun.Add(1)
	if err := barrier(ctx); err != nil {
		return err
	}
	b.passed = number
	return nil
}
