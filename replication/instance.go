package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/log"
)

// start opens the log and starts a Raft instance over it.
func (g *Group) start(ctx context.Context) error {
	if err := g.checkIdentity(); err != nil {
		return err
	}
	if g.cfg.Prepare != nil {
		if err := g.cfg.Prepare(); err != nil {
			return fmt.Errorf("prepare directory: %w", err)
		}
	}
	l, err := g.openLog(ctx)
	if err != nil {
		return err
	}
	if err := g.startRaft(l); err != nil {
		l.Abort()
		return err
	}
	return nil
}

// checkIdentity refuses to start a replica empty if it has voted before. If it is one of
// the group's first replicas, its term is stored here, before it has a log.
func (g *Group) checkIdentity() error {
	vt, voted := g.node.Votes().get(g.key)
	g.term.Store(vt.term)
	_, err := g.node.cfg.FS.Stat(g.cfg.Dir)
	switch {
	case err == nil || !errors.Is(err, fs.ErrNotExist):
		return err
	case voted && (g.cfg.Join || vt != vote{term: firstTerm}):
		return fmt.Errorf("%s: %w: it took part in votes and must not start empty; check that its disk is mounted; if its files are lost for good, other replicas replace it, and without any you must restore the directory or delete the topic", g.cfg.Dir, ErrReplicaLost)
	case g.cfg.Join:
		return nil
	}
	return g.enterFirstTerm()
}

// enterFirstTerm stores durably that one of the group's first replicas exists.
func (g *Group) enterFirstTerm() error {
	vt, _ := g.node.Votes().get(g.key)
	vt.term = max(vt.term, firstTerm)
	if err := g.node.Votes().set(g.key, vt); err != nil {
		return err
	}
	g.term.Store(vt.term)
	return nil
}

// openLog recovers the log. If an earlier process wrote something and did not sync it, it
// is synced first, because it may be acknowledged (FlushPolicy). If that sync fails, or one
// had failed before, the data is cut: after a failed sync the page cache may show data that
// the disk does not have.
func (g *Group) openLog(ctx context.Context) (*log.Log, error) {
	g.mu.Lock()
	old, limits := g.mu.log, g.cfg.Limits
	g.mu.Unlock()
	if old != nil {
		old.StopCompaction() // otherwise two logs would write the same files
		_ = old.SyncRest()   // what it calls durable counts below
	}
	if err := finishInstall(g.node.cfg.FS, g.cfg.Dir); err != nil {
		return nil, fmt.Errorf("put the fetched segments in place: %w", err)
	}
	there, err := exists(g.node.cfg.FS, filepath.Join(g.cfg.Dir, installDir))
	if err != nil {
		return nil, err
	}
	g.leftOver.Store(there)
	conf := log.Config{
		FS: g.node.cfg.FS, Syncer: g.node.syncer, Reserve: g.node.cfg.Reserve, Limits: limits,
		Urgent: g.cfg.Urgent, Now: g.node.wallClock(), Logger: g.cfg.Logger,
	}
	if vt, _ := g.node.Votes().get(g.key); !g.cfg.Join && vt == (vote{term: firstTerm}) { // it has nothing else yet
		conf.Founding = g.founding()
	}
	l, err := log.Open(ctx, g.cfg.Dir, conf)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	if old == nil {
		return l, nil
	}
	durable, _ := old.Durable()
	if last, _ := l.Last(); last > durable && last > g.snapshotIndex.Load() {
		if err := l.Truncate(max(durable, g.snapshotIndex.Load()) + 1); err != nil {
			l.Abort()
			return nil, fmt.Errorf("cut what was not durable: %w", err)
		}
	}
	return l, nil
}

