package node

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// Stopped is the data directory of a node that is not running. It stays locked until Close.
type Stopped struct {
	StoppedMetadata
	directory [16]byte
	lock      io.Closer
	store     raftextra.StoppedMetadata
}

// OpenStopped opens a stopped node's copy of the cluster's metadata.
func OpenStopped(dataDir string) (*Stopped, error) {
	d, err := readDataDir(vfs.OS, dataDir)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", dataDir, err)
	}
	s := &Stopped{directory: d.ID}
	s.lock, _, err = openDataDir(vfs.OS, dataDir, d.NodeID)
	if err == nil {
		s.store, err = replication.OpenStoppedMetadata(vfs.OS, filepath.Join(dataDir, "metadata"))
	}
	if err != nil {
		if s.lock != nil {
			err = errors.Join(err, s.lock.Close())
		}
		return nil, err
	}
	s.NodeID = d.NodeID
	s.Index, s.Term = s.store.Last()
	return s, nil
}

// Close closes the store, and unlocks the directory.
func (s *Stopped) Close() error { return errors.Join(s.store.Close(), s.lock.Close()) }

// Recover makes this copy the metadata of the whole cluster, and this node its only voter.
// The comment of replication.RecoverMetadata says what may be lost.
func (s *Stopped) Recover() error {
	return s.store.Recover(s.NodeID, s.directory, cluster.Encode(leftOut(s.NodeID)))
}

// LookAtMetadata reads what a stopped node's data directory has of the cluster's metadata.
// With recover it also calls [Stopped.Recover].
func LookAtMetadata(dataDir string, recover bool) (StoppedMetadata, error) {
	s, err := OpenStopped(dataDir)
	if err != nil {
		return StoppedMetadata{}, err
	}
	if recover {
		err = s.Recover()
	}
	return s.StoppedMetadata, errors.Join(err, s.Close())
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
func (s *Stopped) OthersRunning(ctx context.Context) ([]RunningNode, error) {
	machine := cluster.NewMachine()
	apply := func(index uint64, command []byte) { machine.Apply(index, command) }
	if err := s.store.Replay(machine.Restore, apply); err != nil {
		return nil, err
	}
	nodes := machine.Image().Nodes()
	probed := make([]RunningNode, len(nodes))
	var probes sync.WaitGroup
	for i, other := range nodes {
		if other.ID != s.NodeID {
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
