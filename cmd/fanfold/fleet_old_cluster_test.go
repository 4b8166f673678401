//go:build processes && unix

package main

import (
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// An operator tries a rolling upgrade from a release before 0.5, and takes it back. Then all nodes restart together,
// and one of them is gone for good.
func TestOldClusterWaitsForAllNodes(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	takeTurn(t)
	f := newFleet(t, 3)
	first, web := f.node(1), unusedAddress(t)
	first.args = append(first.args, "--http-listen", web)
	f.startRelease(proctest.GatewaysRelease)
	released := first.via
	f.createTopic("orders", 3)
	publish := func(record string) {
		t.Helper()
		f.node(2).succeedInOwnVersion(record+"\n", "produce", "orders", "--brokers", strings.Join(f.addresses, ","))
	}
	awaitNotReady := func(texts ...string) {
		t.Helper()
		var health result
		await(t, "node 1 reports what it waits for", func() bool {
			health = fanfold(t, "", "health", "--http-listen", web)
			return health.status == exitFailed && strings.Contains(health.stderr, texts[0])
		})
		want(t, health.stderr, texts...)
	}
	publish("before")

	first.stop()
	first.via = nil
	first.launch()
	awaitNotReady("upgrade of nodes 2, 3", "Stop all older nodes", "fanfold/force-stop=true", "--gone-nodes")
	wantTurnedAway(t, first.address)
	publish("beside a waiting node")

	first.stop()
	first.via = released
	first.launch()
	f.awaitInSync()
	publish("after going back")

	f.kill()
	for _, s := range f.nodes {
		s.via = nil
	}
	first.launch()
	f.node(2).launch()
	awaitNotReady("upgrade of node 3.")
	first.stop()
	first.args = append(first.args, "--gone-nodes", "3")
	first.launch()
	first.awaitReady()
	f.node(2).awaitReady()
	publish("without node 3")

	third := f.node(3)
	third.via = released
	third.launch()
	await(t, "the old release of node 3 is refused", func() bool { return !third.Running() || len(third.complaints()) > 0 })
	if strings.Contains(third.Stdout(), "is ready") {
		t.Errorf("the old release serves in the upgraded cluster: %s", third.Stdout())
	}
	third.Kill()
	third.via = nil
	third.launch()
	f.awaitInSync()
	want(t, succeed(t, "", "consume", "orders", "--from", "beginning", "--exit", "--brokers", third.address),
		"before\n", "beside a waiting node\n", "after going back\n", "without node 3\n")
}

// wantTurnedAway checks that a node closes a client's connection instead of letting it hang.
func wantTurnedAway(t *testing.T, address string) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(readyWithin)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a client's connection to the waiting node: %v", err)
	}
}
