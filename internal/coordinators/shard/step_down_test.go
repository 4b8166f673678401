package shard

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/partition"
)

// steppingDown is an empty replica that still serves, and refuses all batches.
type steppingDown struct {
	Replica
	refused atomic.Int32
}

func (*steppingDown) Serving() bool                 { return true }
func (*steppingDown) LeaderEpoch() int32            { return 1 }
func (*steppingDown) HighWatermark() int64          { return 0 }
func (*steppingDown) LogStartOffset() int64         { return 0 }
func (*steppingDown) Jumps() int64                  { return 0 }
func (*steppingDown) Refusal() error                { return nil }
func (*steppingDown) Watch(partition.Waiter, int64) {}
func (*steppingDown) Unwatch(partition.Waiter)      {}

func (r *steppingDown) ProduceIn(_ int32, _ []byte, _ int16, tag int, sink partition.ProduceSink) {
	r.refused.Add(1)
	sink.Produced(tag, partition.ProduceResult{Err: kerr.NotLeaderForPartition})
}

// eager is a machine that writes when it begins.
type eager struct{ Machine }

func (eager) Deadline() (time.Time, bool) { return time.Time{}, false }

func (eager) Activate(_ time.Time, out *machine.Effects) {
	out.Records = append(out.Records, machine.Record{Key: []byte("k")})
}

func TestPauseWhileTheLeaderStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica, count := &steppingDown{}, prometheus.NewCounter(prometheus.CounterOpts{Name: "count"})
		s := New(Config[eager]{
			Replica: replica, New: func() eager { return eager{} }, MaxBatchBytes: 1 << 20,
			Batches: count, Records: count, Logger: slog.New(slog.DiscardHandler),
		})
		var wg sync.WaitGroup
		wg.Go(func() { s.Run(t.Context()) })
		t.Cleanup(wg.Wait)
		time.Sleep(3*steppingDownPause + steppingDownPause/2)
		if n := replica.refused.Load(); n != 4 {
			t.Errorf("%d attempts in three and a half pauses, want 4", n)
		}
	})
}
