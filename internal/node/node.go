package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
	"github.com/fanfold/fanfold/replication/peer"
)

// Options configure a Node.
type Options struct {
	DataDir   string
	NodeID    int32
	Rack      string
	Version   string             // of the program, for the metadata
	Listeners []cluster.Listener // the addresses that clients are told
	Static    map[string]string  // configs that the process was started with
	Peers     PeerOptions        // to the other nodes

	// AuditEntry is the file or folder in DataDir that holds the audit log, if any. It may exist in a new directory.
	AuditEntry string
	FS         vfs.FS            // nil: vfs.OS
	Store      objectstore.Store // for tiered storage; nil: that of remote.storage.url, if any

	// MaxOpenFiles is how many files the process may open. Zero means what the operating system allows.
	MaxOpenFiles int

	// MaxFeatureLevel lets a test's node act as one of an older release. Zero means FeatureLevel. A node with a
	// value below ServingFeatureLevel registers, and then waits like any node of a cluster at such a level.
	MaxFeatureLevel uint16

	// Space returns the size of the file system that has a directory, and how much of it is
	// free. If it is nil, the operating system is asked, provided that FS is the operating
	// system's.
	Space func(dir string) (total, free int64, err error)

	Now func() time.Time // nil: time.Now

	// Clock lets a test set the system clock apart from Now, which also measures timeouts. If it is nil, Now is the system clock.
	Clock *clock.Clock

	// Waits is called with what the node waits for while its cluster forms. It may be nil.
	Waits func(what string)

	// PauseClients is called when the node has to wait for the upgrade of other nodes. The function that it returns
	// is called when the node can serve. It may be nil.
	PauseClients func() (resume func(context.Context) error)

	// SyncWholeFrom has no effect.
	//
	// Deprecated: logs share their syncs through the write-ahead log (log.wal.bytes).
	SyncWholeFrom int

	Logger *slog.Logger // nil: slog.Default()

	// Registerer gets the node's metrics. If it is nil, they are counted and not shown.
	Registerer prometheus.Registerer
}

// Node is this process as a member of the cluster. It has the data directory, the metadata,
// and the partition replicas that the metadata places here.
type Node struct {
	opts       Options
	lock       io.Closer
	dir        dataDir
	machine    *cluster.Machine
	metadata   *replication.MetadataGroup
	barriers   *barriers // of CatchUp
	raft       *replication.Node
	syncer     *log.SyncScheduler
	syncerStop sync.Once // a second Close no longer has the directory's lock
	crashed    bool      // the data directory had walFormat at the start
	files      *vfs.Cache
	reserve    *vfs.Reserve     // of all disks; nil like disks
	disks      *log.DiskReserve // of the data directory and all other disks (disks.go); nil: the free space is not known
	ids        producerIDs
	stats      *nodeStats
	cleaner    *cleaner
	tiering    *tier.Service
	findings   *finding.Registry
	health     atomic.Pointer[Health] // nil until the node is open, and without a mesh
	reports    reports

	expiredPeers sync.Map // see dialPeer

	mesh        *peer.Mesh          // nil: this node is a cluster of its own
	router      *replication.Router // nil like mesh
	incarnation uint64              // of this process; peers tell processes apart by it
	remembering lock.Mutex          // held while known is replaced and written
	knownMu     sync.Mutex
	known       knownCluster                                                    // guarded by knownMu
	unwritten   bool                                                            // known is not in its file yet; guarded by remembering
	told        map[int32]peer.Hello                                            // nodes that asked to be registered while nobody could do it; guarded by remembering
	starts      startsLog                                                       // of this data directory and of the other nodes'
	confirmed   chan struct{}                                                   // closed when it is certain that no other process is this node
	running     context.Context                                                 // ends when the node is closed
	forPeers    wait.Group                                                      // requests of peers that are being answered
	seen        atomic.Pointer[[]int32]                                         // the nodes at all seeds, while the cluster forms
	started     atomic.Pointer[replication.MetadataGroup]                       // metadata, for requests of peers
	refused     chan int32                                                      // capacity 1: the peer that has refused this node
	peerAnswers atomic.Pointer[func(request []byte, reply func([]byte, error))] // set by the server
	retainer    atomic.Pointer[Retainer]                                        // says what retention has to keep
	leases      atomic.Pointer[Leases]                                          // is told before the leader changes
	scratchFS   vfs.FS                                                          // FS without the reserve: a scratch file must not use that up
	membership  context.Context                                                 // ends when the cluster no longer accepts this node
	expel       context.CancelCauseFunc                                         // ends membership

	// confirmsLevel is the feature level that this process confirms to the others. It is 0 until recordHold has run.
	confirmsLevel atomic.Uint32

	effective SettingsCache

	moving   atomic.Pointer[moveTable]
	replicas replicaTable
	suspects suspects
	opened   time.Time // when all replicas were open, or known to be offline
	wasReady atomic.Bool
	// hasMetadata is set once the start has caught up with the cluster's metadata.
	hasMetadata atomic.Bool
	patience    time.Duration       // goneAfter, or less in tests
	dirs        [64]lock.Mutex      // held while a topic's directory is created; chosen by the first byte of its id
	changed     chan struct{}       // capacity 1: the metadata changed
	closed      chan *cluster.Image // capacity 1: an image; the replicas of topics that it has as deleted are closed
	applied     reconciled          // reconcile owns this field
	stop        context.CancelFunc
	done        sync.WaitGroup

	ready struct {
		sync.Mutex
		wake chan struct{} // closed and replaced when replicas changed
	}
}

