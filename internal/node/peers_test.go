//go:build ci

package node

import (
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// What could not be written is written the next time, though nothing has changed since.
func TestClusterFileIsWrittenAgain(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var full atomic.Bool
		disk := func(op crashfs.Op) error {
			if full.Load() && strings.Contains(op.Path, clusterFile) {
				return errors.New("no space")
			}
			return nil
		}
		c := newMachine().cluster(t, 1, map[int32]diskFault{1: disk})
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
	})
}

// A node of a cluster that has lost its settings says why it will not find the others.
func TestMemberWithoutPeerListenerWarns(t *testing.T) {
	for _, peers := range []map[int32]string{{1: "a:1"}, {1: "a:1", 2: "b:1"}} {
		dir := t.TempDir()
		must(t, knownCluster{ClusterID: "c", Peers: peers}.write(vfs.OS, dir))
		var said strings.Builder
		n := &Node{opts: Options{DataDir: dir, NodeID: 1, FS: vfs.OS, Logger: slog.New(slog.NewTextHandler(&said, nil))}}
		must(t, n.startMesh())
		if strings.Contains(said.String(), "peer.listener is not set") != (len(peers) > 1) {
			t.Errorf("with the nodes %v it says %q", peers, said.String())
		}
	}
}

// Peers go on asking while a node stops. Each request gets an answer or an error, and the race
// detector finds nothing.
func TestNodeStopsWhilePeersAsk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.awaitVoters(3)
		asker := c.node(2)
		const queueReports = 82 // a call that the server answers on a goroutine of its own
		questions := []func() error{
			func() error {
				_, _, err := asker.Room(t.Context(), 3, nil)
				return err
			},
			func() error {
				answered := make(chan error, 1)
				asker.Ask(3, []byte{queueReports, 0, 0, 0, 0}, func(_ []byte, err error) { answered <- err })
				return <-answered
			},
		}
		for range 3 {
			var asking sync.WaitGroup
			for _, ask := range questions {
				c.eventually("node 3 answers", ask)
				for range 4 {
					asking.Go(func() {
						for ask() == nil { // until the node has stopped
						}
					})
				}
			}
			c.stop(3)
			asking.Wait()
			c.start(3)
		}
	})
}
