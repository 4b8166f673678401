package node

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/lock"
)

// producerIDs hands out producer ids from blocks that this node got from the metadata. When
// the process ends, the rest of a block is never used, so that no id is given out twice in
// the life of a cluster.
type producerIDs struct {
	node *Node

	mu struct {
		lock.Mutex
		next, end int64
	}
}

// AllocateProducerID returns a producer id that nobody had before.
func (n *Node) AllocateProducerID(ctx context.Context) (int64, error) {
	p := &n.ids
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.next == p.mu.end {
		result, err := n.Propose(ctx, &cluster.AllocateProducerIDs{Node: n.opts.NodeID, Count: cluster.ProducerIDBlockSize})
		if err != nil {
			return -1, err
		}
		p.mu.next = result.ProducerIDs.First
		p.mu.end = result.ProducerIDs.First + int64(result.ProducerIDs.Count)
	}
	id := p.mu.next
	p.mu.next++
	return id, nil
}

// leftOutIDs is more than the number of producer ids that a cluster gives out while its nodes are
// copied, one after the other, or while a node is away.
const leftOutIDs = 1 << 24

// leftOut takes ids that nobody gets. It is needed when older metadata go on: those of a restored
// cluster, or of the node that is left after a majority was lost. Partitions may know producers whose
// ids these metadata have not given out yet. If new producers got these ids, their records would be
// taken for repeated ones: acknowledged, and not written.
func leftOut(node int32) *cluster.AllocateProducerIDs {
	return &cluster.AllocateProducerIDs{Node: node, Count: leftOutIDs}
}

// leaveOutIDs is called before the node serves clients.
func (n *Node) leaveOutIDs(ctx context.Context) error {
	n.knownMu.Lock()
	restored := n.known.Copy != nil
	n.knownMu.Unlock()
	if !restored {
		return nil
	}
	if _, err := n.Propose(ctx, leftOut(n.opts.NodeID)); err != nil {
		return fmt.Errorf("leave out the producer ids of the copied cluster: %w", err)
	}
	return nil
}
