package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// These errors of [Jobs.Wait] mean that the job has ended.
var (
	// ErrJobDead means that the job has become a dead letter. The error's text includes the job's last error.
	ErrJobDead = errors.New("the job has failed permanently")
	// ErrNoResult means that the job was cancelled, purged, replaced or dropped, that it
	// succeeded without recording a result, or that its result has expired. In a queue that keeps no results, successful jobs end this way too.
	ErrNoResult = errors.New("the job has ended without a result")
)

const (
	// waitPerCall is how long one request waits at the broker.
	waitPerCall = 5 * time.Second
	// maxWaitConnections is how many waits of a client can be at the brokers at a time. Further waits share a watch.
	maxWaitConnections = 32
)

var waitBackoff = wait.Backoff{First: 10 * time.Millisecond, Max: time.Second}

// Wait waits until a job has ended, and returns its result, [ErrJobDead] or [ErrNoResult]. job is a [Published.Ref]
// or a job's name. The error is [ErrNoJob] if there is no such job.
//
// Wait continues through retries of the job and outages of the brokers until ctx ends, so give ctx a deadline.
func (j Jobs) Wait(ctx context.Context, job string) (*Result, error) {
	call := queuewire.JobCall{Action: queuewire.WaitForJob}
	if err := j.selectJob(&call, job); err != nil {
		return nil, err
	}
	ended, err := j.awaitEnding(ctx, call)
	switch {
	case errors.Is(err, kerr.ResourceNotFound):
		err = taggedError{err, ErrNoJob}
	case err != nil:
	case ended.Result != nil:
		return resultOf(ended.Result), nil
	case ended.Ending == queuewire.EndedDead:
		err = fmt.Errorf("%w: %s", ErrJobDead, ended.Failure)
	default:
		err = fmt.Errorf("%w: %s", ErrNoResult, strings.Join(ended.Notes, " "))
	}
	return nil, fmt.Errorf("wait for job %s: %w", call.Name, err)
}

func (j Jobs) awaitEnding(ctx context.Context, call queuewire.JobCall) (*queuewire.Job, error) {
	for calls := 0; ; calls++ {
		began := time.Now()
		a, err := j.client.waitOnce(ctx, call, calls == 0)
		switch {
		case err == nil && a.Job.Ending != "":
			return &a.Job, nil
		case err != nil && !queuewire.IsOutage(err):
			return nil, err
		}
		wait.For(ctx, waitBackoff.Pause(calls)-time.Since(began))
		if ctx.Err() != nil {
			if err != nil && !errors.Is(err, ctx.Err()) {
				return nil, fmt.Errorf("%w: %w", ctx.Err(), err)
			}
			return nil, cmp.Or(err, ctx.Err())
		}
	}
}

// waitOnce makes one request. Responses on a connection are ordered, so a request may only wait on a connection of its own.
func (c *Client) waitOnce(ctx context.Context, call queuewire.JobCall, first bool) (*queuewire.Answer, error) {
	to := c.producer
	if own := c.waiters.take(c); own != nil {
		defer c.waiters.giveBack(own)
		to = own
		call.WaitMillis = waitPerCall.Milliseconds()
	} else if !first {
		c.watches.untilWorthALookup(ctx, c, call.Name, call.Group)
	}
	return c.callOver(ctx, to, queuewire.Call{Job: &call}, queuewire.NoJobCalls)
}

// waitConnections is a pool of franz-go clients, each of which serves one wait at a time.
type waitConnections struct {
	mu        sync.Mutex
	all, idle []*kgo.Client
}

// take returns nil if no connection is available.
func (w *waitConnections) take(c *Client) *kgo.Client {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := len(w.idle) - 1; last >= 0 {
		idle := w.idle[last]
		w.idle = w.idle[:last]
		return idle
	}
	if len(w.all) == maxWaitConnections || c.closed.Load() {
		return nil
	}
	opened, err := c.connect(kgo.WithHooks(&c.dials))
	if err != nil { // New has accepted the same options
		return nil
	}
	w.all = append(w.all, opened)
	return opened
}

func (w *waitConnections) giveBack(idle *kgo.Client) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.idle = append(w.idle, idle)
}

func (w *waitConnections) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, opened := range w.all {
		opened.Close()
	}
}