// Open opens the data directory, or creates it, and starts everything in it. It returns
// when the metadata is there, the cluster has ServingFeatureLevel, and all replicas have begun to start.
func Open(ctx context.Context, opts Options) (*Node, error) {
	if opts.Logger == nil {
		opts.Logger = slog.Default()
	}
	if opts.Clock == nil {
		opts.Clock = clock.New(opts.Now, opts.Logger)
	}
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.FS == nil {
		opts.FS = vfs.OS
	}
	if opts.Space == nil && opts.FS == vfs.OS {
		opts.Space = DiskSpace
	}
	n := &Node{opts: opts, machine: cluster.NewMachine(), changed: make(chan struct{}, 1), closed: make(chan *cluster.Image, 1), patience: goneAfter}
	n.barriers = newBarriers()
	n.refused, n.told, n.confirmed = make(chan int32, 1), map[int32]peer.Hello{}, make(chan struct{})
	n.membership, n.expel = context.WithCancelCause(context.Background())
	n.ready.wake = make(chan struct{})
	n.moving.Store(&moveTable{})
	n.running, n.stop = context.WithCancel(context.Background())
	n.ids.node, n.scratchFS = n, opts.FS
	n.cacheFiles()
	n.findings = finding.NewRegistry(opts.NodeID)
	n.stats = newNodeStats(opts.Registerer, n)
	n.cleaner = newCleaner(n, opts.Registerer)
	if err := n.open(ctx); err != nil {
		return nil, errors.Join(n.withoutSpace(err), n.Close())
	}
	n.addFindingSources()
	return n, nil
}

