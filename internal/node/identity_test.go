//go:build ci

package node

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// copyDirs copies the data directories of nodes that are stopped.
func (c *testCluster) copyDirs() map[int32]string {
	c.t.Helper()
	copies := map[int32]string{}
	for id, dir := range c.dirs {
		copies[id] = c.newDir(c.t)
		c.copyDir(c.t, dir, copies[id])
	}
	return copies
}

// beside is a cluster of nodes with these directories, at other addresses; none is started.
func (c *testCluster) beside(dirs map[int32]string) *testCluster {
	c.t.Helper()
	other := c.cluster(c.t, 0, nil)
	for id := range dirs {
		other.address(id)
		other.seeds = append(other.seeds, other.peers[id])
	}
	other.dirs = maps.Clone(dirs)
	return other
}

func (c *testCluster) startAll() {
	c.t.Helper()
	var wg sync.WaitGroup
	for id := range c.dirs {
		wg.Go(func() { c.start(id) })
	}
	wg.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// refuses checks that a node does not start, and why.
func (c *testCluster) refuses(id int32, texts ...string) {
	c.t.Helper()
	err := c.tryStart(c.t.Context(), id)
	if err == nil { // on a busy machine nobody may have answered in time: then it is refused later
		err = c.awaitRemoved(c.node(id))
		c.stop(id)
	}
	if err == nil {
		c.t.Fatalf("node %d runs", id)
	}
	for _, text := range append(texts, "fanfold cluster restore") {
		if !strings.Contains(err.Error(), text) {
			c.t.Errorf("node %d says %q, without %q", id, err, text)
		}
	}
}

// awaitTold waits until all nodes that run were told of the newest starts of each other.
func (c *testCluster) awaitTold() {
	c.t.Helper()
	c.eventually("all have heard of each other's start", func() error {
		for _, id := range c.running() {
			for _, of := range c.running() {
				n := c.node(id)
				n.starts.Lock()
				told := n.starts.told[of].Start
				n.starts.Unlock()
				if newest := c.node(of).starts.history().Newest(); of != id && told != newest {
					return fmt.Errorf("node %d knows %v of node %d, not %v", id, told, of, newest)
				}
			}
		}
		return nil
	})
}

// A copy of a node is not that node: neither while it runs, nor when it is gone and the
// others have seen more of it.
func TestCopiesAreRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.awaitVoters(3)
		for id := range c.dirs {
			c.stop(id)
		}
		copies := c.copyDirs()
		c.startAll()
		c.awaitTold()
		other := c.beside(copies)
		other.refuses(1, "node 1")
		c.stop(1)
		for range 3 { // trying again makes it no newer
			other.refuses(1, "newer state of node 1's data directory")
		}
		if at := c.node(2).addressOf(1); at != c.peers[1] {
			t.Errorf("node 1 is looked for at %s, not %s", at, c.peers[1])
		}
		c.start(1)
		c.eventually("all in sync", c.inSync)

		// All that remembered are gone, and come back: they still know it.
		for id := range c.dirs {
			c.stop(id)
		}
		c.startSome(2, 3)
		other.refuses(1, "newer state of node 1's data directory")

		// All of them put back together, of a cluster that was stopped, are the cluster.
		c.stop(2)
		c.stop(3)
		c.dirs = copies
		c.startAll()
		c.eventually("all in sync", c.inSync)
	})
}

// awaitVoters waits until so many nodes vote on the metadata.
func (c *testCluster) awaitVoters(count int) {
	c.t.Helper()
	c.eventually("all vote", func() error {
		q, err := c.node(2).Quorum(c.t.Context(), [16]byte{}, 0)
		if err == nil && len(q.Voters) != count {
			err = fmt.Errorf("voters %v", q.Voters)
		}
		return err
	})
}

// startSome starts nodes side by side.
func (c *testCluster) startSome(ids ...int32) {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() { c.start(id) })
	}
	wg.Wait()
}

// A directory that was put back to what it was while its node ran is an older state, too.
func TestOlderStateIsRefused(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		c.awaitTold()
		voter := c.node(1).Controller()
		id := 3 - voter
		file := filepath.Join(c.dirs[id], startsFile)
		before := c.read(t, file)
		must(t, c.node(id).step(true))
		c.awaitTold()
		c.stop(id)
		now := c.read(t, file)
		c.write(t, file, before)
		c.refuses(id, "newer state")
		c.write(t, file, now)
		c.start(id)
		c.stop(id)
		c.write(t, file, now[1:]) // a damaged one is as good as none
		c.start(id)
		c.eventually("all in sync", c.inSync)
	})
}

