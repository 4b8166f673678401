//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// syncWithin is how long nodes may take, once all run and reach each other, until
// every partition has a leader and all its replicas in sync, on a machine that
// does much else.
const syncWithin = readyWithin

// A fleet is `fanfold serve` as several processes that form a cluster, each with
// its data directory.
type fleet struct {
	access
	root  string
	nodes []*server // of the ids 1, 2, …
	peers []string  // where each listens for the others
	seeds []string  // where others reach each
	args  []string
	away  int32 // a node that is not one of the cluster now; 0: none
}

// fleetArgs are settings of all nodes: few partitions of the groups' topic, so
// that little is to be moved, and leaderships that return soon.
var fleetArgs = []string{
	"--log-level", "info",
	"--set", "default.replication.factor=3",
	"--set", "offsets.topic.num.partitions=5",
	"--set", "group.initial.rebalance.delay.ms=100",
	"--set", "leader.imbalance.check.interval.seconds=2",
}

// turns limits how many clusters run under load at a time. Each keeps a core busy, and with more of them
// nodes would miss their heartbeats.
var turns = make(chan struct{}, runtime.GOMAXPROCS(0))

// takeTurn waits until the test may put a cluster under load. Call it once, and after t.Parallel.
func takeTurn(t *testing.T) {
	turns <- struct{}{}
	t.Cleanup(func() { <-turns })
}

// newFleet prepares nodes that are not started yet.
func newFleet(t *testing.T, count int, args ...string) *fleet {
	t.Helper()
	f := &fleet{access: access{t: t, replicas: 3}, root: keptDir(t), args: slices.Concat(fleetArgs, args)}
	for range count {
		f.add()
	}
	return f
}

// add prepares one node more.
func (f *fleet) add() *server {
	f.t.Helper()
	id := len(f.nodes) + 1
	root := filepath.Join(f.root, fmt.Sprintf("node-%d", id))
	if err := os.Mkdir(root, 0o700); err != nil {
		f.t.Fatal(err)
	}
	peer, err := proctest.FreeAddress()
	if err != nil {
		f.t.Fatal(err)
	}
	s := newServerIn(f.t, root, slices.Concat(f.args, []string{
		"--node-id", fmt.Sprint(id), "--rack", fmt.Sprintf("r%d", id), "--peer-listen", peer,
	})...)
	f.nodes, f.addresses = append(f.nodes, s), append(f.addresses, s.address)
	f.peers, f.seeds = append(f.peers, peer), append(f.seeds, peer)
	return s
}

// secure has the nodes use TLS among themselves. It is called before they start.
func (f *fleet) secure() {
	f.t.Helper()
	secrets := filepath.Join(f.root, "secrets")
	for i, s := range f.nodes {
		id := strconv.Itoa(i + 1)
		succeed(f.t, "", "cluster", "init-tls", secrets, "--nodes", id)
		s.args = append(s.args, "--peer-tls", filepath.Join(secrets, "node-"+id))
	}
}

// members are the ids of the nodes that are of the cluster.
func (f *fleet) members() (ids []int32) {
	for i := range f.nodes {
		if id := int32(i + 1); id != f.away {
			ids = append(ids, id)
		}
	}
	return ids
}

// node is the one with an id.
func (f *fleet) node(id int32) *server { return f.nodes[id-1] }

// start starts all nodes, and waits until they serve and are in sync.
func (f *fleet) start() {
	f.t.Helper()
	for _, s := range f.nodes {
		s.args = append(s.args, "--seeds", strings.Join(f.seeds, ","))
		s.launch()
	}
	f.awaitInSync()
}

// kill kills all nodes.
func (f *fleet) kill() {
	for _, s := range f.nodes {
		if s.Process != nil {
			s.Kill()
		}
	}
}

func (f *fleet) target() target { return target{access: &f.access, root: f.root, kill: f.kill} }

// wait waits while all processes run that were not ended on purpose.
func (f *fleet) wait(d time.Duration) {
	f.t.Helper()
	for _, id := range f.members() {
		if s := f.node(id); !s.Running() {
			f.t.Fatalf("node at %s has ended by itself: %s", s.address, s.tail())
		}
	}
	pause(context.Background(), d)
}

