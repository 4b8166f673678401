package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

const (
	// planLife is how long a plan, and the entries after it, are kept if nobody asks for
	// it. Its segments are not kept: retention or compaction may remove them. A replica
	// that asks for one that is gone is told so, and asks for another plan.
	planLife = time.Minute

	// entriesBytes is the size up to which an empty replica gets a log as entries.
	entriesBytes = 64 << 20

	// mostWait is the longest time that an answer waits for the throttle. It is shorter
	// than partTimeout, after which the replica would give up. If the answer is refused,
	// the replica asks again.
	mostWait = 20 * time.Second

	// maxFetches is how many replicas of a node may fetch at a time. As many more may if their
	// groups need them for a majority.
	maxFetches = 4
)

// installs is what the groups of a node share when they fetch whole segments from other
// nodes, or serve them.
type installs struct {
	node          *Node
	source        func(node int32) source // to fetch from
	send, receive *throttle

	ctx    context.Context
	cancel context.CancelFunc
	calls  sync.WaitGroup

	mu struct {
		sync.Mutex
		closed     bool
		plans      map[planKey]*servedPlan
		fetching   int
		claims     map[GroupID]claim // of the replicas that are fetching
		allowances map[int32]*allowance
	}
}

// planKey says for whom a plan was made. Each has one plan at a time.
type planKey struct {
	group GroupID
	node  int32
}

type servedPlan struct {
	id    uint64
	last  uint64 // the log's last entry
	bytes []byte
	used  time.Time
}

func newInstalls(n *Node, rate int64) *installs {
	in := &installs{node: n, send: newThrottle(rate), receive: newThrottle(rate)}
	in.ctx, in.cancel = context.WithCancel(context.Background())
	in.mu.plans = map[planKey]*servedPlan{}
	in.mu.claims = map[GroupID]claim{}
	in.mu.allowances = map[int32]*allowance{}
	in.source = func(node int32) source { return &meshSource{router: n.cfg.Router, node: node, throttle: in.receive} }
	if router := n.cfg.Router; router != nil {
		router.mesh.Handle(peer.Manifest, in.received(in.serveManifest))
		router.mesh.Handle(peer.Segment, in.received(in.servePart))
		router.mesh.Handle(peer.Demand, in.received(in.serveDemand))
		router.mesh.Handle(peer.Allowance, in.received(in.serveAllowance))
	}
	return in
}

// SetCatchupRates limits, in bytes a second, what this node sends and receives to fill
// replicas that are far behind: whole segments and entries. 0 means no limit. What their leaders
// append meanwhile does not count, and neither do replicas that a majority needs.
func (n *Node) SetCatchupRates(send, receive int64) {
	n.installs.send.set(send)
	n.installs.receive.set(receive)
}

// received answers each request on a goroutine of its own, because it may wait for the disk
// or for the throttle.
func (in *installs) received(answer func(m *peer.Message) error) func(*peer.Message) {
	return func(m *peer.Message) {
		in.mu.Lock()
		closed := in.mu.closed
		if !closed {
			in.calls.Add(1)
		}
		in.mu.Unlock()
		if closed {
			m.Refuse(errNoReplica)
			m.Release()
			return
		}
		go func() {
			defer in.calls.Done()
			if err := answer(m); err != nil {
				m.Refuse(err)
			}
			m.Release()
		}()
	}
}

// close stops the answers that are being prepared.
func (in *installs) close() {
	in.mu.Lock()
	in.mu.closed = true
	in.mu.Unlock()
	in.cancel()
	in.calls.Wait()
}

func (in *installs) serveManifest(m *peer.Message) error {
	q, err := decodeManifestRequest(m.Payload)
	if err != nil {
		return fmt.Errorf("manifest request: %w", err)
	}
	ref, err := in.plan(in.ctx, m.From.NodeID, q)
	if err != nil {
		return err
	}
	m.Reply(ref.encode())
	return nil
}

func (in *installs) servePart(m *peer.Message) error {
	q, err := decodePartRequest(m.Payload)
	if err != nil {
		return fmt.Errorf("segment request: %w", err)
	}
	b, file, err := in.part(in.ctx, m.From.NodeID, q)
	switch {
	case errors.Is(err, errGone):
		m.Reply([]byte{partGone})
	case err != nil:
		return err
	case b != nil:
		m.Reply(append([]byte{partBytes}, b...))
	default:
		m.ReplyFiles([]byte{partBytes}, []log.Range{file})
	}
	return nil
}

func (in *installs) serveDemand(m *peer.Message) error {
	r := codec.NewReader(m.Payload)
	g := in.node.group(r.GroupID())
	if err := r.End(); err != nil {
		return fmt.Errorf("demand request: %w", err)
	}
	if g == nil {
		return errNoReplica
	}
	m.Reply(g.demand(m.From.NodeID).encode())
	return nil
}

