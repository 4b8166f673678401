//go:build ci

package node

import (
	"fmt"
	"maps"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/replication/peer"
)

// remembers checks that a node knows where all nodes of the cluster are.
func (c *testCluster) remembers(id int32) error {
	n := c.node(id)
	n.knownMu.Lock()
	defer n.knownMu.Unlock()
	if !maps.Equal(n.known.Peers, c.peers) {
		return fmt.Errorf("node %d knows %v, not %v", id, n.known.Peers, c.peers)
	}
	return nil
}

// All nodes come back under other addresses, as containers do that are made anew. Their
// only seed lacks the newest metadata, so that another one has to lead, and where one of
// them was there is another cluster now.
func TestClusterThatHasMoved(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.awaitVoters(3)
		c.stop(1)
		_, err := c.node(2).Propose(t.Context(), &cluster.CreateTopic{Name: "newest", ID: newTopicID(), Assignment: [][]int32{{2, 3}}})
		must(t, err)
		c.stop(2)
		c.stop(3)

		other := c.cluster(t, 1, nil)
		other.stop(1)
		other.peers[1] = c.peers[2]
		other.start(1)

		var wg sync.WaitGroup
		for id, dir := range maps.Clone(c.dirs) {
			c.address(id)
			c.dirs[id] = dir
		}
		c.seeds = []string{c.peers[1]}
		for id := range c.dirs {
			wg.Go(func() { c.start(id) })
		}
		wg.Wait()
		if t.Failed() {
			t.FailNow()
		}
		for id := range c.dirs {
			c.eventually("all know where the others are", func() error { return c.remembers(id) })
		}
		c.eventually("all in sync", c.inSync)
	})
}

// While nobody leads the metadata, a node is where its newest process says.
func TestClusterHearsWhereNodesAre(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		gone := c.node(1).Controller()
		left := 3 - gone
		n, last := c.node(left), c.node(gone).hello()
		c.eventually("both know each other", func() error { return c.remembers(left) })
		c.stop(gone)
		c.eventually("nobody leads", func() error {
			if id := n.Controller(); id >= 0 {
				return fmt.Errorf("node %d leads", id)
			}
			return nil
		})
		later := last.Incarnation + 3600e9
		for _, h := range []struct {
			what  string
			hello peer.Hello
			at    string
		}{
			{"another cluster's", peer.Hello{ClusterID: "other", Directory: last.Directory, Incarnation: later, Address: "a:1"}, last.Address},
			{"with another directory", peer.Hello{ClusterID: last.ClusterID, Incarnation: later, Address: "a:1"}, last.Address},
			{"moved", peer.Hello{ClusterID: last.ClusterID, Directory: last.Directory, Incarnation: later, Address: "b:1"}, "b:1"},
			{"its former process", last, "b:1"},
			{"moved back", peer.Hello{ClusterID: last.ClusterID, Directory: last.Directory, Incarnation: later + 1, Address: last.Address}, last.Address},
			{"moved again", peer.Hello{ClusterID: last.ClusterID, Directory: last.Directory, Incarnation: later + 2, Address: "c:1"}, "c:1"},
		} {
			h.hello.NodeID = gone
			n.heard(h.hello)
			n.setPeers() // the metadata have the old address
			known, err := readCluster(n.opts.FS, n.opts.DataDir)
			must(t, err)
			if known.Peers[gone] != h.at {
				t.Errorf("%s: it is at %s, not %s", h.what, known.Peers[gone], h.at)
			}
		}
	})
}
