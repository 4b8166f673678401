package replication

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/election"
	"github.com/fanfold/fanfold/replication/peer"
)

// markInterval is the longest time that a durable mark may be behind.
const markInterval = time.Second

// firstMark is how long after its start a replica without records gets its mark. A mark is
// one more file, and thousands of replicas may be created at once.
const firstMark = 10 * time.Second

// NodeConfig is what all groups of a node share.
type NodeConfig struct {
	NodeID  int32              // of this node
	Router  *Router            // to the other nodes; nil: all groups have only one voter
	FS      vfs.FS             // nil: vfs.OS
	Dir     string             // has the vote file; must exist
	Syncer  *log.SyncScheduler // nil: one with default settings
	Reserve *log.DiskReserve   // of the disks; nil: the logs may fill them
	Now     func() time.Time   // nil: time.Now
	Clock   *clock.Clock       // gives logs their wall-clock time; nil: Now does

	// CatchupBytesPerSecond limits what this node sends, and what it receives, to fill
	// replicas that are far behind: whole segments and entries. 0 means no limit.
	CatchupBytesPerSecond int64

	// Changed, if not nil, is called when a group's leader, term, replicas or replicas in
	// sync have changed. This includes groups of which this node has no replica. It must
	// not block.
	Changed func(GroupID)

	// Doubted, if not nil, is called when something that this node sent from a group's log
	// was damaged or unreadable. It must not block.
	Doubted func(GroupID)

	// AliveChanged, if not nil, is called when another node is suspected or heard again. It
	// must not block.
	AliveChanged func(node int32, alive bool)

	// ReplicaLag says how long ago a follower must have had everything to be in sync
	// (Kafka's replica.lag.time.max.ms). 0 means 30 s.
	ReplicaLag time.Duration

	// DiskHang is how long a write may take. After that the node gives up leading the
	// groups that wait for it. 0 means 1.5 s.
	DiskHang time.Duration

	Logger     *slog.Logger          // nil: slog.Default()
	Registerer prometheus.Registerer // nil: metrics are not registered

	// Switch is used if Router is nil.
	//
	// Deprecated: use Router.
	Switch *Router

	// Room is Reserve if that is nil.
	//
	// Deprecated: use Reserve.
	Room *log.DiskReserve
}

// Node has what all Raft groups of this process share: the vote file, the sync scheduler,
// liveness and elections, and the ticker that writes durable marks.
type Node struct {
	cfg        NodeConfig
	syncer     *log.SyncScheduler
	raftLogger hclog.Logger
	stop       context.CancelFunc
	done       sync.WaitGroup
	liveness   *liveness
	leaders    *leaders
	confirms   *confirms
	elections  *elections // nil: there are no peers
	stats      *stats
	installs   *installs
	moves      moveTurns
	snapshots  snapshotTurns
	awaited    atomic.Int64            // requests of all groups that are stored and not committed yet
	demoted    atomic.Pointer[[]int32] // see raftextra.Node.SetDemoted
	writing    atomic.Int64            // replicas that wait for their disks
	holding    atomic.Pointer[Cut]     // no group gives raft a proposal; mostly nil
	noticesDue chan struct{}           // capacity 1: mu.notices is not empty
	prompt     promptNotices
	reviving   lock.Mutex // held while the vote file is opened again; taken before mu

	mu struct {
		sync.Mutex
		votes   *VoteFile
		groups  map[GroupID]*Group
		seats   map[GroupID]*candidate
		notices []*Group // groups whose followers must be told what is committed
		marks   []*Group // groups whose marks are due at the next tick
	}
}

