package node

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/fanfold/fanfold/cluster"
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