func (n *Node) open(ctx context.Context) (err error) {
	if n.lock, n.dir, err = openDataDir(n.opts.FS, n.opts.DataDir, n.opts.NodeID, n.opts.AuditEntry); err != nil {
		return err
	}
	if err := n.findReserve(); err != nil {
		return err
	}
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: n.opts.Static})
	if err != nil {
		return err
	}
	if err := n.findStore(settings.Tiering.URL); err != nil {
		return err
	}
	n.startSyncer(ctx, settings.WALBytes)
	if err := n.startMesh(); err != nil {
		return err
	}
	if n.opts.Space != nil {
		n.disks = log.NewDiskReserves(n.opts.FS, n.opts.DataDir, n.opts.Space)
	}
	n.raft, err = replication.OpenNode(replication.NodeConfig{
		NodeID: n.opts.NodeID, Router: n.router, Changed: n.groupChanged,
		AliveChanged: func(int32, bool) { n.replicaChanged() },
		Doubted:      n.damageReported,
		ReplicaLag:   units.Millis(settings.ReplicaLagMillis),
		FS:           n.opts.FS, Dir: n.opts.DataDir, Syncer: n.syncer, Now: n.opts.Now, Clock: n.Clock(),
		Logger: n.opts.Logger, Registerer: n.opts.Registerer, Reserve: n.disks,
	})
	if err != nil {
		return err
	}
	n.raft.SetOpening(true)
	if n.mesh != nil {
		n.mesh.Start()
		if err := n.confirm(ctx); err != nil {
			return err
		}
		n.connectPeers(n.known.Peers)
		n.awaitCopies(ctx)
	}
	if err := n.openMetadata(ctx); err != nil {
		return err
	}
	if err := n.register(ctx); err != nil {
		return err
	}
	if err := n.awaitServingLevel(ctx); err != nil {
		return err
	}
	if err := n.recordHold(ctx); err != nil {
		return err
	}
	if err := n.holdCopy(ctx); err != nil {
		return err
	}
	if err := n.holdAtStart(ctx); err != nil {
		return err
	}
	n.startClock(ctx)
	n.openTiering(settings.Tiering)
	n.removeOrphans()
	n.followDemotions()
	n.reconcile(ctx)
	n.raft.SetOpening(false)
	n.opened = time.Now()
	n.hasMetadata.Store(true)
	for _, run := range []func(context.Context){
		n.runReconcile, n.runPurge, n.runHousekeeping, n.runScrub, n.cleaner.run, n.runMoves, n.runBalance, n.runMembership, n.runSteps,
		n.runIdleFiles,
	} {
		n.done.Go(func() { run(n.running) })
	}
	n.startHealth()
	n.awaitFounders(ctx)
	return nil
}

// openMetadata starts the metadata's group. If the node belongs to no cluster yet, it forms
// one with its seeds or joins theirs.
func (n *Node) openMetadata(ctx context.Context) (err error) {
	cfg := replication.MetadataConfig{
		FS:        n.opts.FS,
		Dir:       filepath.Join(n.opts.DataDir, "metadata"),
		NodeID:    n.opts.NodeID,
		Directory: n.dir.ID,
		Router:    n.router,
		Bootstrap: true,
		Machine:   metadataMachine{n},
		Members:   n.members,
		Changed:   n.replicaChanged,
		Logger:    n.opts.Logger,
	}
	if n.mesh != nil {
		cfg.Node = n.raft
		if cfg.Bootstrap, err = n.form(ctx, cfg.Dir); err != nil {
			return err
		}
	}
	if n.metadata, err = replication.OpenMetadata(ctx, cfg); err != nil {
		return err
	}
	n.started.Store(n.metadata)
	return nil
}

// members returns the nodes that take part in the metadata's group.
func (n *Node) members() []replication.Member {
	var list []replication.Member
	image := n.machine.Image()
	for _, node := range image.Nodes() {
		list = append(list, replication.Member{Node: node.ID, Directory: node.Directory, Rack: node.Rack, Draining: image.Draining(node.ID)})
	}
	return list
}