// startRaft starts an instance over l and makes it stand for election.
func (g *Group) startRaft(l *log.Log) error {
	snaps := g.snapshots()
	m, found, err := snaps.load()
	if err != nil {
		return err
	}
	if err := g.checkLog(l, m, found); err != nil {
		return err
	}
	if last, _ := l.Last(); last > 0 {
		if err := g.noteFed(); err != nil {
			return err
		}
	}
	bound := time.Time{}
	if last, _ := l.Last(); last > 0 && g.term.Load() > firstTerm { // otherwise it never had a leader
		bound = g.node.liveness.promisedUntil()
	}
	st := newStore(g, l)
	stable := &stableStore{
		votes: g.node.Votes(), id: g.key, fail: st.end,
		term: &g.term, changed: func() { g.node.candidateChanged(g.cfg.ID) },
	}
	if last, _ := l.Last(); last == 0 && !g.cfg.Join {
		if err := g.bootstrap(l); err != nil {
			return err
		}
	}
	lone, err := g.startsAlone(l, m)
	if err != nil {
		return err
	}
	g.snapshotIndex.Store(m.index)
	g.snapshotTerm.Store(m.term)
	g.fsmSeen.Store(0)
	g.cfg.Machine.Attach(l)
	if err := g.restore(m.state); err != nil { // the state is nil if there is no manifest
		return err
	}
	g.reserve.Store(l.Reserve())
	g.mu.Lock()
	old := g.mu.log
	g.mu.log, g.mu.store = l, st
	g.mu.failure, g.mu.term = nil, 0
	g.node.awaited.Add(-int64(len(g.mu.awaited)))
	g.mu.awaited = map[uint64]awaitedRequest{}
	g.mu.awaitedBytes = 0
	g.mu.queue.taken = g.mu.queue.nextSeq
	g.mu.servers, g.mu.committed = nil, false
	g.mu.changing, g.mu.holding = false, false
	g.mu.progress = map[raft.ServerID]*progress{}
	g.mu.laggards = nil
	g.mu.Unlock()
	if old != nil {
		old.Abort()
	}
	if !lone {
		if err := readEntries(l, max(m.index+1, l.First())); err != nil {
			return err
		}
	}
	trans := newTransport(g.node.cfg.Router, g.cfg.ID, raft.ServerID(g.cfg.ServerID), st, g, bound, g.follows)
	stable.enters = trans.enters
	st.trans = trans
	if found {
		snaps.atStart.Store(&m)
	}
	r, err := newRaft(g.raftConfig(), fsm{g}, st, stable, snaps, trans)
	if err != nil {
		trans.Close()
		trans.join()
		if failure := g.Err(); failure != nil {
			err = failure
		}
		return fmt.Errorf("start raft: %w", err)
	}
	g.mu.Lock()
	trans.raft.Store(r)
	g.mu.raft, g.mu.transport = r, trans
	g.mu.Unlock()
	g.observeLatest(r.GetConfiguration())
	if g.soleVoter() {
		trans.standAlone(r)
	}
	return nil
}

// readEntries reads all entries from an index on, as they will be read when they are known
// to be committed. A replica that cannot read an entry must not vote, and must not tell a
// leader what it has. Otherwise the others might rely on a copy that is not there. If
// nobody else votes, the error is found soon enough when the entry is applied.
func readEntries(l *log.Log, from uint64) error {
	entries := l.Entries()
	defer entries.Close()
	for last, _ := l.Last(); from <= last; from++ {
		if _, err := entries.Entry(from); err != nil {
			return fmt.Errorf("read entry %d: %w", from, err)
		}
	}
	return nil
}

// soleVoter reports whether nobody else has a vote. Then nobody is waited for.
func (g *Group) soleVoter() bool {
	v, ok := g.view()
	return ok && v.Voter && len(v.Voters) == 1
}

// failedAlone reports whether the replica is offline and nobody else has a vote.
func (g *Group) failedAlone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.failure != nil && soleVoter(g.mu.servers, raft.ServerID(g.cfg.ServerID))
}

// startsAlone reports whether the newest known configuration has one voter.
func (g *Group) startsAlone(l *log.Log, m manifest) (bool, error) {
	data := m.configuration
	newest, err := l.LastOfKind(KindConfiguration, m.index)
	switch {
	case err == nil:
		data = newest.Data
	case !errors.Is(err, log.ErrNotFound):
		return false, fmt.Errorf("read configuration: %w", err)
	}
	return data != nil && voters(raft.DecodeConfiguration(data)) == 1, nil
}

var errRaftEnded = errors.New("raft ended while it started")

// newRaft calls raft.NewRaft on a goroutine of its own, because a store that fails ends the
// goroutine that called it. raft, and bbolt below it, may also panic if they cannot read
// something.
func newRaft(conf *raft.Config, f raft.FSM, logs raft.LogStore, stable raft.StableStore, snaps raft.SnapshotStore, trans raft.Transport) (r *raft.Raft, err error) {
	err = errRaftEnded
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("raft panicked while it started: %v", p)
			}
		}()
		r, err = raft.NewRaft(conf, f, logs, stable, snaps, trans)
	}()
	<-done
	return r, err
}