// An address is changed only for a node that is not at the old one.
func TestNodeThatRunsStaysWhereItIs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		n, h := c.node(2), c.node(1).hello()
		if err := n.rivalOf(t.Context(), h); err != nil {
			t.Errorf("the node itself: %v", err)
		}
		h.Incarnation, h.Address = h.Incarnation+1, "127.0.0.1:1"
		c.eventually("another process is refused", func() error { // the node may not answer in time
			if err := n.rivalOf(t.Context(), h); err == nil || !strings.Contains(err.Error(), c.peers[1]) {
				return fmt.Errorf("it hears %w", err)
			}
			return nil
		})
		register, err := c.node(1).registration()
		must(t, err)
		if err := n.takeIn(t.Context(), h, joinRequest{Register: cluster.Encode(register)}); !isFinal(err) {
			t.Errorf("another process joins: %v", err)
		}
		c.stop(1)
		if err := n.rivalOf(t.Context(), h); err != nil {
			t.Errorf("the node has stopped: %v", err)
		}
	})
}

// The copies of a cluster run beside it, and know nothing of each other.
func TestRestoredCluster(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newClusterOnDisk(t, 3)
		c.awaitVoters(3)
		_, err := c.node(1).Propose(t.Context(), &cluster.CreateTopic{Name: "kept", ID: newTopicID(), Assignment: [][]int32{{1, 2, 3}}})
		must(t, err)
		cl := c.client()
		c.publish(cl, "kept", 0, 100)
		for id := range c.dirs {
			c.stop(id)
		}
		other := c.beside(c.copyDirs())
		c.startAll()
		id := ""
		for node, dir := range other.dirs {
			for _, before := range []bool{false, true} {
				made, err := MakeCopy(CopyConfig{DataDir: dir, Seeds: other.seeds})
				must(t, err)
				if id == "" {
					id = made.ClusterID
				}
				if made.NodeID != node || made.ClusterID != id || made.Of != c.node(1).ClusterID() || made.Before != before || len(made.Others) != 2 {
					t.Fatalf("the copy of node %d: %+v, want the cluster %s", node, made, id)
				}
			}
		}
		// With the seeds that it was restored with it needs none; nobody calls the original.
		seeds := other.seeds
		other.seeds = nil
		other.startSome(1, 2)
		if n := other.node(1); n.ClusterID() != id || n.addressOf(3) != "" {
			t.Errorf("it is of the cluster %s, and looks for node 3 at %s", n.ClusterID(), n.addressOf(3))
		}
		other.start(3)
		other.eventually("all in sync", other.inSync)
		other.readAll("kept", 100)
		other.publish(other.client(), "kept", 100, 150)
		c.eventually("all in sync", c.inSync)
		c.readAll("kept", 100)

		made, err := MakeCopy(CopyConfig{DataDir: other.dirs[1], Seeds: seeds})
		if err == nil {
			t.Errorf("the directory of a node that runs: %+v", made)
		}
		other.stop(1)
		if made, err = MakeCopy(CopyConfig{DataDir: other.dirs[1], Seeds: seeds}); err != nil || !made.Before {
			t.Errorf("after it ran: %+v, %v", made, err)
		}
		if made, err = MakeCopy(CopyConfig{DataDir: other.dirs[1], Seeds: seeds, Name: "next"}); err != nil || made.Before || made.Of != id {
			t.Errorf("a copy of the copy: %+v, %v", made, err)
		}
	})
}

// The copies of a backup are of different moments. A partition may know producers of which the
// metadata and the coordinators have not heard yet. New producers must not be taken for these: their
// first records would be acknowledged, and not written.
func TestRestoredClusterHasNewProducers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.awaitVoters(3)
		c.assigned(c.client(), "t", 3) // on the node that is copied last
		const producers = 10
		publish := func(c *testCluster, from int) (payments int64) {
			for i := range producers {
				cl := c.client()
				c.publish(cl, "t", from+i, from+i+1)
				cl.Close()
			}
			cl := c.client(kgo.TransactionalID("payments"))
			defer cl.Close()
			must(t, transact(t.Context(), cl, true, &kgo.Record{Topic: "t", Value: []byte(strconv.Itoa(from + producers))}))
			id, _, err := cl.ProducerID(t.Context())
			must(t, err)
			return id
		}
		before := publish(c, 0)
		stopAll := func() {
			var wg sync.WaitGroup
			for id := range c.dirs {
				wg.Go(func() { c.stop(id) })
			}
			wg.Wait()
		}
		stopAll()
		dirs := c.copyDirs()
		c.startAll()
		publish(c, producers+1)
		stopAll()
		dirs[3] = c.copyDirs()[3]

		other := c.beside(dirs)
		for _, dir := range dirs {
			_, err := MakeCopy(CopyConfig{FS: c.fs, DataDir: dir, Seeds: other.seeds})
			must(t, err)
		}
		other.startSome(1, 2) // so the metadata and the coordinators are older than the partition
		other.start(3)
		if after := publish(other, 2*(producers+1)); after == before {
			t.Errorf("the transactional id goes on with producer %d", after)
		}
		other.readAll("t", 3*(producers+1))
	})
}

