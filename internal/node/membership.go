package node

import (
	"context"
	"errors"
	"sync"

	"github.com/fanfold/fanfold/internal/wait"
)

// A node that is removed from its cluster while it runs gets no more metadata. It only
// notices because its peers refuse its connections. If it went on running, it would tell
// clients for ever that partitions have no leaders. So if a peer refuses it, it asks that
// peer's cluster whether it may still take part, as it does at a start. The refusal alone
// is not enough, because the peer may belong to another cluster, or may not have the newest
// metadata.
//
// Nodes that were given up when the metadata had lost its majority, and that come back
// together, end in the same way.

// Membership returns a context that ends when the cluster no longer accepts this node. Its
// cause says why. The process should then end.
func (n *Node) Membership() context.Context { return n.membership }

// ExpelledError means that the node's own cluster refuses it, and will do so again after a restart.
type ExpelledError struct{ error }

func (e ExpelledError) Unwrap() error { return e.error }

// refusedBy notes that a peer refuses this node.
func (n *Node) refusedBy(node int32) {
	select {
	case n.refused <- node:
	default:
	}
}

// runMembership asks whether this node may still take part, each time that a peer refuses
// it.
func (n *Node) runMembership(ctx context.Context) {
	for {
		var by int32
		select {
		case <-ctx.Done():
			return
		case by = <-n.refused:
		}
		n.knownMu.Lock()
		address := n.known.Peers[by]
		n.knownMu.Unlock()
		err := n.joinThrough(ctx, address, false)
		if final := (finalError{}); errors.As(err, &final) && final.clusterID == n.ownCluster() {
			n.expel(ExpelledError{err})
			return
		}
		if !wait.For(ctx, metadataPatience) {
			return
		}
	}
}

// joinAgain asks all other nodes to register this one, and stops at the first that does.
// All are asked at once, so that each learns where this node is, even if none can register
// it yet. An error says that the cluster refuses this node for good. If another cluster is
// now at the address of one of the others, its refusal does not count.
func (n *Node) joinAgain(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	addresses := n.addresses()
	answers := make(chan error, len(addresses))
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	for _, address := range addresses {
		asking.Go(func() {
			err := n.joinThrough(ctx, address, false)
			final := finalError{}
			if errors.As(err, &final) && final.clusterID != n.ownCluster() {
				n.opts.Logger.Warn("a node of another cluster answers at a seed, or where a node of this cluster was", "address", address, "error", err)
			}
			answers <- err
		})
	}
	for range addresses {
		err := <-answers
		if err == nil {
			return nil
		}
		if final := (finalError{}); errors.As(err, &final) && final.clusterID == n.ownCluster() {
			return ExpelledError{err}
		}
	}
	return nil
}
