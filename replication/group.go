package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
)

// Raft's own timers. A group with one voter waits for nobody. In other groups the detector
// of nodes is faster, and these timers are only the fallback. They are long because every
// group costs something: 1,000 groups of three replicas take half a CPU core at 500 ms, and
// a sixth at 3 s. The lease is as long as raft allows: a heartbeat may take ten seconds even
// on an idle node (group_heartbeats.go), and the timers of an overloaded one are late.
const (
	electionTimeout = 20 * time.Second
	leaseTimeout    = electionTimeout

	// commitTimeout is how often a leader tells idle followers again what they know
	// already.
	commitTimeout = time.Minute
)

// restartBackoff are the pauses between attempts to bring a failed replica back.
var restartBackoff = wait.Backoff{First: time.Second, Max: 30 * time.Second}

// never is longer than any process lives.
const never = 100 * 365 * 24 * time.Hour

// ErrReplicaLost says that a replica's files are gone. The replica must not start empty
// under the same identity: it would vote again in terms in which it has voted, and would
// count for records that it no longer has. The error is also returned if the others have
// lost what this replica has, and went on without it. In both cases a replica of the next
// incarnation has to replace it.
var ErrReplicaLost = errors.New("replica is lost")

// GroupConfig describes one partition replica. All fields are required unless their comment
// says otherwise.
type GroupConfig struct {
	ID       GroupID
	Dir      string       // of the log; created if missing
	Prepare  func() error // creates the directory that Dir is in, durably; nil: it exists
	ServerID string       // Raft's: node id and incarnation, as "2-1"
	Founders []string     // server ids of the group's first configuration, the preferred leader first; empty: this one alone
	Join     bool         // the group exists, and fills this replica if it is empty
	Machine  Machine      // is told everything that happens
	Limits   log.Limits
	Urgent   bool // see log.Config
	Results  bool // see log.DiskReserve.ShortForResults
	Flush    FlushPolicy
	Logger   *slog.Logger // nil: slog.Default()

	// SyncAlone has no effect.
	//
	// Deprecated: the write-ahead log decides which writes share a sync.
	SyncAlone bool

	// InSync, if not nil, is called on the leader with the nodes that are in sync, itself
	// included: they are alive and have caught up within NodeConfig.ReplicaLag. It is
	// called at the beginning of a term and whenever that changes. It must not block, and
	// must not change the slice.
	InSync func(nodes []int32)
	// Yielding, if not nil, is called before the group ends its term by itself: because the replicas
	// change, or because the disk is full. It must return within about a second. resume is called when
	// the attempt is over.
	Yielding func(ctx context.Context) (resume func())
}

// FlushPolicy says when written records are synced (Kafka's flush.messages and flush.ms).
// The zero value syncs before each acknowledgement.
type FlushPolicy struct {
	Messages int64         // how many records may wait unsynced; 0 and 1: none
	Interval time.Duration // the longest time that they may wait; 0: no limit
}

// Group is one replica's membership in its partition's Raft group.
type Group struct {
	node *Node
	cfg  GroupConfig
	key  voteKey

	lone          atomic.Bool // there is one voter: what is durable here is committed
	appliedIndex  atomic.Uint64
	shownIndex    atomic.Uint64 // newest index up to which the machine may show its state
	snapshotIndex atomic.Uint64
	snapshotTerm  atomic.Uint64
	flush         atomic.Pointer[FlushPolicy]
	written       atomic.Int64 // bytes of the batches that this process has appended
	minInSync     atomic.Int64
	unsynced      atomic.Int64                    // records
	opened        time.Time                       // by OpenGroup
	dirty         atomic.Bool                     // is in the node's list for the next mark
	dropWanted    atomic.Int64                    // files with older offsets only may go
	snapshotDue   atomic.Bool                     // a snapshot is due, and files may go then
	moveDue       atomic.Bool                     // the replicas may differ from the wanted ones
	cedeDue       atomic.Bool                     // this node has no room for records, and others may have some
	installDue    atomic.Bool                     // whole segments have to be fetched
	fed           atomic.Bool                     // this replica has entries, or had some
	leftOver      atomic.Bool                     // there are files of an interrupted fetch
	discarded     atomic.Bool                     // it is stopped for good
	reserve       atomic.Pointer[log.DiskReserve] // of the disk that has the log; nil: not known yet, or no limit
	term          atomic.Uint64                   // the highest in which this replica is known to have voted or led
	noticeTerm    atomic.Uint64                   // of the newest applied entry
	noticeDue     atomic.Bool                     // is in the node's list for the next commit notices
	candidate     candidate                       // this replica as elections see it
	fsmSeen       atomic.Uint64                   // newest index that raft's FSM goroutine has handled

	uncovered      atomic.Int64 // bytes that were applied since the last snapshot; see countSnapshot
	awaitsSnapshot atomic.Bool  // is in the node's snapshotTurns

	// applyMu is held during each run of Apply calls. It is the first lock to take.
	applyMu sync.Mutex
	// The newest proposal that was stored, and its index. Guarded by applyMu.
	storedSeq, storedIndex uint64

	cut atomic.Pointer[groupCut] // waits to be captured; mostly nil

	follows    *following    // used by the owner: the leader that the last instance followed
	fetchPause time.Duration // used by the owner: wait before the next attempt to fetch segments
	ceded      time.Time     // used by the owner: last attempt to hand over because there was no room
	rollCall   time.Time     // used by the owner: last time that all followers were asked before removing one

	wake     chan struct{}  // tells the owner to look at failure, snapshotDue and the like
	progress chan struct{}  // fsmSeen has grown
	flushes  sync.WaitGroup // timers that are armed or run
	stop     context.CancelFunc
	done     chan struct{}

	// mu is taken after the machine's own mutex, never before.
	mu struct {
		sync.Mutex
		raft         *raft.Raft
		log          *log.Log
		store        *store
		transport    *transport
		term         uint64    // led by this replica; 0: not the leader
		ledSince     time.Time // when this replica learned that
		leader       leadership
		laggards     map[int32]*laggard // by node
		stuck        map[string]stuckAt // by server id
		servers      []raft.Server      // of the newest configuration in the log
		committed    bool               // that configuration is committed
		target       []string           // server ids of the wanted replicas; empty: keep the ones that there are
		preferred    []int32            // their nodes
		moving       bool               // servers and target differ, and this replica has a turn
		queued       bool               // the group is in the queue of moveTurns
		hasTurn      bool               // moveTurns lets it change its replicas
		changing     bool               // a change of the configuration is on its way
		holding      bool               // leadership is being handed over, so nothing goes to raft
		progress     map[raft.ServerID]*progress
		installFrom  int32     // node to fetch segments from
		putOffUntil  time.Time // there was no room for segments: fetch them again after this time
		fetched      Progress
		queue        queue
		awaited      map[uint64]awaitedRequest
		awaitedBytes int // of their entries
		settles      []*settleRequest
		failure      error
		flushTime    *time.Timer // nil: no flush is due
		commitDue    *time.Timer // waiting proposals go to raft after the next commit, or at this time; nil: they do not wait
	}
}

