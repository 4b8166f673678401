package host

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/protocol"
)

const (
	// filesPerPartition is how many files a partition keeps open at least: its newest
	// segment with its index, its journal and its mark.
	filesPerPartition = 4

	// fileShare is the share of the process's files that partitions may use. The rest is
	// for connections, older segments and the process itself.
	fileShare = 0.75
)

// RoomForFiles refuses new partitions if this process would run out of file descriptors.
// They would be created and never open, and would take the files of others. assignment has
// the nodes of each new partition. It is not known here how many files other nodes may
// open.
func (h *Host) RoomForFiles(image *cluster.Image, assignment [][]int32) error {
	added := 0
	for _, nodes := range assignment {
		if slices.Contains(nodes, h.node.NodeID()) {
			added++
		}
	}
	most := h.maxOpenFiles
	if most <= 0 || added == 0 {
		return nil
	}
	have := 0
	if n := image.Node(h.node.NodeID()); n != nil {
		have = n.Hosted()
	}
	if float64((have+added)*filesPerPartition) <= float64(most)*fileShare {
		return nil
	}
	return protocol.Errorf(kerr.PolicyViolation,
		"%d partitions beside the %d that this node has would need %d open files, and this process may open %d in all: raise its limit (ulimit -n, or LimitNOFILE of its unit)",
		added, have, (have+added)*filesPerPartition, most)
}