// register stores this node's addresses in the metadata, and names the cluster if it is
// new.
func (n *Node) register(ctx context.Context) error {
	if err := n.awaitMetadata(ctx); err != nil {
		return err
	}
	image := n.machine.Image()
	if _, removed := image.Removed(n.dir.ID); removed && n.stillVotes(n.opts.NodeID) {
		return nil // the others need its vote to go on without it
	}
	if image.ClusterID() == "" {
		cmd := &cluster.BootstrapCluster{ClusterID: newClusterID(), FeatureLevel: n.maxLevel(), TimeMs: n.Clock().Now().UnixMilli()}
		if _, err := n.Propose(ctx, cmd); err != nil && n.machine.Image().ClusterID() != cmd.ClusterID {
			return fmt.Errorf("name the cluster: %w", err) // an earlier attempt may have succeeded
		}
	} else if err := n.checkSeeds(ctx); err != nil {
		return err
	}
	cmd, err := n.registration()
	if err != nil {
		return err
	}
	_, err = n.Propose(ctx, cmd)
	switch {
	case err != nil && n.mesh != nil && !isFinal(err):
		return fmt.Errorf("register this node: %w; check that the other nodes can reach it at %s (--peer-advertise)", err, n.opts.Peers.Advertise)
	case err != nil:
		return fmt.Errorf("register this node: %w", err)
	}
	return n.leaveOutIDs(ctx)
}

// awaitMetadata waits until this node has the current metadata. If it does not find the
// other nodes, or if they do not know it, it asks all that it can reach.
func (n *Node) awaitMetadata(ctx context.Context) error {
	if n.mesh == nil {
		return n.metadata.AwaitLeader(ctx)
	}
	for lost := n.isLost(); ; lost = true {
		if lost {
			if err := n.joinAgain(ctx); err != nil {
				return err
			}
		}
		attempt, cancel := context.WithTimeout(ctx, metadataPatience)
		err := n.metadata.AwaitLeader(attempt)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		n.sayWaits(err)
	}
}

// isLost reports whether other nodes look for this one at another address, or whether it
// does not know the addresses of some of them.
func (n *Node) isLost() bool {
	n.knownMu.Lock()
	defer n.knownMu.Unlock()
	for id, address := range n.known.Peers {
		if address == "" || id == n.opts.NodeID && address != n.opts.Peers.Advertise {
			return true
		}
	}
	return false
}

// sayWaits reports what a node without metadata waits for. Advice for clusters that have
// lost nodes is left out for a restored cluster, where it would be wrong.
func (n *Node) sayWaits(err error) {
	n.knownMu.Lock()
	origin := n.known.Copy
	n.knownMu.Unlock()
	what, args := "waiting for the cluster's metadata; a majority of the nodes that vote on it must run, and this node must reach their peer ports", []any{"error", err}
	if origin.state() == copyAlone {
		what = "waiting for the other nodes of the restored cluster; restore each from the same backup with the same seeds, and start them"
		args = append(args, "seeds", origin.Seeds)
	}
	if expired := n.ownCertificateExpired(); expired != nil {
		what = "this node cannot join its cluster: " + expired.Error()
	}
	n.opts.Logger.Warn(what, args...)
	if n.opts.Waits != nil {
		n.opts.Waits(what)
	}
}

// metadataPatience is how long a node waits for the metadata before it asks others about
// it.
const metadataPatience = 3 * time.Second

// registration returns the command that tells the cluster about this node.
func (n *Node) registration() (*cluster.RegisterNode, error) {
	listeners, err := n.listeners()
	if err != nil {
		return nil, err
	}
	return &cluster.RegisterNode{Node: cluster.Node{
		ID: n.opts.NodeID, Directory: n.dir.ID, Rack: n.opts.Rack, Listeners: listeners,
		MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: n.maxLevel(),
		Version: n.opts.Version, RegisteredMs: n.opts.Now().UnixMilli(),
	}}, nil
}

// newClusterID returns 16 random bytes in the form that Kafka uses.
func newClusterID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// metadataMachine shows the node's cluster.Machine to the metadata's group.
type metadataMachine struct{ n *Node }