// OpenNode opens the vote file in cfg.Dir and starts the ticker.
func OpenNode(cfg NodeConfig) (*Node, error) {
	if cfg.FS == nil {
		cfg.FS = vfs.OS
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.Reserve = cmp.Or(cfg.Reserve, cfg.Room)
	if cfg.Router == nil {
		cfg.Router = cfg.Switch
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.ReplicaLag == 0 {
		cfg.ReplicaLag = replicaLagDefault
	}
	if cfg.DiskHang == 0 {
		cfg.DiskHang = hangDefault
	}
	votes, err := OpenVotes(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, syncer: cfg.Syncer, raftLogger: newRaftLogger(cfg.Logger)}
	if n.syncer == nil {
		n.syncer = log.NewSyncScheduler(log.SyncConfig{FS: cfg.FS, Dir: cfg.Dir})
	}
	n.mu.votes = votes
	n.mu.groups = map[GroupID]*Group{}
	n.mu.seats = map[GroupID]*candidate{}
	n.stats = newStats(cfg.Registerer, n)
	n.liveness = newLiveness(cfg.Now)
	n.leaders = newLeaders(n)
	n.confirms = newConfirms(n)
	n.noticesDue = make(chan struct{}, 1)
	n.moves.due = make(chan struct{}, 1)
	n.installs = newInstalls(n, cfg.CatchupBytesPerSecond)
	ctx, stop := context.WithCancel(context.Background())
	n.stop = stop
	n.done.Go(func() { n.tick(ctx) })
	n.done.Go(func() { n.leaders.run(ctx) })
	n.done.Go(func() { n.confirms.run(ctx) })
	n.done.Go(func() { n.moves.run(ctx) })
	if cfg.Router != nil {
		n.elections = newElections(n)
		cfg.Router.liveness.Store(n.liveness)
		cfg.Router.mesh.Handle(peer.CommitNews, n.receiveNotices)
		cfg.Router.mesh.Handle(peer.Heartbeat, n.receiveHeartbeat)
		cfg.Router.mesh.Handle(peer.Doubt, n.receiveDamageReport)
		n.done.Go(func() { n.runNotices(ctx) })
		n.done.Go(func() { n.runLiveness(ctx) })
		n.done.Go(func() { n.runChanges(ctx) })
		n.done.Go(func() { n.elections.run(ctx) })
	}
	return n, nil
}

// leaderChanged notes that a group's leader, term or replicas have changed.
func (n *Node) leaderChanged(g *Group) {
	n.candidateChanged(g.cfg.ID)
	n.leaders.changed(g)
	n.changed(g.cfg.ID)
}

// changed calls NodeConfig.Changed, if it is set.
func (n *Node) changed(id GroupID) {
	if n.cfg.Changed != nil {
		n.cfg.Changed(id)
	}
}

// addCandidate makes a replica take part in elections, and lets HasMajority and Resign find
// it. Each open Group does this. The caller must call candidateChanged when the leader,
// term or voters in the replica's view have changed, and removeCandidate before the replica
// is closed. The metadata group has the zero GroupID.
func (n *Node) addCandidate(c *candidate) {
	n.mu.Lock()
	n.mu.seats[c.id] = c
	n.mu.Unlock()
	if n.elections != nil {
		n.elections.post(func(el *election.Elector, now time.Time) { el.Add(c.id, c, now) })
	}
}

// candidateChanged notes that the view of a replica has changed. It does not block.
func (n *Node) candidateChanged(id GroupID) {
	if n.elections != nil {
		n.elections.changed(id)
	}
}

// removeCandidate undoes addCandidate.
func (n *Node) removeCandidate(id GroupID) {
	n.mu.Lock()
	delete(n.mu.seats, id)
	n.mu.Unlock()
	if n.elections != nil {
		n.elections.post(func(el *election.Elector, _ time.Time) { el.Remove(id) })
	}
}

// candidate returns the replica of a group that takes part in elections, or nil.
func (n *Node) candidate(id GroupID) *candidate {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.seats[id]
}

// candidates returns all replicas that take part in elections.
func (n *Node) candidates() map[GroupID]*candidate {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.mu.seats)
}

// SetOpening says whether this node is still opening its replicas. Until it is done, it
// serves no clients, and takes over no partition that another node can lead.
func (n *Node) SetOpening(opening bool) {
	if n.elections == nil {
		return
	}
	n.cfg.Router.opening.Store(opening)
	n.elections.post(func(e *election.Elector, _ time.Time) { e.Opening = opening })
}

// AwaitAllCopies says that this node is a restored copy, and that all other copies run. The first election of each
// group then waits for all its voters, so that the newest copy wins.
func (n *Node) AwaitAllCopies() {
	n.elections.post(func(e *election.Elector, _ time.Time) { e.RaisedBy = termsOfLost })
}

// EndOffset returns where the log of this node's replica ends, or 0 if none is open.
func (n *Node) EndOffset(id GroupID) int64 {
	g := n.group(id)
	if g == nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.log == nil {
		return 0
	}
	return g.mu.log.EndOffset()
}

// Votes returns the stable store of all groups.
func (n *Node) Votes() *VoteFile {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.votes
}

// ReviveVotes opens the vote file again after a failed write has closed it to writers. What
// it returns then is what is on disk.
func (n *Node) ReviveVotes() error {
	n.reviving.Lock()
	defer n.reviving.Unlock()
	old := n.Votes()
	if old.failure() == nil {
		return nil
	}
	votes, err := OpenVotes(n.cfg.FS, n.cfg.Dir)
	if err != nil {
		return err
	}
	old.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.votes = votes
	return nil
}

func (n *Node) add(g *Group) {
	n.mu.Lock()
	n.mu.groups[g.cfg.ID] = g
	n.mu.Unlock()
	n.addCandidate(&g.candidate)
	n.leaders.changed(g)
}

func (n *Node) remove(g *Group) {
	n.mu.Lock()
	found := n.mu.groups[g.cfg.ID] == g
	if found {
		delete(n.mu.groups, g.cfg.ID)
	}
	n.mu.Unlock()
	if found {
		n.removeCandidate(g.cfg.ID)
		n.leaders.due(g)
	}
}

func (n *Node) markDue(g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.marks = append(n.mu.marks, g)
}

// tick writes the durable marks of the logs that were written to.
func (n *Node) tick(ctx context.Context) {
	t := time.NewTicker(markInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		n.mu.Lock()
		due := n.mu.marks
		n.mu.marks = nil
		n.mu.Unlock()
		for _, g := range due {
			g.writeMark()
		}
		n.snapshots.next()
		n.installs.expire()
		n.cfg.Reserve.Renew()
	}
}

// allGroups returns the groups that are open.
func (n *Node) allGroups() []*Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.mu.groups))
}

