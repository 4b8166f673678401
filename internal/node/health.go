package node

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/internal/traffic"
	"github.com/fanfold/fanfold/internal/wait"
)

// The times of health.go are counted in checks and not read from a clock, so that a pause of the whole process is no fault.
const (
	healthInterval = 250 * time.Millisecond

	// cutOffAfter is how long a node stays in service while it reaches no majority. It cannot tell whether the other
	// nodes are cut off too, so it waits out short network outages.
	cutOffAfter = 6 * time.Second

	// settleAfter is how long the reason must last before a node withdraws or returns. It is longer than the others
	// need to notice a fault of their own, so a fault that hits all nodes at once makes none of them withdraw.
	settleAfter = 3 * time.Second
)

// The reasons for which a node is out of service. Clients see them without authentication, so they have no details.
var (
	errCutOff      = errors.New(finding.CutOff)
	errStaleAccess = errors.New("it lacks the latest changes of users, ACLs or access keys")
	errCertificate = errors.New(finding.CertificateExpired)
	faultText      = map[raftextra.Fault]error{
		raftextra.DiskHangs:          errors.New("its disk does not respond"),
		raftextra.DiskFails:          errors.New("its disk cannot be written"),
		raftextra.MetadataFails:      errors.New("its metadata store cannot be written"),
		raftextra.CertificateExpired: errCertificate,
	}
)

// Health decides whether a node is in service. The listeners, /readyz, the findings and the elections all read that
// decision. A node is out of service if it is cut off from the majority, if its users are stale, or if it has a fault while the
// others can do its work. docs/internals/cluster.md#health explains the rules.
//
// A nil Health, like that of a single node, is always in service.
type Health struct {
	node     *Node
	raft     raftextra.Node
	metadata raftextra.Metadata
	probe    diskProbe
	access   accessSums

	certificateExpired atomic.Bool

	state atomic.Pointer[healthState]

	mu struct {
		sync.Mutex
		onOutage []func(why error)
	}
}

// standing says how far a node leaves its work to the others.
type standing uint8

const (
	inService standing = iota
	// following means that the node leads only what the others cannot lead without it.
	following
	// withdrawn means that the node is out of service, and appears dead to the others.
	withdrawn
	// refusing means that the node is out of service and demoted, but still replicates and votes. It keeps its connections
	// to the peers, which could not be opened again with an expired certificate.
	refusing
)

func (s standing) participation() raftextra.Participation {
	switch s {
	case inService, refusing:
		return raftextra.Participates
	case withdrawn:
		return raftextra.Withdrawn
	}
	return raftextra.Follows
}

// healthState is the result of a check. It is replaced and never changed.
type healthState struct {
	fault     raftextra.Fault
	detail    error // the error behind fault, if there is one
	standing  standing
	outage    error // why the node is out of service; nil if it is in service
	accessLag accessLag

	alone    time.Duration // for how long the node has reached no majority
	differed time.Duration // for how long another standing has been called for
}

// observation is what one check finds.
type observation struct {
	fault  raftextra.Fault
	detail error
	cutOff bool // the node hears neither a majority of the metadata's voters nor one of all nodes

	ownAccess, newestAccess accessState

	// majoritySound means that the other nodes that are running without a fault are a majority of the metadata's voters.
	majoritySound bool
}

// standing returns how far a node should leave its work to the others.
func (o observation) standing() standing {
	switch {
	case o.fault == raftextra.NoFault, !o.majoritySound:
		return inService
	case o.fault == raftextra.CertificateExpired:
		return refusing
	case o.fault == raftextra.MetadataFull:
		// Replicas fill up together, and workers must be able to drain the queues through every node.
		return following
	}
	// This holds even if a partition then lacks a majority. Without current metadata, the node would confirm writes to
	// topics that were deleted.
	return withdrawn
}