// OpenGroup starts a replica. It returns when the log is recovered and the Raft instance
// runs. The machine learns that it leads when KindLeaderStart is applied.
//
// If a replica cannot start and a later attempt may help, that is not an error. The replica
// is then offline, and its owner goroutine keeps trying.
func (n *Node) OpenGroup(ctx context.Context, cfg GroupConfig) (*Group, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	incarnation, err := incarnationOf(cfg.ServerID)
	if err != nil {
		return nil, fmt.Errorf("open replica: %w", err)
	}
	g := &Group{
		node: n, cfg: cfg, opened: time.Now(),
		wake: make(chan struct{}, 1), progress: make(chan struct{}, 1), done: make(chan struct{}),
	}
	g.key = voteKey{cfg.ID, incarnation}
	g.candidate.join(n, g, cfg.ID, cfg.ID, cfg.Logger)
	g.mu.leader.node = -1
	g.mu.progress = map[raft.ServerID]*progress{}
	g.SetFlush(cfg.Flush)
	err = g.start(ctx)
	if errors.Is(err, ErrReplicaLost) {
		return nil, err
	}
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		g.offline(err)
	}
	runCtx, stop := context.WithCancel(context.Background())
	g.stop = stop
	n.add(g)
	go g.run(runCtx)
	return g, nil
}

func (g *Group) snapshotSaved(index, term uint64) {
	g.snapshotTerm.Store(term)
	g.snapshotIndex.Store(index)
	if g.leftOver.Swap(false) {
		// This replica goes on with entries, and does not need the segments that it was
		// fetching.
		if err := dropInstall(g.node.cfg.FS, g.cfg.Dir); err != nil {
			g.cfg.Logger.Warn("fetched segments that are no longer needed could not be removed", "group", g.cfg.ID, "error", err)
		}
	}
}

func (g *Group) snapshots() *snapshotStore {
	return &snapshotStore{fs: g.node.cfg.FS, dir: g.cfg.Dir, saved: g.snapshotSaved}
}

// SetLimits changes the log's limits.
func (g *Group) SetLimits(limits log.Limits) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cfg.Limits = limits
	if g.mu.log != nil {
		g.mu.log.SetLimits(limits)
	}
}

func (g *Group) limits() log.Limits {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.cfg.Limits
}

// Reserve returns the reserve of the disk that has the log. It is nil if the log was not opened
// yet, or if the free space is not known.
func (g *Group) Reserve() *log.DiskReserve { return g.reserve.Load() }

// SetFlush changes when writes are synced.
func (g *Group) SetFlush(p FlushPolicy) { g.flush.Store(&p) }

// DropBefore allows to remove files that only have records below offset, once a snapshot
// covers them.
func (g *Group) DropBefore(offset int64) {
	for {
		wanted := g.dropWanted.Load()
		if offset <= wanted || g.dropWanted.CompareAndSwap(wanted, offset) {
			break
		}
	}
	g.wantSnapshot()
}

func (g *Group) wantSnapshot() {
	g.snapshotDue.Store(true)
	signal(g.wake)
}