// A copy that is half done does not run, and is finished by doing it again.
func TestRestoreCrashes(t *testing.T) {
	prepare := func() *crashfs.Mem {
		mem := crashfs.NewMem(crashfs.MemOptions{})
		lock, _, err := openDataDir(mem, "/data", 1)
		must(t, err)
		must(t, lock.Close())
		must(t, knownCluster{ClusterID: "original", Peers: map[int32]string{1: "a:1", 2: "b:1"}}.write(mem, "/data"))
		must(t, mem.SyncDir("/"))
		return mem
	}
	restore := func(fs vfs.FS) (Copy, error) {
		return MakeCopy(CopyConfig{DataDir: "/data", Seeds: []string{"d:1", "c:1"}, FS: fs})
	}
	want, err := restore(prepare())
	must(t, err)
	crash, half := fmt.Errorf("crash"), 0
	for n := int64(1); ; n++ {
		mem := prepare()
		_, err := restore(crashfs.NewErrors(mem, func(op crashfs.Op) error {
			if op.Seq >= n && op.Kind != crashfs.OpLock && op.Kind != crashfs.OpClose {
				return crash
			}
			return nil
		}))
		if err == nil {
			break
		}
		mem = mem.CrashClone(crashfs.KeepAll, nil)
		known, err := readCluster(mem, "/data")
		must(t, err)
		if known.Copy.state() == copyUnfinished {
			half++
			node := &Node{opts: Options{DataDir: "/data", FS: mem}}
			if err := node.startMesh(); err == nil || !strings.Contains(err.Error(), "cluster restore") {
				t.Errorf("crash at call %d: it starts: %v", n, err)
			}
		} else if known.ClusterID != "original" && known.Copy.state() != copyAlone {
			t.Errorf("crash at call %d: %+v", n, known)
		}
		got, err := restore(mem)
		must(t, err)
		known, err = readCluster(mem, "/data")
		must(t, err)
		if got.ClusterID != want.ClusterID || known.ClusterID != want.ClusterID || known.Copy.state() != copyAlone || known.Peers[2] != "" {
			t.Errorf("after a crash at call %d: %+v, %+v", n, got, known)
		}
	}
	if half == 0 {
		t.Error("no copy was half done")
	}
}

func TestRestoreRefuses(t *testing.T) {
	mem := crashfs.NewMem(crashfs.MemOptions{})
	lock, _, err := openDataDir(mem, "/alone", 1)
	must(t, err)
	must(t, lock.Close())
	for _, c := range []struct {
		dir   string
		seeds []string
		text  string
	}{
		{"/nowhere", []string{"a:1"}, "/nowhere"},
		{"/alone", []string{"a:1"}, "belongs to no cluster"},
		{"/alone", nil, "no seeds"},
		{"/alone", []string{"a:1", "b"}, `"b" is not HOST:PORT`},
		{"/alone", []string{"a:0"}, `"a:0" is not HOST:PORT`},
		{"/alone", []string{":1"}, `":1" is not HOST:PORT`},
	} {
		if _, err := MakeCopy(CopyConfig{DataDir: c.dir, Seeds: c.seeds, FS: mem}); err == nil || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s with %v: %v", c.dir, c.seeds, err)
		}
	}
}

func FuzzParseStarts(f *testing.F) {
	c := startsLog{}
	mem := crashfs.NewMem(crashfs.MemOptions{})
	must(f, mem.MkdirAll("/data"))
	must(f, c.read(mem, "/data"))
	c.told[2] = toldStart{directory: [16]byte{2}}
	must(f, c.write(mem, "/data", c.own.Next(7, time.Unix(9, 0)).Step()))
	b, err := vfs.ReadFile(mem, "/data/"+startsFile, 1<<20)
	must(f, err)
	f.Add(b)
	f.Add([]byte(`{"starts":[{"number":1}],"others":{"x":{}}}`))
	if own, told, err := parseStarts(b); err != nil || own.Newest().Steps != 1 || len(told) != 1 || !slices.Equal(own, c.own) {
		f.Errorf("it comes back as %v, %v, %v", own, told, err)
	}
	f.Fuzz(func(_ *testing.T, b []byte) { _, _, _ = parseStarts(b) })
}
