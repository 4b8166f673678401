//go:build processes && unix

package main

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// An operator tries a rolling upgrade from a release before 0.5, and takes it back. Then all nodes restart together,
// except one that is declared gone although it is only frozen.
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
	hook := fanfold(t, "", "chart", "pre-upgrade", "--nodes", "4", "--brokers", first.address)
	if hook.status != exitFailed || !strings.Contains(hook.stderr, "a rolling upgrade from a release before 0.5 is not possible") {
		t.Errorf("the chart's hook lets a rolling upgrade begin: %+v", hook)
	}

	first.stop()
	first.via = nil
	first.launch()
	awaitNotReady("upgrade of nodes 2, 3", "start them with the new release", "fanfold/force-stop=true", "--gone-nodes")
	wantRefused(t, first.address)
	publish("beside a waiting node")

	first.stop()
	first.via = released
	first.launch()
	f.awaitInSync()
	publish("after going back")

	third := f.node(3)
	third.signal(syscall.SIGSTOP)
	for _, s := range f.nodes[:2] {
		s.Kill()
		s.via = nil
		s.launch()
	}
	awaitNotReady("upgrade of node 3.")
	first.stop()
	first.args = append(first.args, "--gone-nodes", "3")
	first.launch()
	first.awaitReady()
	f.node(2).awaitReady()
	publish("without node 3")

	third.signal(syscall.SIGCONT)
	await(t, "the old process of node 3 ends", func() bool { return !third.Running() })
	third.launch()
	await(t, "the old release of node 3 is refused", func() bool { return !third.Running() })
	if strings.Contains(third.Stdout(), "is ready") {
		t.Errorf("the old release serves in the upgraded cluster: %s", third.Stdout())
	}
	third.via = nil
	third.launch()
	f.awaitInSync()
	want(t, succeed(t, "", "consume", "orders", "--from", "beginning", "--exit", "--brokers", third.address),
		"before\n", "beside a waiting node\n", "after going back\n", "without node 3\n")
}

// wantRefused checks that a node refuses a client's connection, as a node does that is down.
func wantRefused(t *testing.T, address string) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
	if err == nil {
		err = conn.Close()
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a client's connection to the waiting node is not refused: %v", err)
	}
}
