//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/wait"
)

// Rates and times of the load that a failover is measured with.
const (
	failoverPartitions = 12  // of the topic; the victim leads a third of them
	failoverRate       = 100 // records a second to each of those
	failoverSettle     = time.Second
)

// writer is a client with settings, and the metric that gets its longest time
// without an acknowledgement.
type writer struct {
	metric string
	opts   []kgo.Opt
}

// javaBackoff is how Java's client waits before it tries again, by default:
// retry.backoff.ms and retry.backoff.max.ms.
func javaBackoff(tries int) time.Duration {
	pause := wait.Backoff{First: 100 * time.Millisecond, Max: time.Second}.Pause(tries - 1)
	return time.Duration(float64(pause) * (0.8 + 0.4*rand.Float64()))
}

// patient is what the clients have that measure a cluster, rather than a
// client: the back-off of Java's, and metadata as fresh as Java's (franz-go asks
// for it every 5 s at most).
var patient = []kgo.Opt{kgo.RetryBackoffFn(javaBackoff), kgo.MetadataMinAge(100 * time.Millisecond)}

// Clients of failovers.
var (
	patientWriter = writer{gap, patient}
	defaultWriter = writer{gapDefaults, nil}
	// hastyWriter gives requests up after 500 ms, and others, which have no time
	// for the broker to wait in them, after half of that.
	hastyWriter = writer{gap, append([]kgo.Opt{
		kgo.ProduceRequestTimeout(250 * time.Millisecond), kgo.RequestTimeoutOverhead(250 * time.Millisecond),
	}, patient...)}
	// oldWriter is from before brokers told of new leaders in their answers
	// (KIP-951, with version 10 of Produce).
	oldWriter = writer{gapOld, append([]kgo.Opt{kgo.MaxVersions(kversion.V3_6_0())}, patient...)}
)

// fault is what befalls a leader.
type fault struct {
	happen func(ctx context.Context, s *server, victim *node) error
	// after brings the node back, if it is not.
	after func(ctx context.Context, s *server, victim *node) error
}

var (
	killed = fault{
		happen: func(_ context.Context, _ *server, victim *node) error { return victim.kill() },
		after:  func(ctx context.Context, s *server, victim *node) error { return s.restart(ctx, victim) },
	}
	stopped = fault{
		happen: func(_ context.Context, _ *server, victim *node) error { return victim.signal(syscall.SIGSTOP) },
		after:  func(_ context.Context, _ *server, victim *node) error { return victim.signal(syscall.SIGCONT) },
	}
	// restarted lasts until the node leads and follows again as before.
	restarted = fault{
		happen: func(ctx context.Context, s *server, victim *node) error {
			if err := victim.stop(); err != nil {
				return err
			}
			if err := s.restart(ctx, victim); err != nil {
				return err
			}
			return s.whole(ctx)
		},
		after: func(context.Context, *server, *node) error { return nil },
	}
)

// failover measures how long clients get no acknowledgement from partitions
// whose leader something happens to.
func failover(f fault, writers ...writer) func(t *turn) (measured, error) {
	return func(t *turn) (measured, error) {
		victim, led, err := t.victim()
		if err != nil {
			return measured{}, err
		}
		load := bench.OutageLoad{
			Brokers: t.server.seeds(), Topic: t.topic, Partitions: led, RecordBytes: 1024, Rate: failoverRate,
			Warmup: t.settings.warmup, Settle: min(failoverSettle, t.settings.duration),
			Disturb: func(ctx context.Context) error { return f.happen(ctx, t.server, victim) },
		}
		for _, w := range writers {
			load.Clients = append(load.Clients, w.opts)
		}
		r, err := bench.MeasureOutage(t.ctx, load)
		if err := errors.Join(err, f.after(t.ctx, t.server, victim)); err != nil {
			return measured{}, fmt.Errorf("node %d: %w; its output ends:\n%s", victim.number, err, victim.tail())
		}
		m := measured{Values: sample{}, Verified: &r.Acked}
		for i, w := range writers {
			m.Values[w.metric] = milliseconds(r.Longest[i])
		}
		if err := t.server.whole(t.ctx); err != nil {
			return m, err
		}
		return m, t.verify(t.topic, r.Acked)
	}
}

// victim is a node that leads partitions of the turn's topic, and those. Nodes
// take turns.
func (t *turn) victim() (*node, []int32, error) {
	p, err := t.server.openPanel()
	if err != nil {
		return nil, nil, err
	}
	defer p.close()
	meta, err := p.metadata(t.ctx, 0, t.topic)
	if err != nil {
		return nil, nil, err
	}
	led := map[int32][]int32{}
	for _, topic := range meta.Topics {
		for _, part := range topic.Partitions {
			led[part.Leader] = append(led[part.Leader], part.Partition)
		}
	}
	for i := range t.server.nodes {
		n := t.server.nodes[(t.round+i)%len(t.server.nodes)]
		if parts := led[int32(n.number)]; len(parts) > 0 {
			return n, parts, nil
		}
	}
	return nil, nil, fmt.Errorf("no node leads a partition of %s", t.topic)
}

// whole waits until every node knows all nodes, and a leader and all replicas
// in sync of every partition.
func (s *server) whole(ctx context.Context) error {
	p, err := s.openPanel()
	if err != nil {
		return err
	}
	defer p.close()
	return p.whole(ctx)
}
