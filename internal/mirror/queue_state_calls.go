package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// opsBytes is about how large the operations of one call are. JSON makes them a third larger.
	opsBytes = mirrorwire.MaxCallBytes / 4
	// callsInParallel is how many calls about queues go to a cluster at a time.
	callsInParallel = 4
)

var (
	errOnlyStarts      = errors.New("it does not support copying job states")
	errVersionConflict = errors.New("another mirror has stored a state first")
)

// opResult is the result of an operation, or why it has none.
type opResult struct {
	mirrorwire.QueueResult
	err error
}

// runOps runs operations on queues in as few calls as their sizes allow. The error is errOnlyStarts if the cluster is Apache
// Kafka, or has not finished its upgrade to 0.6.
func (c *cluster) runOps(ctx context.Context, ops []mirrorwire.QueueOp) []opResult {
	type call struct{ from, to int }
	var calls []call
	for from := 0; from < len(ops); {
		to := from
		for bytes := 0; to < min(len(ops), from+mirrorwire.MaxQueueOps) && bytes < opsBytes; to++ {
			bytes += bytesOf(&ops[to])
		}
		calls = append(calls, call{from, to})
		from = to
	}
	results := make([]opResult, len(ops))
	wait.Each(calls, callsInParallel, func(one call) error {
		c.callOps(ctx, ops[one.from:one.to], results[one.from:one.to])
		return nil
	})
	return results
}

func bytesOf(op *mirrorwire.QueueOp) int {
	switch {
	case op.WriteState != nil:
		return len(op.Group) + len(op.WriteState.Batches)
	case op.WriteIDs != nil:
		return len(op.Group) + len(op.WriteIDs.Claims)
	}
	return len(op.Group)
}

func (c *cluster) callOps(ctx context.Context, ops []mirrorwire.QueueOp, results []opResult) {
	a, err := c.CallMirrors(ctx, mirrorwire.Call{Queues: ops})
	switch {
	case errors.Is(err, mirrorwire.ErrNotServed):
		err = errOnlyStarts
	case errors.Is(err, kerr.UnsupportedVersion), errors.Is(err, kerr.InvalidRequest):
		err = fmt.Errorf("%w until it is upgraded and the upgrade is finalized", errOnlyStarts) // 0.5 refuses a field that it does not know
	case err == nil && len(a.Queues) != len(ops):
		err = errors.New("the response does not fit the request")
	}
	for i := range results {
		switch {
		case err != nil:
			results[i].err = fmt.Errorf("%s: %w", c.title, err)
		case a.Queues[i].Failure != nil:
			results[i].err = fmt.Errorf("%s: %w", c.title, a.Queues[i].Failure)
		default:
			results[i].QueueResult = a.Queues[i]
		}
	}
}

// remoteState is what a mirror knows about the state of a share partition in one cluster.
type remoteState struct {
	// key identifies the share partition. None of its operation fields is set.
	key mirrorwire.QueueOp
	// version is 0 if the cluster has no state for the partition.
	version int64
	// state is replaced instead of modified, so equal pointers mean equal states.
	state *share.Stored
	// replaces is true once a response has had mirrorwire.QueueResult.Replaces.
	replaces bool
	// err is the error of the last read or write.
	err error
}

func newRemoteState(topic mirrorwire.ID, group string, partition int32) *remoteState {
	return &remoteState{key: mirrorwire.QueueOp{Topic: topic, Group: group, Partition: partition}, state: &share.Stored{}}
}

// readStates reads the states that have changed. If copies is set, it reads the states that mirrors have stored. A
// large state is read in parts and may change meanwhile. That is harmless, because each job's state was valid at some
// time during the call.
func (c *cluster) readStates(ctx context.Context, states []*remoteState, copies bool) {
	type reading struct {
		of      *remoteState
		request mirrorwire.ReadState
		// version is the version returned with the first part.
		version int64
		state   *share.Stored
	}
	var due []*reading
	for _, s := range states {
		due = append(due, &reading{of: s, request: mirrorwire.ReadState{Copy: copies, Unless: s.version}})
	}
	for len(due) > 0 {
		ops := make([]mirrorwire.QueueOp, len(due))
		for i, r := range due {
			ops[i] = r.of.key
			ops[i].ReadState = &r.request
		}
		var unfinished []*reading
		for i, result := range c.runOps(ctx, ops) {
			r := due[i]
			r.of.err = result.err
			r.of.replaces = r.of.replaces || result.Replaces
			if result.err != nil || r.state == nil && result.Version == r.of.version {
				continue
			}
			if r.state == nil {
				r.state = &share.Stored{}
				r.version = result.Version
			}
			r.of.err = r.state.AddChunks(result.Chunks)
			switch {
			case r.of.err != nil:
			case result.Next > r.request.From:
				r.request = mirrorwire.ReadState{Copy: copies, From: result.Next}
				unfinished = append(unfinished, r)
			default:
				r.of.state = r.state
				r.of.version = r.version
			}
		}
		due = unfinished
	}
}

// stateWrite is a state on its way to the target.
type stateWrite struct {
	to    *remoteState
	state *share.Stored

	// next is the offset below which all differences have been sent.
	next int64
	// version is the target's version after the differences sent so far.
	version int64
	changes []byte
}

// prepare packs the next differences, and reports whether there is something to send.
func (w *stateWrite) prepare() bool {
	// packedBytes is the maximum size of a packed batch, excluding its strings.
	const packedBytes = 32
	var batches []share.Batch
	bytes := 0
	for _, b := range share.Differences(w.to.state, w.state, w.next) {
		batches = append(batches, b)
		w.next = b.Last + 1
		bytes += packedBytes + b.TextBytes()
		if len(batches) == mirrorwire.MaxWriteBatches || bytes >= opsBytes {
			break
		}
	}
	w.changes = share.Pack(nil, batches)
	return len(batches) > 0 || w.version == 0
}

// writeStates stores the differences between new states and those that the target has. After a failure the remoteState keeps
// its version, so the next read finds whatever was written.
func (c *cluster) writeStates(ctx context.Context, due []*stateWrite) {
	for _, w := range due {
		w.version = w.to.version
	}
	isOver := func(w *stateWrite) bool {
		if w.to.err != nil || w.prepare() {
			return w.to.err != nil
		}
		w.to.state = w.state
		w.to.version = w.version
		return true
	}
	for due = slices.DeleteFunc(due, isOver); len(due) > 0; due = slices.DeleteFunc(due, isOver) {
		ops := make([]mirrorwire.QueueOp, len(due))
		for i, w := range due {
			ops[i] = w.to.key
			ops[i].WriteState = &mirrorwire.WriteState{Version: w.version, Batches: w.changes}
		}
		for i, result := range c.runOps(ctx, ops) {
			due[i].version = result.Version
			due[i].to.err = result.err
			if result.err == nil && result.Version == 0 {
				due[i].to.err = errVersionConflict
			}
		}
	}
}
