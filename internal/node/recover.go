package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/replication"
)

// StoppedMetadata is what a stopped node has of its cluster's metadata.
type StoppedMetadata struct {
	NodeID int32  `json:"node"`
	Term   uint64 `json:"term"`
	Index  uint64 `json:"index"` // of the last entry
}

// LookAtMetadata reads what a stopped node's data directory has of the cluster's metadata.
// With recover it makes that the metadata of the whole cluster, and this node the only one
// that votes on it. The comment of replication.RecoverMetadata says what may be lost.
func LookAtMetadata(dataDir string, recover bool) (m StoppedMetadata, err error) {
	d, err := readDataDir(vfs.OS, dataDir)
	if err != nil {
		return m, fmt.Errorf("data directory %s: %w", dataDir, err)
	}
	lock, _, err := openDataDir(vfs.OS, dataDir, d.NodeID)
	if lock != nil {
		defer func() { err = errors.Join(err, lock.Close()) }()
	}
	if err != nil {
		return m, err
	}
	dir := filepath.Join(dataDir, "metadata")
	m.NodeID = d.NodeID
	if m.Index, m.Term, err = replication.MetadataIndex(vfs.OS, dir); err != nil || !recover {
		return m, err
	}
	return m, replication.RecoverMetadata(replication.RecoverConfig{
		Dir: dir, NodeID: d.NodeID, Directory: d.ID, Command: cluster.Encode(leftOut(d.NodeID)),
	})
}

// A RunningNode is a node with an address that accepts connections.
type RunningNode struct {
	ID      int32
	Address string
}

// runningProbeTimeout is how long a node has to accept a connection. A machine that is switched off never responds.
const runningProbeTimeout = 3 * time.Second

// OthersRunning returns the other nodes of a stopped node's cluster that still run, in the order of their ids. It tries
// all their addresses, because a firewall or a wrong MTU may affect only the one for other nodes. It sends nothing, so
// it needs no credentials.
func OthersRunning(ctx context.Context, dataDir string, self int32) ([]RunningNode, error) {
	machine := cluster.NewMachine()
	if err := raftextra.ReplayMetadata(filepath.Join(dataDir, "metadata"), replayedMachine{machine}); err != nil {
		return nil, err
	}
	nodes := machine.Image().Nodes()
	probed := make([]RunningNode, len(nodes))
	var probes sync.WaitGroup
	for i, other := range nodes {
		if other.ID != self {
			probes.Go(func() { probed[i] = RunningNode{other.ID, firstAccepting(ctx, other.Listeners)} })
		}
	}
	probes.Wait()
	return slices.DeleteFunc(probed, func(n RunningNode) bool { return n.Address == "" }), ctx.Err()
}

// firstAccepting returns the first address that accepts a connection, or "".
func firstAccepting(ctx context.Context, listeners []cluster.Listener) string {
	dialer := net.Dialer{Timeout: runningProbeTimeout}
	for _, l := range listeners {
		address := net.JoinHostPort(l.Host, strconv.Itoa(int(l.Port)))
		if conn, err := dialer.DialContext(ctx, "tcp", address); err == nil {
			conn.Close()
			return address
		}
	}
	return ""
}

// replayedMachine makes a cluster.Machine a replication.MetadataMachine.
type replayedMachine struct{ *cluster.Machine }

func (m replayedMachine) Apply(index uint64, command []byte) any {
	return m.Machine.Apply(index, command)
}
