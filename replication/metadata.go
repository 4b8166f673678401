package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// MetadataMachine is the state machine of the cluster's metadata.
type MetadataMachine interface {
	// Apply applies a committed command. The node that proposed it gets the result. It may
	// depend only on the commands so far, because each node calls its own machine.
	Apply(index uint64, command []byte) any
	// Snapshot returns the whole state.
	Snapshot() []byte
	// Restore replaces the whole state.
	Restore(state []byte) error
}

const (
	// Raft compares the log with the threshold only after one to two such intervals. A node that is
	// restarted more often would never take a snapshot.
	metadataSnapshotInterval  = 10 * time.Second
	metadataSnapshotThreshold = 8192
	metadataTrailingLogs      = 1024

	// metadataCommitTimeout is how often a leader tells idle followers again what is
	// committed. There is only one such group, so a short time costs little.
	metadataCommitTimeout = 500 * time.Millisecond

	// metadataElectionTimeout and metadataLeaseTimeout are shorter than those of
	// partitions, for the same reason.
	metadataElectionTimeout = 3 * time.Second
	metadataLeaseTimeout    = 2 * time.Second

	// defaultReplaceAfter is the default of MetadataConfig.ReplaceAfter.
	defaultReplaceAfter = 5 * time.Minute
)

// MetadataConfig describes a node's part in the metadata group.
type MetadataConfig struct {
	// FS has Dir. If it is nil or vfs.OS, the log is kept in raft-boltdb. On any other file
	// system it is a MetadataFile.
	FS vfs.FS

	Dir      string // has raft.db and the snapshot manifest; created if missing
	ServerID string // Raft's id, the node's number; empty: NodeID's
	NodeID   int32
	Machine  MetadataMachine
	Logger   *slog.Logger // nil: slog.Default()

	// Router leads to the other nodes. If it is nil, there are none, and this node is the
	// whole group.
	Router *Router

	// Switch is used if Router is nil.
	//
	// Deprecated: use Router.
	Switch *Router

	// Node decides when this node stands for election. If it is nil, Raft's own timers
	// decide.
	Node *Node

	// Bootstrap makes an empty directory the beginning of a new cluster, with this node as
	// the only voter. Otherwise a node with an empty directory waits until the cluster's
	// leader sends it the metadata. Without a Router this field has no effect.
	Bootstrap bool

	// Directory identifies this node's data directory, as in Member. Zero means that it is
	// not known.
	Directory [16]byte

	// Members returns the cluster's nodes, as the machine has them. While this node leads,
	// it makes the group's configuration equal to them. If Members is nil or returns
	// nothing, the configuration stays as it is.
	Members func() []Member

	// ReplaceAfter is how long a voter may be silent before another node gets its vote. 0
	// means five minutes.
	ReplaceAfter time.Duration

	// Changed, if not nil, is called when the leader, the term or the voters may have
	// changed. It must not block.
	Changed func()
}

// MetadataGroup is this node's part in the Raft group of the cluster's metadata. All nodes
// are members. A few of them vote, and the others follow.
type MetadataGroup struct {
	cfg     MetadataConfig
	failed  chan error    // from raft's goroutine, at most one for each instance
	wake    chan struct{} // for the owner: a snapshot was stored
	kicked  chan struct{} // for keepMembers: the members may have changed
	stop    context.CancelFunc
	closing chan struct{}  // closed when Close is called
	once    sync.Once      // of closing it
	follows *following     // used by the owner: the leader that the last instance followed
	done    sync.WaitGroup // the owner and keepMembers

	// applied is the newest index that the machine has applied. It is set by raft's FSM
	// goroutine, of which there is one at a time, and by start while there is none.
	applied   atomic.Uint64
	forwarded atomic.Int64 // requests of other nodes that are being handled
	candidate candidate    // this node as elections see it

	mu struct {
		sync.Mutex
		raft      *raft.Raft
		store     MetadataStore
		snaps     *snapshotStore
		transport *transport
		stopped   chan struct{} // closed when raft, not nil, has been shut down
		since     time.Time     // when an instance last started or failed
		failure   error         // why the last instance ended or did not start; see metadataFaults
		taken     bool          // a snapshot came, and a new instance has to be started
		term      uint64        // led by this node; 0: it does not lead
		led       time.Time     // since when
		leader    leadership
		servers   []raft.Server // of the newest configuration in the log
		progress  map[raft.ServerID]*progress
		newest    logPosition   // newest entry applied while this node leads
		last      logPosition   // last entry of the log
		holding   bool          // leadership is being handed over, so nothing goes to raft
		carried   *atomic.Int64 // requests that the instance is handling
		results   [keptResults]metadataResult
		changed   chan struct{} // closed and replaced when applied or leader changed
	}
}