// tail is the end of a node's log.
func (s *server) tail() string {
	text := s.Stderr()
	return text[max(0, len(text)-4<<10):]
}

// racks are those of the nodes, which have one each.
func (f *fleet) racks() (racks []string) {
	for _, id := range f.members() {
		racks = append(racks, fmt.Sprintf("r%d", id))
	}
	return racks
}

// metadata is what one node says of all topics.
func (f *fleet) metadata(ctx context.Context, c *kgo.Client, id int32) (*kmsg.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	resp, err := req.RequestWith(ctx, c.Broker(int(id)))
	if err != nil {
		return nil, fmt.Errorf("node %d does not answer: %w", id, err)
	}
	return resp, nil
}

// inSync says what is missing for every node to name a leader and all replicas
// in sync for every partition.
func (f *fleet) inSync(ctx context.Context, c *kgo.Client) error {
	for _, id := range f.members() {
		resp, err := f.metadata(ctx, c, id)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 || p.Leader < 0 || len(p.ISR) != len(p.Replicas) || len(p.OfflineReplicas) > 0 {
					return fmt.Errorf("node %d says of %s-%d: leader %d, replicas %v, in sync %v, offline %v, error %v",
						id, *t.Topic, p.Partition, p.Leader, p.Replicas, p.ISR, p.OfflineReplicas, kerr.ErrorForCode(p.ErrorCode))
				}
			}
		}
	}
	return nil
}

// awaitInSync waits until all nodes serve and are in sync.
func (f *fleet) awaitInSync() {
	f.t.Helper()
	c := f.knowing()
	defer c.Close()
	began := time.Now()
	for _, id := range f.members() {
		f.node(id).awaitReady()
	}
	ready := time.Since(began)
	for {
		err := f.inSync(context.Background(), c)
		if err == nil {
			break
		}
		if time.Since(began) > syncWithin {
			f.t.Fatalf("the nodes are not in sync after %s: %v", time.Since(began).Round(time.Second), err)
		}
		f.wait(20 * time.Millisecond)
	}
	f.t.Logf("all nodes serve after %d ms more, and are in sync after %d ms", ready.Milliseconds(), time.Since(began).Milliseconds())
}

// knowing is a client that knows the addresses of all nodes, as soon as one of
// them serves. The caller closes it.
func (f *fleet) knowing() *kgo.Client {
	f.t.Helper()
	c, err := f.newClient()
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// leaderOf is the node that leads a partition, as the first node says that
// answers; 0: none, or none that is known.
func (f *fleet) leaderOf(c *kgo.Client, topic string, partition int32) int32 {
	for _, id := range f.members() {
		if !f.node(id).Running() {
			continue
		}
		resp, err := f.metadata(context.Background(), c, id)
		if err != nil {
			continue
		}
		for _, t := range resp.Topics {
			if *t.Topic != topic {
				continue
			}
			for _, p := range t.Partitions {
				if p.Partition == partition && p.Leader > 0 && p.ErrorCode == 0 {
					return p.Leader
				}
			}
		}
	}
	return 0
}

// checkComplaints looks for what the nodes write only where something fails,
// but for what has one of the texts.
func (f *fleet) checkComplaints(except ...string) {
	f.t.Helper()
	for i, s := range f.nodes {
		for _, line := range s.complaints() {
			if !slices.ContainsFunc(except, func(text string) bool { return strings.Contains(line, text) }) {
				f.t.Errorf("node %d: %s", i+1, line)
			}
		}
	}
}

// signal sends a signal to a node that runs.
func (s *server) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := syscall.Kill(s.PID(), sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		s.t.Fatal(err)
	}
}

// terminate asks a node to stop as Ctrl-C does, and waits for its end.
func (s *server) terminate() {
	s.t.Helper()
	began := time.Now()
	s.signal(syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if status, err := s.Wait(ctx); err != nil {
		s.t.Errorf("after SIGTERM the node at %s runs for %s more: %v; %s", s.address, time.Since(began), err, s.tail())
	} else if status != exitOK && status != -1 {
		s.t.Errorf("after SIGTERM: status %d; %s", status, s.tail())
	}
}
