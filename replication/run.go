package replication

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
)

// fsmCatchUpTimeout is how long raft may take, before a snapshot, to catch up with entries that
// the store applied directly.
const fsmCatchUpTimeout = 2 * time.Second

// run owns the group until it is closed. It follows changes of leadership, takes snapshots,
// and brings the replica back after a failure. If an instance did not live long, the
// failure may not be over, so the pause before the next attempt grows.
func (g *Group) run(ctx context.Context) {
	defer close(g.done)
	defer g.notWanted()
	defer g.shutdown()
	backoff := restartBackoff.First
	for ctx.Err() == nil {
		if g.installDue.Swap(false) {
			g.fetch(ctx)
			continue
		}
		if g.Err() == nil || g.hasInstance() {
			began := time.Now()
			g.serve(ctx) // if it has failed already, this stops it
			if time.Since(began) >= restartBackoff.Max {
				backoff = restartBackoff.First
			}
			continue
		}
		if !wait.For(ctx, backoff) {
			return
		}
		backoff = restartBackoff.Next(backoff)
		if err := g.restart(ctx); err != nil && ctx.Err() == nil {
			g.offline(err)
		}
	}
}

func (g *Group) hasInstance() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.raft != nil
}

// serve follows one Raft instance until it fails or the group is closed.
func (g *Group) serve(ctx context.Context) {
	g.mu.Lock()
	r, s := g.mu.raft, g.mu.store
	g.mu.Unlock()
	leader := r.LeaderCh()
	look := time.NewTicker(never)
	defer look.Stop()
	moving := false
	for {
		if err := g.Err(); err != nil {
			g.stopInstance()
			g.offline(err)
			return
		}
		if g.installDue.Load() {
			return
		}
		if g.moveDue.Swap(false) || moving {
			g.moveOn(ctx, r)
		}
		if g.cedeDue.Swap(false) {
			g.cede(ctx)
		}
		if now := g.isMoving(); now != moving {
			moving = now
			if moving {
				look.Reset(movePause)
			} else {
				look.Reset(never)
			}
		}
		if g.snapshotDue.Swap(false) {
			g.housekeep(ctx, r, s)
			continue
		}
		select {
		case <-ctx.Done():
			return
		case leads := <-leader:
			g.leadership(r, s, leads)
		case <-g.wake:
		case <-look.C:
		}
	}
}

func (g *Group) isMoving() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.moving
}

// fetch stops the instance, fetches whole segments from the leader that asked for it, and
// starts a new instance, whatever the result.
func (g *Group) fetch(ctx context.Context) {
	g.stopInstance()
	g.notWanted() // the leader may ask more than once
	g.mu.Lock()
	from, old := g.mu.installFrom, g.mu.log
	g.mu.Unlock()
	g.standDown(ErrNotLeader)
	g.dropSettles(ErrStopped)
	if old != nil {
		old.StopCompaction()
	}
	err := g.install(ctx, from)
	g.node.installs.leave()
	if errno.Is(err, syscall.ENOSPC) && ctx.Err() == nil {
		g.putOff(from, err)
	} else if err != nil && ctx.Err() == nil {
		g.reportFetchedDamage(from, err)
		g.fetchPause = wait.Backoff{First: resendBackoff.First, Max: restartBackoff.Max}.Next(g.fetchPause)
		g.cfg.Logger.Warn("segments could not be fetched; it will be tried again", "group", g.cfg.ID, "from", from, "pause", g.fetchPause, "error", err)
		if !g.pauseFetching(ctx, g.fetchPause) {
			return
		}
	} else {
		g.fetchPause = 0
		g.fed.Store(true)
	}
	if ctx.Err() != nil {
		return
	}
	if err := g.start(ctx); err != nil && ctx.Err() == nil {
		g.offline(err)
	}
}

// notWanted clears the request to fetch segments. The instance is stopped.
func (g *Group) notWanted() {
	if g.installDue.Swap(false) {
		g.node.installs.leave()
	}
}

