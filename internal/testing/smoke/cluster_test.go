package smoke_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/servertest"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience limits each wait. It is long because the compiler shares the machine with these tests.
const patience = 2 * time.Minute

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually repeats try until it succeeds.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	end := time.Now().Add(patience)
	for err := try(); err != nil; err = try() {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %v", patience, err)
		}
		wait.For(t.Context(), 20*time.Millisecond)
	}
}

// testNode is a running node with a client of the Go library that uses it as its seed broker.
type testNode struct {
	*server.Server
	library *client.Client
	aborted bool
}

// startCluster starts three nodes with all gateways, on real files.
func startCluster(t *testing.T) []*testNode {
	t.Helper()
	var listeners []net.Listener
	var seeds []string
	for range 3 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		listeners = append(listeners, l)
		seeds = append(seeds, l.Addr().String())
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	// Open waits for the other seeds, so the nodes have to start at the same time.
	nodes := make([]*testNode, len(seeds))
	errs := make([]error, len(seeds))
	var opening sync.WaitGroup
	for i, l := range listeners {
		cfg := servertest.Config(t, map[string]string{
			"cluster.seeds": strings.Join(seeds, ","),
			"sqs.listener":  "127.0.0.1:0",
			"amqp.listener": "127.0.0.1:0",
		})
		cfg.Node.NodeID = int32(i + 1)
		cfg.Node.Peers = node.PeerOptions{Listener: l, Advertise: seeds[i], Seeds: seeds}
		nodes[i] = &testNode{}
		opening.Go(func() { nodes[i].Server, errs[i] = server.Open(ctx, cfg) })
	}
	opening.Wait()
	t.Cleanup(func() {
		for _, n := range nodes {
			n.abort()
		}
	})
	must(t, errors.Join(errs...))

	for _, n := range nodes {
		must(t, n.WaitReady(ctx))
		library, err := client.New(client.Config{Brokers: []string{n.Broker.Addr("PLAINTEXT").String()}})
		must(t, err)
		t.Cleanup(func() { must(t, library.Close()) })
		n.library = library
	}
	return nodes
}

// abort ends the node without handing over its partitions, as a crash does.
func (n *testNode) abort() {
	if n.Server != nil && !n.aborted {
		n.aborted = true
		n.Abort()
	}
}

// awaitEmpty waits until all jobs of a queue are finished.
func (n *testNode) awaitEmpty(t *testing.T, queue string) {
	t.Helper()
	eventually(t, func() error {
		depth, err := n.library.Depth(t.Context(), queue, queue)
		if err == nil && depth != (client.Depth{}) {
			return fmt.Errorf("%s is not empty: %+v", queue, depth)
		}
		return err
	})
}
