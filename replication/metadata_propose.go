package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/peer"
)

// ErrMetadataUnavailable says that the metadata group has no leader, or that its disk
// failed.
var ErrMetadataUnavailable = errors.New("cluster metadata cannot be changed now")

// ErrOutcomeUnknown says that a command was given to a leader, and nobody knows what became
// of it. It may be applied, now or later, or never. This error always comes together with
// ErrMetadataUnavailable.
var ErrOutcomeUnknown = errors.New("it is not known whether the change was made")

const (
	// proposeTimeout is the time limit of a proposal whose context has no deadline.
	proposeTimeout = 10 * time.Second

	// leaderPause is how long to wait after no leader was found, unless one becomes known
	// earlier.
	leaderPause = 100 * time.Millisecond

	// mostForwarded limits how many requests of other nodes a leader handles at a time.
	mostForwarded = 1024
)

// Propose commits a command on any node. It returns the result when the machine of this
// node has applied the command. If no leader is known, it tries again until ctx ends, or
// for ten seconds if ctx has no deadline. Then it returns ErrMetadataUnavailable with the
// reason.
//
// If a leader got the command and its answer was lost, the next leader gets the command
// too. So a command must be refused, or change nothing, when it is applied a second time.
// The result is that of the last time.
func (g *MetadataGroup) Propose(ctx context.Context, command []byte) (result any, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	err = g.untilDone(ctx, func() (err error) {
		result, err = g.proposeNow(ctx, command)
		return err
	})
	return result, err
}

// proposeNow gives a command to the leader that is known now.
func (g *MetadataGroup) proposeNow(ctx context.Context, command []byte) (any, error) {
	index, err := g.atLeader(ctx, metadataRequest{op: opPropose, command: command})
	if err != nil {
		return nil, err
	}
	return g.resultOf(ctx, index)
}

// AwaitLeader waits until a leader is known and a majority follows it, and until this node
// has applied everything that was committed at that moment.
func (g *MetadataGroup) AwaitLeader(ctx context.Context) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	return g.untilDone(ctx, func() error {
		index, err := g.atLeader(ctx, metadataRequest{op: opBarrier})
		if err != nil {
			return err
		}
		return g.awaitApplied(ctx, index)
	})
}

// Forget takes a node's vote away, and returns when that is committed. Call it for a node
// that has lost its metadata, before the node gets it again: it must not vote as if it
// remembered. If the node has no vote, nothing changes.
func (g *MetadataGroup) Forget(ctx context.Context, node int32) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	return g.untilDone(ctx, func() error {
		_, err := g.atLeader(ctx, metadataRequest{op: opForget, node: node})
		return err
	})
}

func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, proposeTimeout)
}

// notDoneError says that nobody has accepted the request, so it can be tried again.
type notDoneError struct{ error }

func (e notDoneError) Unwrap() error { return e.error }

// untilDone calls do until the request was done, or until ctx ends. It also tries again if
// nobody knows whether the request was done.
func (g *MetadataGroup) untilDone(ctx context.Context, do func() error) error {
	for {
		changed := g.waitChanged()
		err := do()
		var notDone notDoneError
		switch certain := errors.As(err, &notDone); {
		case err == nil:
			return nil
		case g.isClosed(), g.cfg.Router == nil:
			return unavailable(err)
		case !certain && !errors.Is(err, ErrOutcomeUnknown):
			return unavailable(err)
		case ctx.Err() != nil && !certain:
			return unavailable(err)
		}
		timer := time.NewTimer(leaderPause)
		select {
		case <-changed:
		case <-timer.C:
		case <-g.closing:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return &leaderlessError{missing: g.missing(), ended: ctx.Err()}
		}
	}
}

// leaderlessError is ErrMetadataUnavailable after somebody has waited for a leader. Its
// text leaves out that the time is over, because the reader knows that.
type leaderlessError struct {
	missing string
	ended   error // the context's
}

func (e *leaderlessError) Error() string { return ErrMetadataUnavailable.Error() + ": " + e.missing }

func (e *leaderlessError) Unwrap() []error { return []error{ErrMetadataUnavailable, e.ended} }

func unavailable(err error) error {
	if errors.Is(err, ErrMetadataUnavailable) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrMetadataUnavailable, err)
}

func (g *MetadataGroup) isClosed() bool {
	select {
	case <-g.closing:
		return true
	default:
		return false
	}
}

// waitChanged returns a channel that is closed when something is applied or another node
// leads.
func (g *MetadataGroup) waitChanged() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.changed
}

// awaitApplied waits until this node's machine has applied an entry.
func (g *MetadataGroup) awaitApplied(ctx context.Context, index uint64) error {
	for {
		changed := g.waitChanged()
		if g.applied.Load() >= index {
			return nil
		}
		select {
		case <-changed:
		case <-g.closing:
			return fmt.Errorf("entry %d is committed, but was not applied on this node: it stops", index)
		case <-ctx.Done():
			return fmt.Errorf("entry %d is committed, but was not applied on this node: %w", index, ctx.Err())
		}
	}
}