// next returns the state after one more check.
func (s healthState) next(o observation) healthState {
	s.fault = o.fault
	s.detail = o.detail
	s.differed += healthInterval
	if wanted := o.standing(); wanted == s.standing || s.differed >= settleAfter {
		s.standing = wanted
		s.differed = 0
	}
	s.alone += healthInterval
	if !o.cutOff {
		s.alone = 0
	}
	s.accessLag = s.accessLag.next(o.ownAccess, o.newestAccess)
	switch {
	case s.standing == withdrawn && faultText[o.fault] != nil:
		s.outage = faultText[o.fault]
	case s.standing == withdrawn: // the fault has just ended, and remains the reason
	case s.standing == refusing:
		s.outage = errCertificate
	case s.alone >= cutOffAfter, s.outage != nil && o.cutOff:
		s.outage = errCutOff
	case s.accessLag.isStale(): // even if no other node can serve
		s.outage = errStaleAccess
	default:
		s.outage = nil
	}
	return s
}

// HealthOf returns the Health of a node, or nil if that is not a *Node. It is not a method, because those of Node are
// public (broker.LocalNode).
func HealthOf(core Core) *Health {
	if n, ok := core.(*Node); ok {
		return n.health.Load()
	}
	return nil
}

// Outage returns why the node is out of service, or nil. It takes no lock.
func (h *Health) Outage() error {
	if h == nil {
		return nil
	}
	return h.state.Load().outage
}

// MetadataOutage is Outage for clients that can do nothing without current metadata. It also returns an error while
// the node stays in service although its metadata store has no space.
func (h *Health) MetadataOutage() error {
	if h != nil && h.state.Load().standing == following {
		return faultText[raftextra.MetadataFails]
	}
	return h.Outage()
}

// refusesClients reports whether the node is out of service although the others still count on its replicas.
func (h *Health) refusesClients() bool { return h.StaleAccess() || h.OutForCertificate() }

// OutForCertificate reports whether the node is out of service because a certificate has expired.
func (h *Health) OutForCertificate() bool { return h != nil && h.state.Load().standing == refusing }

// StaleAccess reports whether the node must not trust its users, ACLs and access keys. It is then also out of service.
func (h *Health) StaleAccess() bool { return h != nil && h.state.Load().accessLag.isStale() }

// CutOff reports whether the node is out of service because it reaches no majority. It would then not learn of a change
// of users, ACLs or access keys.
func (h *Health) CutOff() bool { return h != nil && h.state.Load().alone >= cutOffAfter }

// DiskHangs reports whether the node's disk does not respond now.
func (h *Health) DiskHangs() bool { return h != nil && h.state.Load().fault == raftextra.DiskHangs }

// OnOutage registers a function that is called whenever the node goes out of service. It must not block.
func (h *Health) OnOutage(f func(why error)) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.onOutage = append(h.mu.onOutage, f)
}

// CountTraffic includes the connections of a listener in the node's traffic, which tells a busy link from a slow one.
func (h *Health) CountTraffic(counters traffic.Counters) {
	if h != nil {
		h.node.reports.traffic.Add(counters)
	}
}

// Stale reports whether the node's view of the cluster cannot be trusted.
func (h *Health) Stale() bool {
	if h == nil {
		return false
	}
	s := h.state.Load()
	hasStorageFault := s.fault != raftextra.NoFault && s.fault != raftextra.CertificateExpired
	return s.outage != nil || hasStorageFault || !h.node.HearsMajority()
}

// Silence returns for how long another node has not been heard.
func (h *Health) Silence(node int32) time.Duration {
	if h == nil {
		return math.MaxInt64
	}
	return h.node.raft.Silence(node)
}

// errAskedIsOut is what a withdrawn node says about the others, which are running although it ignores them.
var errAskedIsOut = errors.New("the node that was asked has withdrawn from the cluster, and has no contact with it")

// Silent returns why a node is not heard from although it is running. It returns nil if that node is heard from, or
// seems to be down. A node that refuses its clients because of its certificate is silent too: only its peers hear it.
func (h *Health) Silent(node int32) error {
	if h == nil {
		return nil
	}
	fault, running := h.raft.PeerFault(node)
	if report := h.node.reports.of(node); fault == raftextra.CertificateExpired && report != nil && report.RefusesClients {
		return errCertificate
	}
	if h.node.Alive(node) {
		return nil
	}
	if running && h.Withdrawn() {
		return errAskedIsOut
	}
	if h.node.showsExpiredCertificate(node) {
		return errCertificate
	}
	return faultText[fault]
}

