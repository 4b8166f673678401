package node

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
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
		p.mu.next = firstProducerID(n.ClusterID()) + result.ProducerIDs.First
		p.mu.end = p.mu.next + int64(result.ProducerIDs.Count)
	}
	id := p.mu.next
	p.mu.next++
	return id, nil
}

// firstProducerID returns where a cluster's range of producer ids begins. A producer keeps its id when its address
// starts to lead to another cluster, as in a failover to a mirror. If it shared the id with a producer there, the
// records of one would be taken for retries of the other: acknowledged, and not stored.
//
// The range begins between 2^51 and 2^52. That is far above the ids of Apache Kafka and Fanfold 0.5, which count from 0,
// and low enough for programs that read JSON numbers as floats.
func firstProducerID(clusterID string) int64 {
	const lowest = 1 << 51
	sum := sha256.Sum256([]byte(clusterID))
	return lowest + int64(binary.BigEndian.Uint64(sum[:])%lowest)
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