// signal puts a token into a channel with room for one. Set the variable that says what
// happened before calling it, so that no event is lost.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// observeLatest notes the configuration that raft found.
func (g *Group) observeLatest(f raft.ConfigurationFuture) {
	if f.Error() == nil {
		c := f.Configuration()
		g.lone.Store(voters(c) == 1 && len(c.Servers) == 1)
		g.setServers(c.Servers, true)
	}
}

// observeConfiguration notes a configuration that was just stored. If there is a second
// voter now, this replica must stop committing alone at once. If there is only one voter
// now, it may commit alone only when the configuration is committed.
func (g *Group) observeConfiguration(data []byte) {
	c := raft.DecodeConfiguration(data)
	if len(c.Servers) != 1 {
		g.lone.Store(false)
	}
	g.setServers(c.Servers, false)
}

// configurationCut notes to which configuration raft went back after entries were cut from
// the log. The newest one may have been among those entries.
func (g *Group) configurationCut() {
	g.mu.Lock()
	r := g.mu.raft
	g.mu.committed = true
	g.mu.Unlock()
	if r != nil { // otherwise the code that starts it looks
		g.observeLatest(r.GetConfiguration())
	}
}

// configurationCommitted looks at the committed configuration again. After a start, raft
// also goes through configurations that were replaced long ago. If an old one with a single
// voter counted, this replica would commit alone what others must have too.
func (g *Group) configurationCommitted(index uint64) {
	g.mu.Lock()
	l, r := g.mu.log, g.mu.raft
	g.mu.Unlock()
	if r == nil { // the code that starts it looks
		return
	}
	info, err := l.Entry(index)
	if err != nil || info.Kind != KindConfiguration {
		return
	}
	c := raft.DecodeConfiguration(info.Data)
	if latest := r.GetConfiguration(); latest.Error() != nil || !slices.Equal(c.Servers, latest.Configuration().Servers) {
		return
	}
	g.lone.Store(len(c.Servers) == 1 && voters(c) == 1)
	g.setServers(c.Servers, true)
	g.moveDue.Store(true)
	signal(g.wake)
}

// setServers notes the group's replicas. A committed configuration that is not the newest
// one changes nothing.
func (g *Group) setServers(servers []raft.Server, committed bool) {
	g.mu.Lock()
	if committed && !g.mu.committed && g.mu.servers != nil && !slices.Equal(servers, g.mu.servers) {
		g.mu.Unlock()
		return
	}
	g.mu.servers, g.mu.committed = servers, committed
	for id := range g.mu.progress {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id }) {
			delete(g.mu.progress, id)
		}
	}
	trans := g.mu.transport
	g.mu.Unlock()
	if trans != nil {
		trans.members(servers)
	}
	g.node.leaderChanged(g)
}

func voters(c raft.Configuration) int {
	n := 0
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// wrote is called after each write. It sends the next proposals to raft, asks for a mark,
// and for a snapshot if a new segment was begun.
func (g *Group) wrote(s *store) {
	g.mu.Lock()
	if g.mu.store == s && g.mu.raft != nil && g.mu.term != 0 {
		g.handOver()
	}
	g.mu.Unlock()
	if !g.dirty.Swap(true) {
		g.node.markDue(g)
	}
	if rolls := s.log.Rolls(); rolls != s.rolls {
		s.rolls = rolls
		g.wantSnapshot()
	}
}

// writeMark writes the log's durable mark. The node's ticker calls it.
func (g *Group) writeMark() {
	g.mu.Lock()
	l, s, failed, runs := g.mu.log, g.mu.store, g.mu.failure != nil, g.mu.raft != nil
	g.mu.Unlock()
	if !failed && l != nil && l.EndOffset() == 0 && time.Since(g.opened) < firstMark {
		g.node.markDue(g)
		return
	}
	g.dirty.Store(false)
	if failed || l == nil || !runs { // the owner may be opening the log anew
		return
	}
	if err := l.WriteMark(); err != nil && !errors.Is(err, log.ErrClosed) {
		g.fail(s, fmt.Errorf("write durable mark: %w", err))
	}
}

// fail marks the replica as failed, once for each instance. The owner does the rest.
func (g *Group) fail(s *store, err error) {
	g.mu.Lock()
	first := g.mu.store == s && g.mu.failure == nil
	if first {
		g.mu.failure = err
		g.mu.term = 0
		close(s.broken)
	}
	g.mu.Unlock()
	if first {
		signal(g.wake)
		g.node.candidateChanged(g.cfg.ID)
	}
}

// failed reports whether the instance of s has failed.
func (g *Group) failed(s *store) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.store != s || g.mu.failure != nil
}

// incarnationOf returns the number after the dash in a replica's server id, or 1 if there
// is none.
func incarnationOf(id string) (uint64, error) {
	_, text, ok := strings.Cut(id, "-")
	if !ok {
		return 1, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("server id %q does not end in an incarnation", id)
	}
	return n, nil
}

// Err returns why the replica is offline, or nil.
func (g *Group) Err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.failure
}
