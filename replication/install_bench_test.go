//go:build ci

package replication

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/peer"
)

// benchNode is a node on the real file system and network.
type benchNode struct {
	mesh *peer.Mesh
	node *Node
	addr string
}

func startBenchNode(b *testing.B, id int32, dir string) *benchNode {
	b.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	n := &benchNode{addr: l.Addr().String()}
	hello := peer.Hello{ClusterID: "bench", NodeID: id, Directory: [16]byte{byte(id)}, Incarnation: 1, MinFormat: 1, MaxFormat: 1}
	n.mesh = peer.New(peer.Config{
		Self: func() peer.Hello { return hello }, Listener: l,
		Up:   func(node int32, incarnation uint64) { n.node.PeerUp(node, incarnation) },
		Down: func(node int32, refused bool) { n.node.PeerDown(node, refused) },
	})
	n.node, err = OpenNode(NodeConfig{NodeID: id, Router: NewRouter(n.mesh), Dir: dir, Logger: quiet})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = n.node.Close()
		_ = n.mesh.Close()
	})
	return n
}

func (n *benchNode) connect(other int32, addr string) {
	n.mesh.SetPeers(map[int32]string{other: addr})
	n.node.SetPeers([]int32{other})
	n.mesh.Start()
}

// BenchmarkInstall fetches a log of 1 GiB over loopback, from page cache to disk.
func BenchmarkInstall(b *testing.B) {
	const total = 1 << 30
	for _, size := range []int{16 << 10, 1 << 20} {
		b.Run(fmt.Sprintf("batch=%dKiB", size>>10), func(b *testing.B) {
			leader, follower := startBenchNode(b, 1, b.TempDir()), startBenchNode(b, 2, b.TempDir())
			leader.connect(2, follower.addr)
			follower.connect(1, leader.addr)
			rep := &testReplica{recorder: newRecorder(b), node: leader.node, nextID: 1}
			var err error
			if rep.group, err = leader.node.OpenGroup(b.Context(), benchGroup(b.TempDir(), "1-1", rep.recorder)); err != nil {
				b.Fatal(err)
			}
			term := rep.awaitLeading()
			var last *ask
			for written := 0; written < total; written += size {
				if last, err = rep.propose(term, rep.nextID, size-80); err != nil {
					b.Fatal(err)
				}
				if rep.nextID++; rep.nextID%256 == 0 {
					<-last.done
				}
			}
			<-last.done
			l := currentLog(rep)
			if err := rep.group.Settle(b.Context(), l.EndOffset()); err != nil {
				b.Fatal(err)
			}
			index, term := l.Last()
			b.SetBytes(l.Size())
			b.ResetTimer()
			for b.Loop() {
				b.StopTimer()
				blank := &testReplica{recorder: newRecorder(b)}
				cfg := benchGroup(b.TempDir(), "2-1", blank.recorder)
				cfg.Join = true
				if blank.group, err = follower.node.OpenGroup(b.Context(), cfg); err != nil {
					b.Fatal(err)
				}
				b.StartTimer()
				for blank.group.installWanted("1-1", index, term) != nil {
					<-time.After(5 * time.Millisecond)
				}
				b.StopTimer()
				_ = blank.group.Close()
				if err := vfs.OS.RemoveAll(cfg.Dir); err != nil {
					b.Fatal(err)
				}
				follower.node.Votes().Forget(cfg.ID, 1)
				b.StartTimer()
			}
		})
	}
}

func benchGroup(dir, id string, m Machine) GroupConfig {
	return GroupConfig{ID: testGroup(1), Dir: dir + "/replica", ServerID: id, Machine: m, Logger: quiet, Limits: log.Limits{SegmentBytes: 256 << 20}}
}
