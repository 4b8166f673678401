package node

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
)

// Leases is told before this node gives up leading, so that it can store what the next leader needs.
// Both methods return within about a second.
type Leases interface {
	// HandOver is for one partition. resume is called when the attempt is over.
	HandOver(ctx context.Context, topic [16]byte, partition int32) (resume func())
	// Stop is for all partitions, when the node is about to stop.
	Stop(ctx context.Context)
}

// SetLeases sets the Leases that are told.
func (n *Node) SetLeases(l Leases) { n.leases.Store(&l) }

// keepLeases is Leases.HandOver, if there are Leases.
func (n *Node) keepLeases(ctx context.Context, topic [16]byte, partition int32) (resume func()) {
	if l := n.leases.Load(); l != nil {
		return (*l).HandOver(ctx, topic, partition)
	}
	return func() {}
}

// scratchName is the name of the scratch file in the data directory.
const scratchName = "scratch"

// ScratchFile creates a file for indexes that do not fit into memory. It is never synced. Its name is
// removed at once if the system allows that, so that neither a backup nor a crash leaves it behind.
func (n *Node) ScratchFile() (vfs.File, error) {
	name := filepath.Join(n.opts.DataDir, scratchName)
	if err := n.scratchFS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	f, err := n.scratchFS.Create(name)
	if err == nil {
		_ = n.scratchFS.Remove(name) // if that fails, the next call removes the file
	}
	return f, err
}
