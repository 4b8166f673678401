//go:build ci || processes

package services_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/vfs"
)

// If a take read the log on its caller's goroutine, one partition with a hanging disk would capture all workers.
func TestTakeCanLeaveAHangingDisk(t *testing.T) {
	t.Parallel()
	var hangingDir atomic.Pointer[string]
	var gate *crashfs.Gate // set before hangingDir
	cfg := simtest.Config{Seed: 1, Nodes: 1}
	cfg.FS = func(_ int32, disk vfs.FS) vfs.FS {
		return crashfs.NewErrors(disk, func(op crashfs.Op) error {
			if dir := hangingDir.Load(); dir != nil && strings.Contains(op.Path, *dir) {
				return gate.Inject(op)
			}
			return nil
		})
	}
	simrig.Run(t, cfg, func(r *simrig.Rig) {
		g := &queueRig{r, 1, q}
		_, err := g.service().Create(g.T.Context(), anybody, queuewire.Spec{Queue: q, Partitions: 1})
		g.Must(err)
		g.publish("a b")
		g.takeEach("a")

		gate = crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpRead })
		topic := g.Node(1).Local().Image().Topic(q.Topic)
		hangingDir.Store(new(fmt.Sprintf("/topics/%x/", topic.ID[:])))
		ctx, cancel := context.WithCancel(g.T.Context())
		taken := make(chan error, 1)
		go func() {
			_, err := g.service().Take(ctx, anybody, q, queueapi.Take{Max: 1})
			taken <- err
		}()
		g.Must(gate.WaitHeld(g.T.Context(), 1))
		cancel()
		select {
		case err = <-taken:
		case <-time.After(time.Millisecond):
			err = errors.New("it still waits for the disk")
		}
		gate.Open()
		if err == nil || err.Error() != context.Canceled.Error() { // the service keeps only the text
			g.T.Fatalf("the take was not cancelled: %v", err)
		}
		g.take(queueapi.Take{Max: 1, Wait: time.Second}, "b")
	})
}