// resultOf returns the result of the command at an index.
func (g *MetadataGroup) resultOf(ctx context.Context, index uint64) (any, error) {
	if err := g.awaitApplied(ctx, index); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if r := g.mu.results[index%keptResults]; r.index == index {
		return r.value, nil
	}
	return nil, fmt.Errorf("%w: entry %d came with a snapshot, or long ago", ErrOutcomeUnknown, index)
}

// atLeader has the leader handle a request, and returns the index at which it is done.
func (g *MetadataGroup) atLeader(ctx context.Context, q metadataRequest) (uint64, error) {
	g.mu.Lock()
	r, stopped := g.mu.raft, g.mu.stopped
	g.mu.Unlock()
	if r == nil {
		return 0, notDoneError{errNoReplica}
	}
	if g.candidate.termLed(r) != 0 {
		return g.carryOut(ctx, r, stopped, q)
	}
	_, id := r.LeaderWithID()
	if id == "" || id == g.serverID() || g.suspected(nodeOf(id)) {
		return 0, notDoneError{errors.New("no leader is known")}
	}
	return g.forward(ctx, nodeOf(id), q)
}

// carryOut handles a request on the leader.
func (g *MetadataGroup) carryOut(ctx context.Context, r *raft.Raft, stopped chan struct{}, q metadataRequest) (uint64, error) {
	end, ok := g.begin()
	if !ok {
		return 0, notDoneError{errors.New("leadership is being handed over")}
	}
	timeout := time.Duration(0)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), time.Millisecond)
	}
	type answer struct {
		index uint64
		err   error
	}
	answered := make(chan answer, 1)
	go func() { // raft may take long
		defer end()
		var a answer
		switch q.op {
		case opPropose:
			f := r.Apply(q.command, timeout)
			if a.err = answerOf(f, stopped); a.err == nil {
				a.index = f.Index()
			}
		case opBarrier:
			a.err = answerOf(r.Barrier(timeout), stopped)
			a.index = g.applied.Load()
		case opForget:
			a.err = g.takeVote(r, stopped, q.node, timeout)
		}
		answered <- a
	}()
	select {
	case a := <-answered:
		return a.index, outcome(a.err)
	case <-stopped:
		return 0, fmt.Errorf("%w: the metadata group was stopped meanwhile", ErrOutcomeUnknown)
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", ErrOutcomeUnknown, ctx.Err())
	}
}

// outcome tells raft's errors apart: some say that nothing was done, others leave that
// open.
func outcome(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return notDoneError{err}
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// takeVote removes a voter from the configuration. keepMembers then adds it again without a
// vote.
func (g *MetadataGroup) takeVote(r *raft.Raft, stopped chan struct{}, node int32, timeout time.Duration) error {
	if err := answerOf(r.Barrier(timeout), stopped); err != nil {
		return err // what is seen here may be of an earlier leader
	}
	for _, s := range configurationOf(r) {
		if nodeOf(s.ID) == node && s.Suffrage == raft.Voter && s.ID != g.serverID() {
			return answerOf(r.RemoveServer(s.ID, 0, timeout), stopped)
		}
	}
	return nil
}

// forward sends a request to the node that leads. Meanwhile this node's own instance may be
// replaced.
func (g *MetadataGroup) forward(ctx context.Context, node int32, q metadataRequest) (uint64, error) {
	q.timeout = time.Second
	if deadline, ok := ctx.Deadline(); ok {
		q.timeout = max(time.Until(deadline), time.Millisecond)
	}
	var a metadataAnswer
	done := make(chan error, 1)
	g.cfg.Router.mesh.Request(node, peer.Urgent, peer.Frame{Kind: peer.Propose, Head: q.encode(nil)}, func(b []byte, err error) {
		if err == nil {
			a, err = decodeMetadataAnswer(b)
		}
		done <- err
	})
	var err error
	select {
	case err = <-done:
	case <-g.closing:
		return 0, fmt.Errorf("%w: this node stops", ErrOutcomeUnknown)
	case <-ctx.Done():
		err = ctx.Err()
	}
	var refused *peer.RefusedError
	switch {
	case err == nil:
		return a.index, a.err()
	case errors.Is(err, peer.ErrNotConnected), errors.Is(err, peer.ErrQueueFull), errors.As(err, &refused):
		return 0, notDoneError{fmt.Errorf("node %d, which leads: %w", node, err)}
	}
	if errors.Is(err, peer.ErrTooLarge) {
		return 0, err
	}
	return 0, fmt.Errorf("%w: node %d, which leads: %w", ErrOutcomeUnknown, node, err)
}