// OpenMetadata starts the group. Without a Router it waits until the state is read and this
// node leads, or until ctx ends. With a Router call AwaitLeader for that.
func OpenMetadata(ctx context.Context, cfg MetadataConfig) (*MetadataGroup, error) {
	if cfg.Router == nil {
		cfg.Router = cfg.Switch
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.FS == nil {
		cfg.FS = vfs.OS
	}
	if cfg.ServerID == "" {
		cfg.ServerID = strconv.Itoa(int(cfg.NodeID))
	}
	if cfg.ReplaceAfter == 0 {
		cfg.ReplaceAfter = defaultReplaceAfter
	}
	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return nil, fmt.Errorf("make metadata directory: %w", err)
	}
	if err := cfg.FS.SyncDir(filepath.Dir(cfg.Dir)); err != nil {
		return nil, fmt.Errorf("make metadata directory: %w", err)
	}
	g := &MetadataGroup{cfg: cfg, failed: make(chan error, 1), wake: make(chan struct{}, 1), kicked: make(chan struct{}, 1), closing: make(chan struct{})}
	g.candidate.join(cfg.Node, g, GroupID{}, "metadata", cfg.Logger)
	g.mu.changed = make(chan struct{})
	g.mu.leader.node = -1
	if err := g.start(); err != nil {
		return nil, err
	}
	if cfg.Router == nil {
		if err := g.awaitOwnLead(ctx); err != nil {
			g.stopInstance()
			return nil, err
		}
	}
	runCtx, stop := context.WithCancel(context.Background())
	g.stop = stop
	g.done.Go(func() { g.run(runCtx) })
	if cfg.Router != nil {
		cfg.Router.metadata.Store(g)
		if cfg.Node != nil {
			cfg.Node.addCandidate(&g.candidate)
		}
		g.done.Go(func() { g.keepMembers(runCtx) })
	}
	return g, nil
}

// start opens the store and starts a Raft instance over it.
func (g *MetadataGroup) start() error {
	store, err := openMetadataStore(g.cfg.FS, g.cfg.Dir)
	if err != nil {
		return fmt.Errorf("open metadata: %w", err)
	}
	st := &metadataStore{MetadataStore: store, g: g}
	snaps := &snapshotStore{fs: g.cfg.FS, dir: g.cfg.Dir, saved: func(uint64, uint64) {}}
	last, err := g.prepare(st, snaps)
	if err != nil {
		store.Close()
		return fmt.Errorf("open metadata: %w", err)
	}
	var observe observer // a nil *MetadataGroup is not a nil observer
	if g.cfg.Router != nil {
		observe = g
	}
	g.mu.Lock()
	g.mu.term, g.mu.taken, g.mu.servers, g.mu.last = 0, false, nil, last
	g.mu.progress = map[raft.ServerID]*progress{}
	g.mu.carried = &atomic.Int64{}
	g.mu.Unlock()
	trans := newTransport(g.cfg.Router, GroupID{}, raft.ServerID(g.cfg.ServerID), nil, observe, g.bound(last), g.follows)
	st.live, st.enters = true, trans.enters
	r, err := newRaft(g.raftConfig(), &metadataFSM{g: g, m: g.cfg.Machine}, st, st, snaps, trans)
	if errors.Is(err, errRaftEnded) {
		err = <-g.failed
	}
	if err != nil {
		trans.Close()
		trans.join()
		store.Close()
		return fmt.Errorf("start metadata group: %w", err)
	}
	g.mu.Lock()
	trans.raft.Store(r)
	g.mu.raft, g.mu.store, g.mu.snaps, g.mu.transport = r, store, snaps, trans
	g.mu.stopped = make(chan struct{})
	g.mu.since = time.Now()
	g.mu.Unlock()
	servers := configurationOf(r)
	g.setServers(servers)
	if soleVoter(servers, g.serverID()) {
		trans.standAlone(r)
	}
	return nil
}

// bound returns until when this node must not vote, as newTransport needs it.
func (g *MetadataGroup) bound(last logPosition) time.Time {
	if last == (logPosition{}) || g.cfg.Node == nil {
		return time.Time{}
	}
	return g.cfg.Node.liveness.promisedUntil()
}

func (g *MetadataGroup) serverID() raft.ServerID { return raft.ServerID(g.cfg.ServerID) }

