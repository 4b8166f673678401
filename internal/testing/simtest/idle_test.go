//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// withQueues runs a test on a cluster, with a function that creates the next queue.
func withQueues(t *testing.T, cfg Config, test func(c *Cluster, cl *kgo.Client, create func())) {
	synctest.Test(t, func(t *testing.T) {
		cfg.Static = map[string]string{"log.roll.ms": "604800000", "log.cleaner.backoff.ms": "15000"} // the defaults
		c := New(cfg)
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := errors.Join(c.Start(), c.AwaitHealthy(ctx)); err != nil {
			t.Fatal(err)
		}
		cl, err := kgo.NewClient(kgo.SeedBrokers(c.Addresses()...), kgo.Dialer(c.ClientHost(1).Dialer()))
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		made := 0
		test(c, cl, func() {
			made++
			if _, err := queuemake.Make(ctx, cl, queuewire.Spec{Queue: queuewire.Queue{Topic: fmt.Sprint("q", made), Group: fmt.Sprint("q", made)}}); err != nil {
				t.Fatal(err)
			}
		})
	})
}

// Nothing touches the files of idle queues, and none is open. They work when they are used again.
func TestIdleQueuesCostNothing(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		var mu sync.Mutex
		last, calls := map[string]crashfs.OpKind{}, []string{} // of the files of partitions
		watch := func(node int32, disk vfs.FS) vfs.FS {
			return crashfs.NewErrors(disk, func(op crashfs.Op) error {
				mu.Lock()
				defer mu.Unlock()
				if name := fmt.Sprint(node, op.Path); strings.HasPrefix(op.Path, "/data/topics/") && op.Kind <= crashfs.OpClose {
					calls = append(calls, op.Kind.String()+" "+name)
					if op.Kind != crashfs.OpOpen { // which may find no file
						last[name] = op.Kind
					}
				}
				return nil
			})
		}
		withQueues(t, Config{Seed: 1, Nodes: nodes, FS: watch}, func(_ *Cluster, cl *kgo.Client, create func()) {
			publish := func() {
				if err := cl.ProduceSync(context.Background(), &kgo.Record{Topic: "q1", Value: []byte("job")}).FirstErr(); err != nil {
					t.Error(err)
				}
			}
			create()
			create()
			publish()
			time.Sleep(2 * time.Minute)
			mu.Lock()
			calls = nil
			mu.Unlock()
			time.Sleep(4 * time.Minute)
			mu.Lock()
			if len(calls) > 0 {
				t.Errorf("%d nodes: %d calls while idle, such as %q", nodes, len(calls), calls[:min(len(calls), 12)])
			}
			for name, kind := range last {
				if kind != crashfs.OpClose {
					t.Errorf("%d nodes: %s is open", nodes, name)
				}
			}
			mu.Unlock()
			publish()
		})
	}
}

// What a creation allocates shows whether the client or the node looks at all other queues.
func TestCreatingAQueueIgnoresTheOthers(t *testing.T) {
	withQueues(t, Config{Seed: 1, Nodes: 1}, func(_ *Cluster, _ *kgo.Client, create func()) {
		var bytes []uint64
		for range 120 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			create()
			synctest.Wait()
			runtime.ReadMemStats(&after)
			bytes = append(bytes, after.TotalAlloc-before.TotalAlloc)
		}
		// The simulated disk copies the directory of all topics, and the metadata's trees get deeper.
		const forEachOther = 500
		early, late := slices.Min(bytes[5:20]), slices.Min(bytes[105:])
		if t.Logf("%d bytes at first, %d at last", early, late); late > early+100*forEachOther {
			t.Error("a creation allocates more if there are more queues")
		}
	})
}
