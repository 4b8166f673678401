//go:build ci

package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/peer"
)

// testCluster is some nodes with their disks, over a network in memory, in
// virtual time.
type testCluster struct {
	t       testing.TB
	net     *simnet.Network
	disks   map[int32]*crashfs.Mem
	nodes   map[int32]*clusterNode // those that run
	started map[int32]uint64
	groups  []clusterGroup
	lag     time.Duration
	pending uint64

	walBytes int64 // of each node's write-ahead log; 0: there is none

	// real are the nodes' addresses where the network is loopback and the disks
	// are the machine's; nil: all is in memory.
	real map[int32]string
	dirs map[int32]string
}

type clusterGroup struct {
	id       GroupID
	replicas []int32 // the preferred leader first
}

// clusterNode is one process.
type clusterNode struct {
	id    int32
	mesh  *peer.Mesh
	node  *Node
	disk  *breaker
	dir   string
	host  *simnet.Host
	parts map[GroupID]*testReplica

	mu      sync.Mutex
	inSync  map[GroupID][]int32
	alive   map[int32]bool
	doubted bool // something of its logs is
}

const clusterPort = 9093

func newTestCluster(t testing.TB, nodes int) *testCluster {
	c := &testCluster{
		t: t, net: simnet.New(simnet.Config{Seed: 3}),
		disks: map[int32]*crashfs.Mem{}, nodes: map[int32]*clusterNode{}, started: map[int32]uint64{},
	}
	for id := int32(1); id <= int32(nodes); id++ {
		c.disks[id] = newMem(t)
	}
	return c
}

// newRealCluster is one over loopback, in real time.
func newRealCluster(t testing.TB, nodes int) *testCluster {
	c := newTestCluster(t, nodes)
	c.real, c.dirs = map[int32]string{}, map[int32]string{}
	for id := range c.disks {
		address, err := proctest.FreeAddress()
		if err != nil {
			t.Fatal(err)
		}
		c.real[id], c.dirs[id] = address, t.TempDir()
	}
	return c
}