// leadership handles a change of role. A new leader opens its term with a leader-start
// command, and serves when that is applied.
func (g *Group) leadership(r *raft.Raft, s *store, leads bool) {
	term := uint64(0)
	if leads {
		term = g.candidate.termLed(r)
	}
	g.mu.Lock()
	led := g.mu.term != 0
	old, trans := g.mu.term, g.mu.transport
	g.mu.term = 0
	g.mu.progress = map[raft.ServerID]*progress{}
	g.mu.laggards = nil
	g.mu.Unlock()
	if led {
		trans.over(old)
	}
	if led || term == 0 {
		// If there are two changes in a row, only the last one may be reported.
		g.standDown(ErrNotLeader)
	}
	if term == 0 {
		g.leaderLost(g.node.cfg.NodeID)
		return
	}
	g.mu.Lock()
	if g.mu.failure == nil {
		g.mu.term, g.mu.ledSince = term, time.Now()
	}
	g.mu.Unlock()
	trans.leads(term)
	g.setLeader(g.node.cfg.NodeID, term)
	g.moveDue.Store(true)
	// An error means that the term is over already. The next event will say so.
	kind, payload := g.cfg.Machine.LeaderStart()
	if g.Propose(kind, payload, term, leaderStart{}) == nil && g.stuck() {
		g.fail(s, errors.New("raft may not have room for a proposal"))
	}
}

// termLed returns the term that an instance leads, or 0. State and term cannot be read
// together, so it reads them again if the term has changed meanwhile.
func termLed(r *raft.Raft) uint64 {
	for {
		term := r.CurrentTerm()
		if r.State() != raft.Leader { // the state changes before the term does
			return 0
		}
		if r.CurrentTerm() == term {
			return term
		}
	}
}

// standDown tells everybody that this replica does not lead now.
func (g *Group) standDown(err error) {
	g.cfg.Machine.SteppedDown()
	g.dropProposals(err)
	g.dropAwaited(err)
}

// leaderStart is the request of a leader-start command.
type leaderStart struct{}

// housekeep takes a snapshot, and then removes files and entries that it covers.
func (g *Group) housekeep(ctx context.Context, r *raft.Raft, s *store) {
	settle, asked := g.takeSettles()
	err := g.cover(ctx, r, s, g.dropWanted.Load(), settle)
	for _, req := range asked {
		req.done <- err
	}
}

// cover takes a snapshot, removes the files that only have records below start, and settles
// the segments that end at or below settle.
func (g *Group) cover(ctx context.Context, r *raft.Raft, s *store, start, settle int64) error {
	if err := sealActive(s.log, start); err != nil {
		err = fmt.Errorf("roll at the log start %d: %w", start, err)
		g.fail(s, err)
		return err
	}
	if err := g.snapshot(ctx, r, s); err != nil {
		if ctx.Err() == nil && g.Err() == nil {
			g.cfg.Logger.Warn("snapshot failed", "group", g.cfg.ID, "error", err)
		}
		return fmt.Errorf("snapshot: %w", err)
	}
	s.truncateMu.Lock()
	defer s.truncateMu.Unlock()
	if upTo := covered(s.log, start, g.snapshotIndex.Load()); upTo > s.log.StartOffset() {
		if _, err := s.log.DropBefore(upTo); err != nil {
			err = fmt.Errorf("drop segments below offset %d: %w", upTo, err)
			g.fail(s, err)
			return err
		}
	}
	if upTo := covered(s.log, settle, min(g.snapshotIndex.Load(), g.othersHave(s.log))); upTo > s.log.SettledOffset() {
		if err := s.log.Settle(upTo); err != nil {
			err = fmt.Errorf("settle segments below offset %d: %w", upTo, err)
			g.fail(s, err)
			return err
		}
	}
	return nil
}

// covered returns the start of the newest segment, not above offset, before which there are
// no entries above index.
func covered(l *log.Log, offset int64, index uint64) int64 {
	upTo := int64(0)
	for _, seg := range l.Segments() {
		if seg.BaseOffset > offset || seg.FirstIndex > index+1 {
			break
		}
		upTo = seg.BaseOffset
	}
	return upTo
}

