//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/bench"
)

// sqsWorkloads measure the SQS gateway.
var sqsWorkloads = []workload{
	{
		name: "sqs-single", title: "SQS: 64 connections send, and then receive and delete, messages of 1 KiB one by one",
		systems: sqsSystems, warm: 100 * time.Second, sqs: true, bare: true, plots: sqsPlots, run: sendAndReceive(1),
	},
	{
		name: "sqs-single-cluster", title: "As sqs-single, at one of three nodes", nodes: 3,
		systems: []string{fanfold}, sqs: true, bare: true, plots: sqsPlots, run: sendAndReceive(1),
	},
	{
		name: "sqs-batch", title: "SQS: 64 connections send, and then receive and delete, messages of 1 KiB in batches of ten",
		systems: sqsSystems, warm: 100 * time.Second, sqs: true, bare: true, plots: sqsPlots, run: sendAndReceive(10),
	},
}

var (
	sqsSystems = []string{fanfold, elasticmq}
	sqsPlots   = []string{sqsSent, sqsReceived, peakMiB}
)

const sqsConnections = 64

func (t *turn) dialSQS() (*sqsConn, error) {
	return dialSQS(t.ctx, local(t.server.nodes[0].sqsPort))
}

// sendAndReceive sends for the time of a run, and then works all of it off.
func sendAndReceive(batch int) func(t *turn) (measured, error) {
	return func(t *turn) (m measured, err error) {
		conns := make([]*sqsConn, sqsConnections)
		for i := range conns {
			if conns[i], err = t.dialSQS(); err != nil {
				return m, err
			}
			defer conns[i].Close()
		}
		url, err := conns[0].createQueue(fmt.Sprint(t.topic, "-", time.Now().UnixNano())) // a deleted name is refused for a minute
		if err != nil {
			return m, err
		}
		s, w := watch(t.server.pids()...)
		w.Begin()
		var number, left atomic.Int64
		end := time.Now().Add(t.settings.duration)
		sent, sendRate, err := onEach(t.ctx, conns, func(c *sqsConn, sum *bench.Sum) (bool, error) {
			return time.Now().Before(end), c.send(url, number.Add(int64(batch)), batch, sum)
		})
		if err != nil {
			return m, fmt.Errorf("send: %w", err)
		}
		left.Store(sent.Records)
		end = time.Now().Add(time.Minute + 20*t.settings.duration)
		received, receiveRate, err := onEach(t.ctx, conns, func(c *sqsConn, sum *bench.Sum) (bool, error) {
			n, err := c.receiveAndDelete(url, batch, sum)
			return left.Add(-int64(n)) > 0 && time.Now().Before(end), err
		})
		w.End()
		if err == nil && received != sent {
			err = fmt.Errorf("received were %v, but sent were %v", received, sent)
		}
		m = measured{Values: sample{sqsSent: sendRate, sqsReceived: receiveRate}, Verified: &received}
		s.into(m.Values, 0)
		return m, errors.Join(err, s.err, conns[0].deleteQueue(url))
	}
}

// onEach repeats a step on each connection while it returns true. It returns the messages that the
// steps have counted, and how many that is a second.
func onEach(ctx context.Context, conns []*sqsConn, step func(*sqsConn, *bench.Sum) (bool, error)) (all bench.Sum, rate float64, _ error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	sums, began := make([]bench.Sum, len(conns)), time.Now()
	var running sync.WaitGroup
	for i, c := range conns {
		running.Go(func() {
			for more := true; more && ctx.Err() == nil; {
				var err error
				if more, err = step(c, &sums[i]); err != nil {
					fail(err)
				}
			}
		})
	}
	running.Wait()
	for _, sum := range sums {
		all.Join(sum)
	}
	return all, float64(all.Records) / time.Since(began).Seconds(), context.Cause(ctx)
}