func (g *MetadataGroup) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = g.serverID()
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = electionTimeout, electionTimeout, leaseTimeout
	if g.cfg.Router != nil {
		c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = metadataElectionTimeout, metadataElectionTimeout, metadataLeaseTimeout
		c.CommitTimeout = metadataCommitTimeout
	}
	c.SnapshotInterval = metadataSnapshotInterval
	c.SnapshotThreshold = metadataSnapshotThreshold
	c.TrailingLogs = metadataTrailingLogs
	c.NoLegacyTelemetry = true
	c.NoSnapshotRestoreOnStart = true // prepare does it
	c.Logger = newRaftLogger(g.cfg.Logger)
	return c
}

// configurationOf returns the newest configuration that an instance knows.
func configurationOf(r *raft.Raft) []raft.Server {
	f := r.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// soleVoter reports whether id is the only server with a vote.
func soleVoter(servers []raft.Server, id raft.ServerID) bool {
	votes := false
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			if s.ID != id {
				return false
			}
			votes = true
		}
	}
	return votes
}

// awaitOwnLead waits until this node leads and has applied the whole log.
func (g *MetadataGroup) awaitOwnLead(ctx context.Context) error {
	g.mu.Lock()
	r := g.mu.raft
	g.mu.Unlock()
	select {
	case leads := <-r.LeaderCh():
		g.leadership(r, leads)
	case err := <-g.failed:
		return fmt.Errorf("start metadata group: %w", err)
	case <-ctx.Done():
		return fmt.Errorf("start metadata group: %w", ctx.Err())
	}
	if err := g.barrier(ctx, r); err != nil {
		return fmt.Errorf("start metadata group: %w", err)
	}
	return nil
}

// run follows changes of leadership. It starts a new instance after the disk has failed, or
// after a snapshot of the leader was stored.
func (g *MetadataGroup) run(ctx context.Context) {
	defer g.stopInstance()
	for {
		if !g.serve(ctx) {
			return
		}
		for try := 0; ; try++ {
			err := g.start()
			if err == nil {
				break
			}
			g.offline(err)
			if !wait.For(ctx, restartBackoff.Pause(try)) {
				return
			}
		}
	}
}

// serve follows one instance, and stops it when another one has to be started. It returns
// false when ctx has ended.
func (g *MetadataGroup) serve(ctx context.Context) bool {
	g.mu.Lock()
	r := g.mu.raft
	g.mu.Unlock()
	for {
		select {
		case <-ctx.Done():
			return false
		case leads := <-r.LeaderCh():
			g.leadership(r, leads)
		case <-g.wake:
			if g.isTaken() {
				g.stopInstance()
				return true
			}
		case err := <-g.failed:
			g.offline(err)
			g.stopInstance()
			return wait.For(ctx, restartBackoff.First)
		}
	}
}

func (g *MetadataGroup) isTaken() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.taken
}

func (g *MetadataGroup) offline(err error) {
	g.mu.Lock()
	g.mu.failure = err
	g.mu.since = time.Now()
	g.mu.Unlock()
	g.cfg.Logger.Error("metadata group is offline; it will be tried again", "dir", g.cfg.Dir, "error", err)
}

func (g *MetadataGroup) stopInstance() {
	g.mu.Lock()
	r, store, trans, stopped, carried := g.mu.raft, g.mu.store, g.mu.transport, g.mu.stopped, g.mu.carried
	g.mu.raft, g.mu.store, g.mu.transport, g.mu.term = nil, nil, nil, 0
	g.mu.Unlock()
	if r == nil {
		return
	}
	drain(carried)
	trans.Close()
	_ = r.Shutdown().Error() // always nil
	close(stopped)
	trans.join()
	g.follows = trans.follows.Load()
	g.leaderLost(g.cfg.NodeID)
	select {
	case <-g.failed: // of the instance that ended
	default:
	}
	if err := store.Close(); err != nil {
		g.cfg.Logger.Warn("the metadata could not be closed", "error", err)
	}
}

// Close stops the group and waits for it.
func (g *MetadataGroup) Close() error {
	g.once.Do(func() { close(g.closing) })
	if g.cfg.Router != nil {
		g.cfg.Router.metadata.CompareAndSwap(g, nil)
	}
	if g.cfg.Node != nil {
		g.cfg.Node.removeCandidate(GroupID{})
	}
	g.stop()
	g.done.Wait()
	return nil
}

// barrier waits until the whole log is applied, or the disk has failed.
func (g *MetadataGroup) barrier(ctx context.Context, r *raft.Raft) error {
	applied, gone := make(chan error, 1), make(chan struct{})
	defer close(gone)
	go func() { applied <- answerOf(r.Barrier(0), gone) }()
	select {
	case err := <-applied:
		return err
	case err := <-g.failed:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