// Apply gets old commands again if the group was restarted after its disk had failed. They
// are in the image already, and are skipped.
func (m metadataMachine) Apply(index uint64, command []byte) any {
	if index <= m.n.machine.Image().Index() {
		return cluster.Result{}
	}
	result := m.n.machine.Apply(index, command)
	if errors.Is(result.Err, cluster.ErrUnknownCommand) || errors.Is(result.Err, cluster.ErrCorruptCommand) {
		m.n.opts.Logger.Error("this version does not understand a metadata command, and cannot follow further changes; run a newer fanfold", "index", index, "error", result.Err)
	}
	m.n.notify()
	return result
}

func (m metadataMachine) Snapshot() []byte { return m.n.machine.Snapshot() }

// Restore ignores an older state, for the same reason.
func (m metadataMachine) Restore(state []byte) error {
	restored := cluster.NewMachine()
	if err := restored.Restore(state); err != nil {
		return err
	}
	if restored.Image().Index() < m.n.machine.Image().Index() {
		return nil
	}
	defer m.n.notify()
	return m.n.machine.Restore(state)
}

func (n *Node) notify() {
	select {
	case n.changed <- struct{}{}:
	default:
	}
}

// Image returns the newest metadata.
func (n *Node) Image() *cluster.Image { return n.machine.Image() }

// NodeID returns this node's id.
func (n *Node) NodeID() int32 { return n.opts.NodeID }

// ClusterID returns the cluster's id.
func (n *Node) ClusterID() string { return n.machine.Image().ClusterID() }

// Configs returns the node's configs in their layers.
func (n *Node) Configs() configs.BrokerConfig {
	return n.machine.Image().BrokerConfig(n.opts.NodeID, n.opts.Static)
}

// Propose commits a change of the metadata.
func (n *Node) Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	answer, err := n.metadata.Propose(ctx, cluster.Encode(cmd))
	result, ok := answer.(cluster.Result)
	if err == nil && !ok {
		err = replication.ErrMetadataUnavailable
	}
	if errors.Is(err, replication.ErrMetadataUnavailable) {
		// With one voter the disk is the reason. Clients try again after both errors.
		if n.mesh != nil {
			return cluster.Result{}, protocol.Errorf(kerr.NotController, "%v", err)
		}
		return cluster.Result{}, protocol.Errorf(kerr.KafkaStorageError, "%v", err)
	}
	if err != nil {
		return cluster.Result{}, err
	}
	if result.Err != nil {
		if together, ok := cmd.(*cluster.Together); ok && n.machine.Applied(together) {
			return cluster.Result{}, nil
		}
		if first, ok := madeBefore(n.machine.Image(), cmd); ok {
			return first, nil
		}
	}
	return result, result.Err
}

// madeBefore returns the result of a command that was refused because the image already has
// what it asks for. This happens if the answer to the first attempt was lost and the
// command was proposed again.
func madeBefore(i *cluster.Image, cmd cluster.Command) (r cluster.Result, ok bool) {
	switch c := cmd.(type) {
	case *cluster.CreateTopic:
		r.Topic = i.TopicByID(c.ID)
		return r, r.Topic != nil
	case *cluster.DeleteTopic:
		return r, i.TopicByID(c.ID) == nil
	case *cluster.CreatePartitions:
		t := i.TopicByID(c.ID)
		return r, t != nil && len(t.Partitions) == int(c.From)+len(c.Assignment)
	case *cluster.Define:
		return r, slices.ContainsFunc(c.Changes, func(change cluster.DefinitionChange) bool {
			d, _ := i.Definition(change.Key)
			return d.Version == c.ID
		})
	case *cluster.RemoveNode:
		return r, i.Node(c.ID) == nil
	case *cluster.ForceReplica:
		t := i.TopicByID(c.Topic)
		return r, t != nil && int(c.Partition) < len(t.Partitions) && t.Partitions[c.Partition].Survivor == c.Survivor
	}
	return r, false
}

// After its start a node is not ready while partitions have no leader or replicas are
// catching up. These are the longest times for that, so that a single one cannot keep the
// node from getting ready.
const (
	leaderPatience  = 30 * time.Second
	catchUpPatience = 10 * time.Minute
)

