//go:build ci

package simtest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// A replica was away while transactions were open, committed and aborted, and gets whole
// segments with them. Then it knows the same of them as the others.
func TestRefilledReplicaKnowsTransactions(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	for name, refill := range map[string]func(ctx context.Context, w *workload, n *Node, at place) error{
		"its disk is new": func(ctx context.Context, w *workload, n *Node, at place) error {
			id := w.cluster.Node(n.ID%3 + 1).Local().Image().Topic(at.topic.Name).ID
			_, err := n.disk.loseReplica(id, at.partition)
			return err
		},
		"the others have deleted what it needs next": func(ctx context.Context, w *workload, n *Node, at place) error {
			client := w.newClient()
			defer client.Close()
			for {
				end, err := w.listOffset(ctx, client, at, latest)
				if err == nil {
					err = w.deleteRecords(ctx, client, at, end)
				}
				if err == nil || !wait.For(ctx, 50*time.Millisecond) {
					return err
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var trace bytes.Buffer
				c := New(Config{Seed: 1, Nodes: 3, Trace: NewTrace(&trace)})
				topics := transactionTopics()
				w := newWorkload(c, 1, history.NewRecorder(io.Discard, history.RecorderOptions{}), topics)
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				if err := errors.Join(c.Start(), c.AwaitHealthy(ctx), w.create(ctx)); err != nil {
					t.Fatal(err)
				}
				working, stop := context.WithCancel(ctx)
				var clients sync.WaitGroup
				w.startTransactions(working, clients.Go)
				wait.For(ctx, 2*time.Second)
				n, at := c.Node(2), place{topics[0], 0}
				n.Kill(crashfs.DropAll, true)
				wait.For(ctx, 5*time.Second)
				if err := refill(ctx, w, n, at); err != nil {
					t.Error(err)
				}
				if err := errors.Join(n.Start(), c.AwaitHealthy(ctx)); err != nil {
					t.Error(err)
				}
				wait.For(ctx, time.Second)
				stop()
				clients.Wait()
				if err := errors.Join(w.readLists(ctx), w.checkCopies(ctx), c.Close()); err != nil {
					t.Error(err)
				}
				if !strings.Contains(trace.String(), "node 2: INFO segments are fetched") {
					t.Error("the replica was filled with entries")
				}
				if len(w.mu.complaints) > 0 {
					t.Error(w.mu.complaints)
				}
			})
		})
	}
}