func listenReal(t testing.TB, address string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (c *testCluster) host(id int32) *simnet.Host { return c.net.Host(int(id)) }

// address is where a node listens.
func (c *testCluster) address(id int32) string {
	if c.real != nil {
		return c.real[id]
	}
	return fmt.Sprintf("%s:%d", c.host(id).IP(), clusterPort)
}

// attach gives a process its network and disk.
func (c *testCluster) attach(p *clusterNode) (listener net.Listener, dial func(context.Context, string) (net.Conn, error), disk vfs.FS, dir string) {
	c.t.Helper()
	if c.real != nil {
		dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
		return listenReal(c.t, c.real[p.id]), dial, vfs.OS, c.dirs[p.id]
	}
	if c.started[p.id] > 1 {
		p.host.Start()
	}
	listener, err := p.host.Listen(clusterPort)
	if err != nil {
		c.t.Fatal(err)
	}
	dial = func(ctx context.Context, address string) (net.Conn, error) { return p.host.Dial(ctx, address) }
	return listener, dial, c.disks[p.id], "/node"
}

// addGroups adds groups of some replicas each; they are opened with the nodes.
func (c *testCluster) addGroups(groups, replicas int) {
	ids := slices.Sorted(maps.Keys(c.disks))
	for i := range groups {
		g := clusterGroup{id: GroupID{Topic: [16]byte{1, byte(replicas)}, Partition: int32(i)}}
		for j := range replicas {
			g.replicas = append(g.replicas, ids[(i+j)%len(ids)])
		}
		c.groups = append(c.groups, g)
	}
}

// oneGroup starts all nodes, with one group of some replicas, and returns it when it
// is led.
func (c *testCluster) oneGroup(replicas int) GroupID {
	c.t.Helper()
	c.addGroups(1, replicas)
	c.startAll()
	c.awaitLeaders(time.Second, -1)
	return c.groups[0].id
}

func (c *testCluster) startAll() {
	for _, id := range slices.Sorted(maps.Keys(c.disks)) {
		c.start(id)
	}
}

// start starts a node's process.
func (c *testCluster) start(id int32) *clusterNode {
	c.t.Helper()
	c.started[id]++
	p := &clusterNode{
		id: id, disk: new(breaker), host: c.host(id),
		parts: map[GroupID]*testReplica{}, inSync: map[GroupID][]int32{}, alive: map[int32]bool{},
	}
	listener, dial, disk, dir := c.attach(p)
	p.dir = dir
	hello := peer.Hello{ClusterID: "test", NodeID: id, Directory: [16]byte{byte(id)}, Incarnation: c.started[id], MinFormat: 1, MaxFormat: 1}
	p.mesh = peer.New(peer.Config{
		Self: func() peer.Hello { return hello }, Listener: listener,
		Dial: dial,
		Up:   func(node int32, incarnation uint64) { p.node.PeerUp(node, incarnation) },
		Down: func(node int32, refused bool) { p.node.PeerDown(node, refused) },
	})
	fsys := crashfs.NewErrors(disk, p.disk.inject)
	var syncer *log.SyncScheduler
	if c.walBytes > 0 {
		syncer = log.NewSyncScheduler(log.SyncConfig{FS: fsys, Dir: dir, WALBytes: c.walBytes})
		c.t.Cleanup(func() { _ = syncer.Close() }) // it fails if the node was killed
	}
	var err error
	p.node, err = OpenNode(NodeConfig{
		NodeID: id, Router: NewRouter(p.mesh), FS: fsys, Dir: dir, Syncer: syncer,
		ReplicaLag: c.lag, Logger: quiet, Now: p.host.Now,
		AliveChanged: func(node int32, alive bool) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.alive[node] = alive
		},
		Doubted: func(GroupID) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.doubted = true
		},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.nodes[id] = p
	addresses := map[int32]string{}
	for other := range c.disks {
		if other != id {
			addresses[other] = c.address(other)
		}
	}
	p.mesh.SetPeers(addresses)
	p.node.SetPeers(slices.Collect(maps.Keys(addresses)))
	p.mesh.Start()
	for _, g := range c.groups {
		if slices.Contains(g.replicas, id) {
			c.open(p, g)
		}
	}
	return p
}

func (c *testCluster) open(p *clusterNode, g clusterGroup) {
	c.t.Helper()
	var founders []string
	for _, node := range g.replicas {
		founders = append(founders, fmt.Sprintf("%d-1", node))
	}
	rep := &testReplica{recorder: newRecorder(c.t), node: p.node}
	var err error
	rep.group, err = p.node.OpenGroup(context.Background(), GroupConfig{
		ID: g.id, Dir: fmt.Sprintf("%s/%x-%d", p.dir, g.id.Topic[:2], g.id.Partition), ServerID: fmt.Sprintf("%d-1", p.id),
		Founders: founders, Machine: rep.recorder, Logger: quiet,
		InSync: func(nodes []int32) {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.inSync[g.id] = nodes
		},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	p.parts[g.id] = rep
}

var errKilled = errors.New("the process is dead")

// kill ends a node's process at once; power: its machine is gone too.
func (c *testCluster) kill(id int32, power bool) {
	p := c.nodes[id]
	p.host.Stop(power)
	p.disk.set(func(op crashfs.Op) error {
		if op.Kind == crashfs.OpRead || op.Kind == crashfs.OpOpen {
			return nil
		}
		return errKilled
	})
	delete(c.nodes, id)
	_ = p.mesh.Close()
	_ = p.node.Close() // its disk does not take anything
}

// stop ends a process as SIGTERM does.
func (c *testCluster) stop(id int32) {
	c.t.Helper()
	p := c.nodes[id]
	delete(c.nodes, id)
	if err := p.node.Close(); err != nil {
		c.t.Error(err)
	}
	p.host.Stop(false)
	_ = p.mesh.Close()
}

func (c *testCluster) close() {
	c.net.HealAll()
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		c.stop(id)
	}
	c.net.Close()
}

// leader is the node that leads a group and says so in its newest term; −1: none
// of those that run.
func (c *testCluster) leader(id GroupID) int32 {
	leader, newest := int32(-1), uint64(0)
	for node, p := range c.nodes {
		rep := p.parts[id]
		if rep == nil {
			continue
		}
		rep.mu.Lock()
		term := rep.term
		rep.mu.Unlock()
		if term > newest {
			leader, newest = node, term
		}
	}
	return leader
}

// until polls, each millisecond, and returns how long it took.
func (c *testCluster) until(most time.Duration, what string, ok func() bool) time.Duration {
	c.t.Helper()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		if ok() {
			return time.Since(began)
		}
		if time.Since(began) > most {
			c.t.Fatalf("after %s: not %s: %s", most, what, c.state())
		}
	}
}

// state says what leads to where things are.
func (c *testCluster) state() string {
	s := ""
	shown := 0
	for _, g := range c.groups {
		if c.leader(g.id) >= 0 || shown == 3 {
			continue
		}
		shown++
		for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
			if rep := c.nodes[id].parts[g.id]; rep != nil {
				r, _ := rep.instance()
				v, ok := rep.group.view()
				s += fmt.Sprintf("\n%d on %d: %v %+v %v", g.id.Partition, id, ok, v, r)
			}
		}
	}
	return s
}