// sealActive begins a new segment if the log start is after everything in the newest one.
// Only sealed segments are removed.
func sealActive(l *log.Log, start int64) error {
	segs := l.Segments()
	if newest := segs[len(segs)-1]; newest.Bytes == 0 || newest.EndOffset > start {
		return nil
	}
	return l.Roll()
}

// snapshot writes a manifest if something was applied since the last one.
func (g *Group) snapshot(ctx context.Context, r *raft.Raft, s *store) error {
	if g.appliedIndex.Load() <= g.snapshotIndex.Load() {
		return nil
	}
	g.awaitFSM(ctx, r, s)
	done := make(chan error, 1)
	go func() { done <- r.Snapshot().Error() }()
	select {
	case err := <-done:
		if errors.Is(err, raft.ErrNothingNewToSnapshot) {
			return nil
		}
		return err
	case <-s.broken:
		// Raft's main goroutine is gone. The snapshot would wait for it until the instance
		// is shut down.
		g.stopInstance()
		<-done
		return g.Err()
	}
}

// awaitFSM waits until raft's FSM goroutine has caught up with the entries that the store applied
// directly. A snapshot of raft covers only what that goroutine has seen.
func (g *Group) awaitFSM(ctx context.Context, r *raft.Raft, s *store) {
	if r.State() != raft.Leader {
		return
	}
	target := s.due.Load()
	t := time.NewTimer(fsmCatchUpTimeout)
	defer t.Stop()
	for g.fsmSeen.Load() < target {
		select {
		case <-g.progress:
		case <-s.broken:
			return
		case <-ctx.Done():
			return
		case <-t.C:
			return
		}
	}
}

// offline tells everybody that the replica is offline.
func (g *Group) offline(err error) {
	g.mu.Lock()
	g.mu.failure = err
	g.mu.Unlock()
	g.cfg.Logger.Error("replica is offline; it will be tried again", "group", g.cfg.ID, "dir", g.cfg.Dir, "error", err)
	if leader, _ := g.Leader(); leader >= 0 && leader != g.node.cfg.NodeID && g.node.elections != nil {
		g.node.elections.tellOffline(g.cfg.ID, leader)
	}
	g.cfg.Machine.Failed(err)
	g.dropProposals(err)
	g.dropAwaited(err)
	g.dropSettles(err)
}

// restart opens the log again and starts a new instance over it.
func (g *Group) restart(ctx context.Context) error {
	if err := g.node.ReviveVotes(); err != nil {
		return err
	}
	if err := g.Probe(); err != nil {
		return err
	}
	if err := g.start(ctx); err != nil {
		return err
	}
	g.cfg.Logger.Info("replica is back", "group", g.cfg.ID)
	return nil
}

// shutdown is the clean stop. The newest state goes into a snapshot, so that the next start
// has nothing to replay. If there is nothing new, nothing is written.
func (g *Group) shutdown() {
	g.captureIfApplied() // its topic may be deleted just after a cut
	g.mu.Lock()
	r, l, s, failure := g.mu.raft, g.mu.log, g.mu.store, g.mu.failure
	g.mu.term = 0
	g.mu.Unlock()
	discarded := g.discarded.Load()
	if r != nil && failure == nil && !discarded {
		if err := g.snapshot(context.Background(), r, s); err != nil {
			g.cfg.Logger.Warn("snapshot at stop failed", "group", g.cfg.ID, "error", err)
		}
	}
	g.stopInstance()
	g.standDown(ErrStopped)
	g.dropSettles(ErrStopped)
	if l == nil {
		return
	}
	if discarded || g.Err() != nil {
		l.Abort()
	} else if err := l.Close(); err != nil {
		g.cfg.Logger.Warn("close failed", "group", g.cfg.ID, "error", err)
	}
}

// Close stops the replica cleanly and waits for it.
func (g *Group) Close() error {
	g.node.remove(g)
	g.stop()
	<-g.done
	return nil
}

// Discard stops a replica that will never be started again.
func (g *Group) Discard() {
	g.discarded.Store(true)
	_ = g.Close() // always nil
}