// checkLog refuses a log that does not fit the manifest and the votes. If raft started over
// it, it would vote and count as if nothing were lost.
func (g *Group) checkLog(l *log.Log, m manifest, found bool) error {
	last, _ := l.Last()
	vt, voted := g.node.Votes().get(g.key)
	if last < m.index {
		return fmt.Errorf("%s: %w: its log ends at entry %d, its snapshot is of entry %d", g.cfg.Dir, ErrReplicaLost, last, m.index)
	}
	if last > 0 && !voted && g.node.cfg.Router != nil {
		if alone, err := g.startsAlone(l, m); err != nil {
			return err
		} else if !alone {
			return fmt.Errorf("%s: %w: it is not known any more how it has voted", g.cfg.Dir, ErrReplicaLost)
		}
	}
	switch {
	case last == 0 && (found || vt.votedTerm > 0 || vt.term > firstTerm && !g.cfg.Join):
		return fmt.Errorf("%s: %w: its log is empty, and it took part in votes or had entries", g.cfg.Dir, ErrReplicaLost)
	case l.First() > m.index+1:
		return fmt.Errorf("%s: %w: its log begins at entry %d, its snapshot is of entry %d", g.cfg.Dir, ErrReplicaLost, l.First(), m.index)
	}
	return nil
}

// noteFed stores durably that a replica that joined has entries. From then on it counts for
// them, and does not start without them, even if it never votes. The group's first replicas
// do not need this, because the term of their configuration says it.
func (g *Group) noteFed() error {
	vt, _ := g.node.Votes().get(g.key)
	if !g.cfg.Join || vt.votedTerm > 0 {
		return nil
	}
	vt.votedTerm = firstTerm
	if err := g.node.Votes().set(g.key, vt); err != nil {
		return fmt.Errorf("note that there are entries: %w", err)
	}
	return nil
}

// firstTerm is the term of a group's first configuration. Nobody is elected in it.
const firstTerm = 1

// founding returns the entries with which the logs of a group's first replicas begin: the
// first configuration, the same on each.
func (g *Group) founding() []log.Entry {
	founders := g.cfg.Founders
	if len(founders) == 0 {
		founders = []string{g.cfg.ServerID}
	}
	return []log.Entry{{Index: 1, Term: firstTerm, Kind: KindConfiguration, Data: raft.EncodeConfiguration(votersOf(founders))}}
}

// votersOf returns the configuration in which these replicas vote.
func votersOf(ids []string) (conf raft.Configuration) {
	for _, id := range ids {
		conf.Servers = append(conf.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return conf
}

// bootstrap gives these entries to a log that exists without them. It stores the term
// first, so that the directory is known to have taken part in votes.
func (g *Group) bootstrap(l *log.Log) error {
	if err := g.enterFirstTerm(); err != nil {
		return err
	}
	if err := l.AppendLeader(g.founding()); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	if err := l.Sync(); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

func (g *Group) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(g.cfg.ServerID)
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = electionTimeout, electionTimeout, leaseTimeout
	c.CommitTimeout = commitTimeout
	c.MaxAppendEntries = raftChannel // a request is filled up when it is sent
	c.BatchApplyCh = true
	c.SnapshotInterval = never
	c.SnapshotThreshold = math.MaxUint64
	c.TrailingLogs = 0
	c.NoSnapshotRestoreOnStart = true // startRaft does it, and can tell why it failed
	c.NoLegacyTelemetry = true
	c.Logger = g.node.raftLogger
	return c
}

// restore sets the machine's state and the index up to which it has applied entries.
func (g *Group) restore(state []byte) error {
	applied, err := g.cfg.Machine.Restore(state)
	if err != nil {
		return fmt.Errorf("restore state: %w", err)
	}
	g.appliedIndex.Store(applied)
	g.shownIndex.Store(applied)
	return nil
}

// probeBytes is the free space that a disk must have before a failed replica tries again,
// because each attempt uses up a term.
const probeBytes = 64 << 10

// Probe returns an error if the disk does not take writes.
func (g *Group) Probe() error {
	fsys, path := g.node.cfg.FS, filepath.Join(g.cfg.Dir, "probe.tmp")
	if err := fsys.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("probe disk: %w", err)
	}
	f, err := fsys.Create(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the directory does not exist yet
	}
	if err != nil {
		return fmt.Errorf("probe disk: %w", err)
	}
	_, err = f.WriteAt(make([]byte, probeBytes), 0)
	err = errors.Join(err, f.Sync(), f.Close(), fsys.Remove(path))
	if err != nil {
		return fmt.Errorf("probe disk: %w", err)
	}
	return nil
}

// stopInstance ends the Raft instance and waits for its goroutines. The log stays open for
// readers.
func (g *Group) stopInstance() {
	g.mu.Lock()
	r, trans := g.mu.raft, g.mu.transport
	g.mu.raft, g.mu.transport, g.mu.term = nil, nil, 0
	g.mu.Unlock()
	g.node.candidateChanged(g.cfg.ID)
	if trans != nil {
		trans.Close()
	}
	if r != nil {
		_ = r.Shutdown().Error() // always nil
	}
	if trans != nil {
		trans.join()
		g.follows = trans.follows.Load()
	}
	g.stopFlush()
	g.leaderLost(g.node.cfg.NodeID)
}
