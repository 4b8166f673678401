package node

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// What could not be written is written the next time, though nothing has changed since.
func TestClusterFileIsWrittenAgain(t *testing.T) {
	var full atomic.Bool
	disk := crashfs.NewErrors(vfs.OS, func(op crashfs.Op) error {
		if full.Load() && strings.Contains(op.Path, clusterFile) {
			return errors.New("no space")
		}
		return nil
	})
	t.Parallel()
	c := newTestClusterOn(t, 1, map[int32]vfs.FS{1: disk})
	n := c.node(1)
	full.Store(true)
	_, err := n.Propose(t.Context(), &cluster.RegisterNode{Node: cluster.Node{
		ID: 2, Directory: [16]byte{2}, MinFeatureLevel: FeatureLevel, MaxFeatureLevel: FeatureLevel,
		Listeners: []cluster.Listener{{Name: PeerListener, Host: "127.0.0.1", Port: 2}},
	}})
	must(t, err)
	n.setPeers()
	full.Store(false)
	n.setPeers()
	known, err := readCluster(n.opts.FS, n.opts.DataDir)
	must(t, err)
	if len(known.Peers) != 2 {
		t.Errorf("the file has %v", known.Peers)
	}
}
