//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A coordinator dies after a transaction was committed, and before all partitions know it. The
// next one tells them.
func TestCoordinatorKilledBeforeMarkers(t *testing.T) {
	t.Parallel()
	nodes := clusterOf(t, 3)
	addresses := nodes[0].address + "," + nodes[1].address + "," + nodes[2].address
	succeed(t, "", "topic", "create", "orders", "--partitions", "3")
	cl := transactional(t, addresses, "payments")
	begin(t, cl, "orders", "first", 3)
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}

	coordinator := int(coordinatorOf(t, cl, "payments"))
	halted := coordinator%3 + 1
	begin(t, cl, "orders", "second", 3)
	nodes[halted-1].signal(syscall.SIGSTOP) // it takes no marker for what it leads
	err := cl.EndTransaction(t.Context(), kgo.TryCommit)
	nodes[coordinator-1].Kill()
	nodes[halted-1].signal(syscall.SIGCONT)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	for {
		r := fanfold(t, "", "consume", "orders", "-e", "--isolation", "read_committed") // it may fail while leadership moves
		if values := slices.Sorted(slices.Values(strings.Fields(r.stdout))); r.status == 0 && fmt.Sprint(values) == "[first first first second second second]" {
			break
		}
		if !pause(ctx, 100*time.Millisecond) {
			t.Fatalf("committed: %+v\n%s", r, fanfold(t, "", "transaction", "describe", "payments").stdout)
		}
	}

	// The producer goes on with the next coordinator.
	begin(t, cl, "orders", "third", 3)
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
}

// coordinatorOf returns the node that coordinates a transactional id.
func coordinatorOf(t *testing.T, cl *kgo.Client, id string) int32 {
	t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorType, req.CoordinatorKey, req.CoordinatorKeys = 1, id, []string{id}
	resp, err := req.RequestWith(t.Context(), cl)
	if err != nil || len(resp.Coordinators) != 1 || resp.Coordinators[0].ErrorCode != 0 {
		t.Fatalf("find the coordinator: %+v, %v", resp, err)
	}
	return resp.Coordinators[0].NodeID
}
