//go:build ci

package replication

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/peer"
)

// nodesMachine is a listMachine of whose commands some say which nodes there
// are: "+2" adds the node 2, "-2" takes it out, "+2/7" adds it with the directory
// 7, "+2/0/a" in the rack a, and "+2/0/a!" also drains it. A command that was there is not taken twice: its result is −1.
type nodesMachine struct {
	listMachine
	seen  map[string]bool // guarded by listMachine's mutex
	nodes []string        // commands about nodes, guarded likewise
}

func (m *nodesMachine) Apply(index uint64, command []byte) any {
	c := string(command)
	m.mu.Lock()
	again := m.seen[c]
	if m.seen == nil {
		m.seen = map[string]bool{}
	}
	if c[0] == '+' || c[0] == '-' {
		m.nodes = append(m.nodes, c)
	} else {
		m.seen[c] = true
	}
	if again {
		m.index = index
	}
	m.mu.Unlock()
	if again {
		return -1
	}
	return m.listMachine.Apply(index, command)
}

func (m *nodesMachine) Restore(state []byte) error {
	if err := m.listMachine.Restore(state); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seen, m.nodes = map[string]bool{}, nil
	for _, c := range m.commands {
		if strings.HasPrefix(c, "+") || strings.HasPrefix(c, "-") {
			m.nodes = append(m.nodes, c)
		} else {
			m.seen[c] = true
		}
	}
	return nil
}

func (m *nodesMachine) members() []Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []Member
	for _, c := range m.nodes {
		var node int32
		var directory byte
		var place string
		_, _ = fmt.Sscanf(c[1:], "%d/%d/%s", &node, &directory, &place)
		rack, draining := strings.CutSuffix(place, "!")
		list = slices.DeleteFunc(list, func(m Member) bool { return m.Node == node })
		if c[0] == '+' {
			list = append(list, Member{Node: node, Directory: [16]byte{directory}, Rack: rack, Draining: draining})
		}
	}
	return list
}

// metaCluster is a cluster's metadata over a network in memory.
type metaCluster struct {
	t     *testing.T
	net   *simnet.Network
	rng   *rand.Rand
	nodes map[int32]*metaNode
	size  int32 // nodes that know each other

	replaceAfter time.Duration
}

// metaNode is one node, of which the process may come and go.
type metaNode struct {
	c       *metaCluster
	id      int32
	fs      *crashfs.Mem
	osDir   string // not empty: of the operating system, in place of fs
	running bool
	logger  *safeLog // nil: nobody listens
	faults  func(crashfs.Op) error

	mesh    *peer.Mesh
	node    *Node
	group   *MetadataGroup
	machine *nodesMachine
}

func newMetaCluster(t *testing.T, size int32) *metaCluster {
	c := &metaCluster{
		t: t, net: simnet.New(simnet.Config{Seed: 7}), rng: rand.New(rand.NewPCG(1, 2)),
		nodes: map[int32]*metaNode{}, size: size,
	}
	for id := range size {
		n := &metaNode{c: c, id: id + 1, fs: newMem(t)}
		c.nodes[n.id] = n
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			n.stop()
		}
		c.net.Close()
	})
	return c
}

func (c *metaCluster) address(id int32) string {
	return fmt.Sprintf("%s:9093", c.net.Host(int(id)).IP())
}

func (n *metaNode) hello() peer.Hello {
	return peer.Hello{
		ClusterID: "test", NodeID: n.id, Directory: [16]byte{byte(n.id)},
		Incarnation: uint64(time.Now().UnixNano()), Address: n.c.address(n.id), MinFormat: 1, MaxFormat: 1,
	}
}