// awaitLeaders waits until all groups are led by nodes that run, other than one.
func (c *testCluster) awaitLeaders(most time.Duration, except int32) time.Duration {
	c.t.Helper()
	return c.until(most, "all led", func() bool {
		for _, g := range c.groups {
			if l := c.leader(g.id); l < 0 || l == except {
				return false
			}
		}
		return true
	})
}

// put writes to a group's leader, until it is acknowledged.
func (c *testCluster) put(id GroupID) {
	c.t.Helper()
	attempts := 1000
	if c.real != nil {
		attempts *= 100 // others may use the machine
	}
	for range attempts {
		p := c.nodes[c.leader(id)]
		if p == nil {
			time.Sleep(time.Millisecond)
			continue
		}
		rep := p.parts[id]
		c.pending++
		rep.mu.Lock()
		term := rep.term
		rep.mu.Unlock()
		if term == 0 { // it was deposed just now
			time.Sleep(time.Millisecond)
			continue
		}
		a, err := rep.propose(term, c.pending, 10)
		if err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		if <-a.done; a.err == nil {
			return
		}
	}
	c.t.Fatal("a write is not acknowledged")
}

// awaitSynced waits until all replicas that run have applied the same.
func (c *testCluster) awaitSynced(most time.Duration) {
	c.t.Helper()
	c.until(most, "the same everywhere", func() bool {
		for _, g := range c.groups {
			var first *testReplica
			for _, node := range g.replicas {
				if p := c.nodes[node]; p != nil {
					rep := p.parts[g.id]
					if first == nil {
						first = rep
					}
					if !slices.Equal(first.requests(), rep.requests()) {
						return false
					}
				}
			}
		}
		return true
	})
}

// inCluster runs a test with a cluster of some nodes in virtual time.
func inCluster(t *testing.T, nodes int, f func(t *testing.T, c *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, nodes)
		defer c.close()
		f(t, c)
	})
}

func TestClusterFirstLeaders(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		c.startAll()
		time.Sleep(time.Second)
		c.addGroups(6, 3)
		for _, id := range []int32{2, 1, 3} {
			for _, g := range c.groups {
				c.open(c.nodes[id], g)
			}
		}
		took := c.awaitLeaders(2*time.Second, -1)
		t.Logf("first leaders after %s", took)
		if took > 50*time.Millisecond {
			t.Errorf("it took %s", took)
		}
		for _, g := range c.groups {
			c.put(g.id)
			if l := c.leader(g.id); l != g.replicas[0] {
				t.Errorf("node %d leads %v, of %v", l, g.id, g.replicas)
			}
		}
		c.awaitSynced(time.Second)
	})
}

// Under an open load no entry waits for many syncs, though raft takes new work or
// what was committed at random.
func TestClusterLatencyUnderLoad(t *testing.T) {
	for nodes, most := range map[int]float64{1: 3, 3: 7.5} { // syncs: its own, a follower's, and those under way
		inCluster(t, nodes, func(t *testing.T, c *testCluster) {
			const sync = time.Millisecond
			id := c.oneGroup(nodes)
			c.put(id)
			for _, n := range c.nodes {
				n.disk.set(func(op crashfs.Op) error {
					if op.Kind == crashfs.OpSync {
						time.Sleep(sync)
					}
					return nil
				})
			}
			leader := c.nodes[c.leader(id)].parts[id]
			term := leader.awaitLeading()
			took := make(chan time.Duration, 5000)
			for i := range cap(took) {
				began := time.Now()
				a, err := leader.propose(term, uint64(1e6+i), 100)
				if err != nil {
					t.Fatal(err)
				}
				go func() {
					<-a.done
					took <- time.Since(began)
				}()
				time.Sleep(sync / 10)
			}
			var all []time.Duration
			for range cap(took) {
				all = append(all, <-took)
			}
			slices.Sort(all)
			syncs := func(i int) float64 { return float64(all[i]) / float64(sync) }
			last := len(all) - 1
			t.Logf("%d nodes, in syncs: p50 %.1f, p99 %.1f, max %.1f", nodes, syncs(last/2), syncs(last*99/100), syncs(last))
			if median := syncs(last / 2); median > 3 {
				t.Errorf("with %d nodes the median entry waited for %.1f syncs", nodes, median)
			}
			if syncs(last) > most {
				t.Errorf("with %d nodes an entry waited for %.1f syncs, more than %.1f", nodes, syncs(last), most)
			}
		})
	}
}
