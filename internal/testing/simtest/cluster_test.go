//go:build ci

package simtest

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// Nodes form a cluster, topics are led, and all that is stopped comes back.
func TestClusterForms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trace := NewTrace(io.Discard)
		c := New(Config{Seed: 1, Nodes: 3, Trace: trace})
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := c.AwaitHealthy(ctx); err != nil {
			t.Error(err)
		}
		client := c.NewClient(1)
		if err := client.CreateTopic(ctx, "t", 3, 3, nil); err != nil {
			t.Error(err)
		}
		if err := c.AwaitHealthy(ctx); err != nil {
			t.Error(err)
		}
		trace.Add("healthy")
		client.Close()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
}

// A replica that cannot be opened, because the disk fails just then, is tried again.
func TestReplicaIsOpenedAnotherTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fails atomic.Bool
		c := New(Config{Seed: 1, Nodes: 3, FS: func(node int32, disk vfs.FS) vfs.FS {
			if node != 1 {
				return disk
			}
			return crashfs.NewErrors(disk, func(op crashfs.Op) error {
				if fails.Load() && op.Kind == crashfs.OpWrite && strings.HasSuffix(op.Path, "/votes") {
					return syscall.EIO
				}
				return nil
			})
		}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := errors.Join(c.Start(), c.AwaitHealthy(ctx)); err != nil {
			t.Fatal(err)
		}
		client := c.NewClient(1)
		defer client.Close()
		if err := errors.Join(client.CreateTopic(ctx, "t", 1, 3, nil), c.AwaitHealthy(ctx)); err != nil {
			t.Fatal(err)
		}
		n := c.Node(1)
		id := n.Local().Image().Topic("t").ID
		n.Kill(crashfs.DropAll, true)
		if removed, err := n.disk.loseReplica(id, 0); err != nil || len(removed) != 1 {
			t.Fatalf("removed %v: %v", removed, err)
		}
		fails.Store(true)
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		wait.For(ctx, 5*time.Second)
		fails.Store(false)
		if err := errors.Join(c.AwaitHealthy(ctx), c.Close()); err != nil {
			t.Error(err)
		}
	})
}
