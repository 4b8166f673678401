//go:build processes

package main

import (
	"context"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// TestClusterGrowsAndShrinks adds a fourth node to three, and takes the second
// out.
func TestClusterGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	nodes := clusterOf(t, 3)
	succeed(t, "", "topic", "create", "orders", "-p", "6")
	succeed(t, strings.Repeat("an order\n", 6000), "produce", "orders")
	peer, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	var seeds []string
	for _, s := range nodes {
		for i, arg := range s.args {
			if arg == "--peer-listen" {
				seeds = append(seeds, s.args[i+1])
			}
		}
	}
	newServer(t, nodeArgs(4, peer, seeds)...).start()
	awaitStatus(t, exitOK, "nodes       4 up\n")
	result := decode[admin.PlanResult](t, succeed(t, "", "cluster", "add", "4", "--execute", "--wait", "-o", "json"))
	if !result.Done || len(result.Moves) == 0 || result.Nodes[3].ReplicasAfter < 4 {
		t.Errorf("%+v", result)
	}
	awaitStatus(t, exitOK, "all in sync")
	want(t, succeed(t, "", "cluster", "decommission", "2", "--execute", "--wait"), "Node 2 has left the cluster; if its process runs, it ends by itself.\n")
	end := func() (status int, err error) {
		ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
		defer cancel()
		return nodes[1].Wait(ctx)
	}
	if _, err := end(); err != nil {
		t.Fatalf("a node that was removed goes on: %v", err)
	}
	awaitStatus(t, exitOK, "nodes       3 up\n", "18 replicas, all in sync")
	nodes[1].launch()
	if status, err := end(); status != exitFailed || err != nil {
		t.Errorf("a node that was removed came back: status %d, %v", status, err)
	}
	if len(nodes[1].logged("was removed from the cluster")) == 0 {
		t.Errorf("a node that was removed is not told so: %s", nodes[1].logged("fanfold:"))
	}
	nodes[1].via = []string{"env", "NOTIFY_SOCKET=@fanfold-nobody"}
	nodes[1].launch()
	if status, err := end(); status != exitUsage || err != nil {
		t.Errorf("systemd would restart a node that was removed: status %d, %v", status, err)
	}
}