// Ready returns why clients should not come to this node and no other node should be taken
// down, or nil. There are two reasons:
//
//   - The node is out of service (Health).
//   - After the start, until the node was ready once: a replica is offline, does not serve yet,
//     or is still catching up.
func (n *Node) Ready() error {
	if err := n.health.Load().Outage(); err != nil {
		return fmt.Errorf("this node is out of service: %w", err)
	}
	if n.wasReady.Load() {
		return nil
	}
	waited := time.Since(n.opened)
	if err := n.missed(waited < catchUpPatience); err != nil {
		return err
	}
	if err := n.Settled(); err != nil && (waited < leaderPatience || !n.servesAny()) {
		return err
	}
	n.wasReady.Store(true)
	return nil
}

// Settled returns why this node does not serve all of its replicas yet, or nil. Replicas
// that are offline because of an error do not count; /metrics shows them.
func (n *Node) Settled() error {
	waiting := 0
	first := ""
	for meta := range n.machine.Image().Topics() {
		if !n.topicStarted(meta, 0) {
			waiting++
			first = cmp.Or(first, meta.Name)
		}
	}
	if waiting > 0 {
		return fmt.Errorf("%d topics are not ready, such as %s", waiting, first)
	}
	return nil
}

// farewell is how long a node still answers after it has handed over its partitions.
// Meanwhile clients that write are told who leads now. If they only found their connection
// closed, they would have to ask, and some do that every five seconds at most (franz-go).
const farewell = 250 * time.Millisecond

// Resign hands over what this node leads, because it is about to stop. The node serves
// until then. If another node took something over, Resign returns a little later
// (farewell).
func (n *Node) Resign(ctx context.Context) error {
	if l := n.leases.Load(); l != nil {
		(*l).Stop(ctx)
	}
	if n.raft == nil || n.mesh == nil {
		return nil
	}
	n.announceShutdown(ctx)
	shared := false
	n.eachReplica(func(r *localReplica) {
		list, leads := r.group.Replicas()
		shared = shared || leads && len(list) > 1
	})
	if err := n.raft.Resign(ctx); err != nil || !shared {
		return err
	}
	wait.For(ctx, farewell)
	return nil
}

// Close stops everything cleanly.
func (n *Node) Close() error {
	n.stop()
	defer n.expel(nil)
	n.done.Wait()
	n.forPeers.Wait()
	n.findings.Wait()
	if n.tiering != nil {
		n.tiering.Close()
	}
	var errs []error
	if n.raft != nil {
		errs = append(errs, n.raft.Close())
	}
	if n.metadata != nil {
		errs = append(errs, n.metadata.Close())
	}
	if n.mesh != nil {
		errs = append(errs, n.mesh.Close())
	} else if n.opts.Peers.Listener != nil {
		_ = n.opts.Peers.Listener.Close() // an earlier error matters more
	}
	if n.syncer != nil {
		n.syncerStop.Do(n.stopSyncer)
	}
	if n.reserve != nil {
		errs = append(errs, n.reserve.Close())
	}
	if n.lock != nil {
		errs = append(errs, n.lock.Close())
	}
	return errors.Join(errs...)
}

// DirError explains what is wrong with a data directory, and what helps.
func DirError(dir string, err error) error {
	switch {
	case errors.Is(err, vfs.ErrLocked):
		return fmt.Errorf("data directory %s is used by another process: stop that one, or choose another with --data-dir", dir)
	case errors.Is(err, os.ErrPermission) && os.Geteuid() > 0: // Windows has no such ids
		return fmt.Errorf("data directory %s: no permission for user %d: make that user the owner of the directory and all in it, or choose another with --data-dir", dir, os.Geteuid())
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("data directory %s: no permission: give this user access to it, or choose another with --data-dir", dir)
	}
	return fmt.Errorf("data directory %s: %w", dir, err)
}