// Withdrawn reports whether the node has left all its work to the others, which it knows to be a sound majority.
func (h *Health) Withdrawn() bool {
	return h != nil && h.state.Load().standing == withdrawn
}

// startHealth begins to check a node that has peers.
func (n *Node) startHealth() {
	if n.mesh == nil {
		return
	}
	h := &Health{node: n, raft: n.raft.Internal(), metadata: n.metadata.Internal()}
	h.state.Store(&healthState{})
	n.health.Store(h)
	n.reports.traffic.Add(n.mesh.Traffic()...)
	n.done.Go(func() { h.probe.run(n.running, n) })
	n.done.Go(func() { h.run(n.running) })
	n.done.Go(func() { h.watchCertificates(n.running) })
	n.done.Go(func() { n.runReports(n.running, h) })
	n.done.Go(func() { n.reports.measureStalls(n.running) })
	n.done.Go(func() { n.runJudge(n.running, h) })
	n.done.Go(func() { n.runDemotions(n.running) })
}

// watchCertificates has a goroutine of its own, because it reads the files of certificates that have changed.
func (h *Health) watchCertificates(ctx context.Context) {
	for wait.For(ctx, probeInterval) {
		found := h.node.findings.CheckSource(finding.Certificate)
		h.certificateExpired.Store(slices.ContainsFunc(found, finding.Finding.ImpairsReplicas))
	}
}

func (h *Health) run(ctx context.Context) {
	for wait.For(ctx, healthInterval) {
		before := h.state.Load()
		now := before.next(h.observe())
		h.state.Store(&now)
		h.act(before, &now)
		if !h.node.wasReady.Load() {
			_ = h.node.Ready() // so that the start ends even if nobody asks
		}
	}
}

// observe makes one check. It must not touch the disk, which may hang.
func (h *Health) observe() observation {
	n := h.node
	var o observation
	o.fault, o.detail = h.ownFault(h.probe.result())
	o.newestAccess = n.reports.newestAccess()
	o.ownAccess = h.access.of(n.Image())
	nodes := n.Image().Nodes()
	var heard, voters, soundVoters int
	for _, other := range nodes {
		votes := n.metadata.Votes(other.ID)
		heard += countIf(n.Alive(other.ID))
		voters += countIf(votes)
		soundVoters += countIf(votes && h.raft.IsSound(other.ID))
	}
	o.cutOff = 2*heard <= len(nodes) && !n.HearsMajority()
	o.majoritySound = 2*soundVoters > voters
	return o
}

func countIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// ownFault returns what is wrong with the storage or the certificates that the whole node depends on.
func (h *Health) ownFault(probed probeResult) (raftextra.Fault, error) {
	metadataErr := h.metadata.Failure()
	switch {
	case probed.hangs || h.metadata.Hangs():
		return raftextra.DiskHangs, nil
	case probed.err != nil:
		return raftextra.DiskFails, probed.err
	case isFull(metadataErr):
		return raftextra.MetadataFull, metadataErr
	case metadataErr != nil:
		return raftextra.MetadataFails, metadataErr
	case h.certificateExpired.Load():
		return raftextra.CertificateExpired, nil
	}
	return raftextra.NoFault, nil
}

func isFull(err error) bool { return errno.Is(err, syscall.ENOSPC) || errno.Is(err, syscall.EDQUOT) }

// act carries out the difference between two states.
func (h *Health) act(before, now *healthState) {
	logger := h.node.opts.Logger
	if now.fault != before.fault {
		h.raft.SetFault(now.fault)
	}
	if now.standing != before.standing {
		h.raft.SetParticipation(now.standing.participation())
	}
	switch {
	case now.outage != nil && before.outage == nil:
		h.mu.Lock()
		listeners := slices.Clone(h.mu.onOutage)
		h.mu.Unlock()
		for _, f := range listeners {
			f(now.outage)
		}
		logger.Error("this node is out of service, and sends its clients to the other nodes", "cause", now.outage, "error", now.detail)
	case now.outage == nil && before.outage != nil:
		logger.Warn("this node is in service again") // so that a log which shows the start also shows the end
	}
}