// Close stops all groups, side by side, and then what they share.
func (n *Node) Close() error {
	var wg sync.WaitGroup
	for _, g := range n.allGroups() {
		wg.Go(func() { _ = g.Close() })
	}
	wg.Wait()
	n.stop()
	n.installs.close()
	n.done.Wait()
	if n.cfg.Syncer == nil {
		n.syncer.Close()
	}
	if err := n.Votes().Close(); err != nil {
		return fmt.Errorf("close votes: %w", err)
	}
	return nil
}

// newRaftLogger passes raft's errors on at the debug level. This package reports what
// matters of them with better texts. The rest only says that a peer is away.
//
// hclog formats each line under one lock. If thousands of groups fail at once, they would
// queue there for lines that nobody reads.
func newRaftLogger(l *slog.Logger) hclog.Logger {
	if !l.Enabled(context.Background(), slog.LevelDebug) {
		return hclog.NewNullLogger()
	}
	return hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Error, DisableTime: true, Output: slogWriter{l}})
}

type slogWriter struct{ l *slog.Logger }

func (w slogWriter) Write(p []byte) (int, error) {
	w.l.Debug(string(bytes.TrimSpace(p)))
	return len(p), nil
}

// wallClock returns the clock for times that a log stores.
func (n *Node) wallClock() func() time.Time {
	if n.cfg.Clock == nil {
		return n.cfg.Now
	}
	return n.cfg.Clock.Now
}