// start starts the process; bootstrap: as the first of a new cluster, where it
// has nothing yet.
func (n *metaNode) start(bootstrap bool) {
	t := n.c.t
	t.Helper()
	host := n.c.net.Host(int(n.id))
	host.Start()
	l, err := host.Listen(9093)
	if err != nil {
		t.Fatal(err)
	}
	n.machine = &nodesMachine{}
	hello := n.hello()
	ready := make(chan struct{})
	n.mesh = peer.New(peer.Config{
		Self: func() peer.Hello { return hello }, Listener: l,
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return host.Dial(ctx, address) },
		Up: func(id int32, incarnation uint64) {
			<-ready
			n.node.PeerUp(id, incarnation)
		},
		Down: func(id int32, refused bool) {
			<-ready
			n.node.PeerDown(id, refused)
		},
		Logger: quiet,
	})
	router := NewRouter(n.mesh)
	logger, fsys, dir := quiet, vfs.FS(n.fs), "/node"
	if n.logger != nil {
		logger = slog.New(slog.NewTextHandler(n.logger, nil))
	}
	if n.faults != nil {
		fsys = crashfs.NewErrors(n.fs, n.faults)
	}
	if n.osDir != "" {
		fsys, dir = vfs.OS, n.osDir
	}
	n.node, err = OpenNode(NodeConfig{NodeID: n.id, Router: router, FS: fsys, Dir: dir, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	close(ready)
	peers, ids := map[int32]string{}, []int32{}
	for id := range n.c.size {
		if id+1 != n.id {
			peers[id+1] = n.c.address(id + 1)
			ids = append(ids, id+1)
		}
	}
	n.mesh.Start()
	n.mesh.SetPeers(peers)
	n.node.SetPeers(ids)
	n.group, err = OpenMetadata(t.Context(), MetadataConfig{
		FS: fsys, Dir: dir + "/metadata", NodeID: n.id, Directory: [16]byte{},
		Machine: n.machine, Logger: logger, Router: router, Node: n.node, Bootstrap: bootstrap,
		Members: n.machine.members, ReplaceAfter: n.c.replaceAfter,
	})
	if err != nil {
		t.Fatal(err)
	}
	n.running = true
}

func (n *metaNode) stop() {
	if !n.running {
		return
	}
	n.running = false
	_ = n.group.Close()
	_ = n.node.Close()
	_ = n.mesh.Close()
}

// kill ends the process as a loss of power does.
func (n *metaNode) kill() {
	old := n.fs
	n.fs = old.Crash(crashfs.Random, n.c.rng)
	n.c.net.Host(int(n.id)).Stop(false)
	n.stop()
}

// found starts the nodes, of which the first founds the cluster and the others
// are its members from then on.
func (c *metaCluster) found() {
	c.t.Helper()
	for id := range c.size {
		c.nodes[id+1].start(id == 0)
	}
	for id := range c.size {
		c.propose(1, fmt.Sprintf("+%d", id+1))
	}
	c.awaitVoters(votersFor(int(c.size)))
}

func (c *metaCluster) propose(at int32, command string) any {
	c.t.Helper()
	result, err := c.nodes[at].group.proposeOnce(c.t.Context(), []byte(command))
	if err != nil {
		c.t.Fatalf("node %d proposes %q: %v", at, command, err)
	}
	return result
}

// await polls until ok says so.
func (c *metaCluster) await(what string, ok func() bool) {
	c.t.Helper()
	for range 6000 {
		if ok() {
			return
		}
		wait.For(c.t.Context(), 10*time.Millisecond)
	}
	c.t.Fatalf("after a minute not: %s", what)
}

// leader is the node that leads, of those in a set.
func (c *metaCluster) leader(among ...int32) *metaNode {
	c.t.Helper()
	var found *metaNode
	c.await("one leads", func() bool {
		found = nil
		for _, id := range among {
			if n := c.nodes[id]; n.running {
				if v, ok := n.group.view(); ok && v.Leads {
					found = n
				}
			}
		}
		return found != nil && found.group.AwaitLeader(c.t.Context()) == nil
	})
	return found
}

func (c *metaCluster) all() []int32 {
	var ids []int32
	for id := range c.size {
		ids = append(ids, id+1)
	}
	return ids
}

func (c *metaCluster) awaitVoters(count int) {
	c.t.Helper()
	c.await(fmt.Sprintf("%d nodes vote", count), func() bool {
		for _, n := range c.nodes {
			if n.running && len(n.group.voterNodes()) != count {
				return false
			}
		}
		return true
	})
}

// check waits until all nodes that run have the same state.
func (c *metaCluster) check() []string {
	c.t.Helper()
	var want []string
	c.await("all have the same", func() bool {
		want = nil
		for _, n := range c.nodes {
			if !n.running {
				continue
			}
			list := n.machine.list()
			if want == nil {
				want = list
			} else if !slices.Equal(want, list) {
				return false
			}
		}
		return true
	})
	return want
}

// cluster runs a test with a cluster of a number of nodes.
func inMetaCluster(t *testing.T, size int32, test func(t *testing.T, c *metaCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := newMetaCluster(t, size)
		c.found()
		test(t, c)
	})
}

// safeLog is a log that many may write to.
type safeLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *safeLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *safeLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