// plan makes a plan for a node.
func (in *installs) plan(ctx context.Context, node int32, q manifestRequest) (planRef, error) {
	g := in.node.group(q.group)
	if g == nil {
		return planRef{}, errNoReplica
	}
	p, ok, err := g.plan(ctx, q.blank)
	if err != nil || !ok {
		return planRef{}, err
	}
	g.beginsAnew(node)
	served := &servedPlan{id: rand.Uint64() | 1, last: p.log.Index, bytes: p.encode(), used: time.Now()}
	if len(served.bytes) > maxPlanBytes {
		return planRef{}, fmt.Errorf("plan of %d bytes: at most %d can be sent", len(served.bytes), maxPlanBytes)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.mu.plans[planKey{q.group, node}] = served
	return p.ref(served.id, served.bytes), nil
}

// given returns the last entry of what a node's replica is fetching, or has just fetched.
// It is 0 if there is nothing.
func (in *installs) given(id GroupID, node int32) uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	if p := in.mu.plans[planKey{id, node}]; p != nil {
		return p.last
	}
	return 0
}

// expire removes plans that nobody has asked for lately.
func (in *installs) expire() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for k, p := range in.mu.plans {
		if time.Since(p.used) > planLife {
			delete(in.mu.plans, k)
		}
	}
}

// errGone says that the requested data no longer exists. Another plan helps.
var errGone = errors.New("it is not there any more")

// part returns a part of a plan or of a segment's file, when the throttle allows it.
func (in *installs) part(ctx context.Context, node int32, q partRequest) ([]byte, log.Range, error) {
	if q.plan != 0 { // a plan, which is small
		b, err := in.planPart(planKey{q.group, node}, q)
		return b, log.Range{}, err
	}
	in.mu.Lock()
	if p := in.mu.plans[planKey{q.group, node}]; p != nil {
		p.used = time.Now()
	}
	in.mu.Unlock()
	g := in.node.group(q.group)
	if g == nil {
		return nil, log.Range{}, errNoReplica
	}
	g.mu.Lock()
	l := g.mu.log
	g.mu.Unlock()
	if l == nil {
		return nil, log.Range{}, errNoReplica
	}
	r, err := l.FileRange(q.part)
	if errors.Is(err, log.ErrNotFound) {
		g.overtaken(node)
		err = errGone
	}
	if err != nil {
		return nil, log.Range{}, err
	}
	lacks := l.BytesBehind(q.part.File.BaseOffset, q.part.Pos+int64(q.part.Bytes))
	ctx, cancel := context.WithTimeout(ctx, mostWait)
	defer cancel()
	if g.paceBy(ctx, in.send, node, g.sending(node, q.part.Bytes, lacks), q.part.Bytes) != nil {
		r.Release()
		return nil, log.Range{}, errThrottled
	}
	return nil, r, nil
}

var errThrottled = errors.New("more is asked for than the rate allows: later")

func (in *installs) planPart(k planKey, q partRequest) ([]byte, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	p := in.mu.plans[k]
	if p == nil || p.id != q.plan {
		return nil, errGone
	}
	if q.part.Pos > int64(len(p.bytes)-q.part.Bytes) {
		return nil, fmt.Errorf("plan of %d bytes has none at %d to %d", len(p.bytes), q.part.Pos, q.part.Pos+int64(q.part.Bytes))
	}
	p.used = time.Now()
	return p.bytes[q.part.Pos:][:q.part.Bytes:q.part.Bytes], nil
}

// plan takes a snapshot and describes this replica's log as of that moment. ok is false if
// an empty replica is better served with entries.
func (g *Group) plan(ctx context.Context, blank bool) (p installPlan, ok bool, err error) {
	g.mu.Lock()
	l, term := g.mu.log, g.mu.term
	g.mu.Unlock()
	if l == nil || term == 0 {
		return p, false, ErrNotLeader
	}
	if blank && l.First() == 1 && l.Size() <= entriesBytes {
		return p, false, nil
	}
	if err := g.Settle(ctx, 0); err != nil { // this takes a snapshot
		return p, false, err
	}
	for range 3 {
		m, found, err := g.snapshots().load()
		if err == nil && !found {
			err = errors.New("nothing is committed yet")
		}
		if err != nil {
			return p, false, err
		}
		// Everything applied is committed. The state of a snapshot contains nothing that is
		// not durable.
		durable, _ := l.Durable()
		x, err := l.Export(min(g.shownIndex.Load(), durable))
		if err != nil {
			return p, false, err
		}
		if x.First <= m.index+1 && x.Index >= m.index {
			return installPlan{log: x, term: term, manifest: m.encode()}, true, nil
		}
		// A newer snapshot was taken meanwhile, and entries were removed.
	}
	return p, false, errors.New("log moves too fast")
}

// enter admits a replica that wants to fetch, unless enough others are fetching.
func (in *installs) enter(needed bool) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.mu.fetching >= maxFetches && (!needed || in.mu.fetching >= 2*maxFetches) {
		return false
	}
	in.mu.fetching++
	return true
}

func (in *installs) leave() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.mu.fetching--
}
