package replication

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/replication/internal/detector"
	"github.com/fanfold/fanfold/replication/internal/election"
	"github.com/fanfold/fanfold/replication/peer"
)

// majorityWindow is how old a heartbeat may be, from the moment it was sent, so that its
// answer still counts for HasMajority. It is shorter than detector.SuspectAfter, so a peer
// that has answered such a heartbeat cannot have suspected this node since.
const majorityWindow = 300 * time.Millisecond

// promisedUntil returns how long a leader of an older release may rely on an answer that an
// earlier process of this node gave. Until then nobody here votes for another one.
func (l *liveness) promisedUntil() time.Time { return l.opened.Add(majorityWindow) }

// liveness is what a node knows about its peers.
type liveness struct {
	opened time.Time
	now    func() time.Time // the node's clock, which may stand still while its machine does
	began  time.Time        // by that clock; the times in our heartbeats count from here
	change chan struct{}    // capacity 1: mu.changes is not empty
	late   atomic.Int64     // nanoseconds by which checks of the peers came too late, in total

	// states is what other code reads about each peer. It is replaced and never changed, so
	// it can be read without a lock, whatever locks are held.
	states atomic.Pointer[map[int32]peerState]

	mu struct {
		sync.Mutex
		detector   *detector.Detector
		peers      map[int32]*peerHealth
		changes    []detector.Change
		sent       time.Duration   // time in our newest heartbeats; each round has a later one
		suspicions uint32          // first value for the next new peer: more than any peer had that was forgotten
		eras       uint64          // newest era of any peer, so that no two peers share one, even if one was forgotten
		fault      raftextra.Fault // what this node's heartbeats report
		withdrawn  bool            // see raftextra.Withdrawn
	}
}

// peerState says how a peer is.
type peerState struct {
	since   time.Time     // when it was first heard, or heard again; zero: it is suspected
	process uint64        // incarnation of the process that was heard
	slack   time.Duration // extra time that it gets because it is slow

	// era gets a new and higher number each time it becomes unknown what the peer's
	// replicas follow: another process answers, or the peer has suspected this node.
	// Answers of an earlier era do not count any more. 0 means that the peer has not
	// answered yet.
	era uint64
}

// peerHealth is what heartbeats told about one peer.
type peerHealth struct {
	process    uint64          // its incarnation, as of its last answer
	answered   time.Duration   // when the newest heartbeat was sent that it has answered; 0: none
	suspicions uint32          // how often this node has suspected it
	suspected  uint32          // how often it has suspected this node, as far as it has said
	era        uint64          // see peerState
	beat       time.Time       // when its last heartbeat arrived, even if that was no sign of life
	fault      raftextra.Fault // what that heartbeat reported
}

func newLiveness(now func() time.Time) *liveness {
	l := &liveness{opened: time.Now().Add(-time.Nanosecond), now: now, began: now().Add(-time.Nanosecond), change: make(chan struct{}, 1)}
	l.mu.detector = detector.New()
	l.mu.peers = map[int32]*peerHealth{}
	l.states.Store(&map[int32]peerState{})
	return l
}

// watch sets the peers.
func (l *liveness) watch(nodes []int32, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.detector.Watch(nodes, now)
	for node, p := range l.mu.peers {
		if !slices.Contains(nodes, node) {
			l.mu.suspicions = max(l.mu.suspicions, p.suspicions+1) // it was not told of votes meanwhile
			delete(l.mu.peers, node)
		}
	}
	for _, node := range nodes {
		if l.mu.peers[node] == nil {
			l.mu.peers[node] = &peerHealth{suspicions: l.mu.suspicions}
		}
	}
	l.publish()
}

// publish copies what the detector found to states. The caller holds mu.
func (l *liveness) publish() {
	changes := l.mu.detector.Take()
	for _, c := range changes {
		if p := l.mu.peers[c.Node]; p != nil && c.Kind == detector.Suspected {
			p.suspicions++
		}
	}
	l.mu.changes = append(l.mu.changes, changes...)
	states := make(map[int32]peerState, len(l.mu.peers))
	for node, h := range l.mu.detector.Nodes {
		s := peerState{since: h.Since, process: h.Incarnation, slack: h.Slack}
		if h.Suspected {
			s.since = time.Time{}
		}
		if p := l.mu.peers[node]; p != nil {
			s.era = p.era
		}
		states[node] = s
	}
	l.states.Store(&states)
	if len(changes) > 0 {
		signal(l.change)
	}
}

// tick checks all peers. answers reports whether a peer's machine answers.
func (l *liveness) tick(now time.Time, answers func(node int32) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.late.Add(int64(l.mu.detector.Tick(now, answers)))
	if len(l.mu.detector.Changes) > 0 {
		l.publish()
	}
}

// heard notes a sign of life of a peer's process.
func (l *liveness) heard(node int32, process uint64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hear(node, process, now)
}

// hear is heard for callers that hold mu.
func (l *liveness) hear(node int32, process uint64, now time.Time) {
	if l.mu.withdrawn {
		return
	}
	l.mu.detector.Heard(node, process, now)
	if len(l.mu.detector.Changes) > 0 {
		l.publish()
	}
}

// lost notes a lost connection.
func (l *liveness) lost(node int32, refused bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.detector.Lost(node, refused, now)
	if len(l.mu.detector.Changes) > 0 {
		l.publish()
	}
}

// take returns what became known since the last call.
func (l *liveness) take() []detector.Change {
	l.mu.Lock()
	defer l.mu.Unlock()
	changes := l.mu.changes
	l.mu.changes = nil
	return changes
}

// isAlive reports whether a peer is not suspected.
func (l *liveness) isAlive(node int32) bool { return !l.state(node).since.IsZero() }

// state returns how a peer is, and zero if the node is no peer.
func (l *liveness) state(node int32) peerState { return (*l.states.Load())[node] }

// slack returns the extra time that a peer gets because its answers come late. A peer that
// is suspected gets none, because nobody waits for it.
func (l *liveness) slack(node int32) time.Duration {
	if s := l.state(node); !s.since.IsZero() {
		return s.slack
	}
	return 0
}

// ownSlack returns the least slack of the peers that are heard. If all of them answer late,
// this node is probably the slow one.
func (l *liveness) ownSlack() time.Duration {
	least := never
	for _, s := range *l.states.Load() {
		if !s.since.IsZero() {
			least = min(least, s.slack)
		}
	}
	if least == never {
		return 0
	}
	return least
}

// silence returns how long a peer has not been heard. A node that is no peer was never
// heard.
func (l *liveness) silence(node int32, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.mu.detector.Nodes[node]; h != nil {
		return now.Sub(h.Heard)
	}
	return math.MaxInt64
}

// newest returns the time in the newest heartbeats.
func (l *liveness) newest() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.sent
}

// beats makes heartbeats for some peers. Their time is later than that of all earlier ones,
// even if the clock stands still.
func (l *liveness) beats(now time.Time, to func(node int32) bool) map[int32]heartbeat {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.sent = max(now.Sub(l.began), l.mu.sent+1)
	list := make(map[int32]heartbeat, len(l.mu.peers))
	for node, p := range l.mu.peers {
		if to(node) {
			hears := l.isAlive(node) && l.hasHeard(node) && !l.mu.withdrawn
			list[node] = heartbeat{hears: hears, fault: l.mu.fault, sent: l.mu.sent, suspicions: p.suspicions}
		}
	}
	return list
}

// hasHeard reports whether a peer was ever heard. The caller holds mu.
func (l *liveness) hasHeard(node int32) bool {
	h := l.mu.detector.Nodes[node]
	return h != nil && h.Incarnation != 0
}

// received notes a heartbeat of a peer's process, or the answer to one of ours. It returns
// the answer that is due, if any, and whether the peer has suspected this node since it was
// last asked.
//
// A heartbeat of a peer that does not hear this node is no sign of life. If only one side
// hears the other, groups on both nodes cannot work.
func (l *liveness) received(node int32, process uint64, h heartbeat, now time.Time) (answer heartbeat, due, suspected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.peers[node]
	if p == nil {
		return heartbeat{}, false, false
	}
	if h.answer || h.hears {
		l.hear(node, process, now)
	}
	if !h.answer {
		p.beat = now
		p.fault = h.fault
		return heartbeat{answer: true, sent: h.sent, suspicions: p.suspicions}, !l.mu.withdrawn, false
	}
	if h.sent <= 0 || h.sent > l.mu.sent {
		return heartbeat{}, false, false // it answers none of our heartbeats
	}
	if p.process != process || p.suspected != h.suspicions || p.era == 0 {
		p.process, p.suspected = process, h.suspicions
		l.mu.eras++
		p.era = l.mu.eras
		l.publish()
		suspected = true
	}
	p.answered = max(p.answered, h.sent)
	if l.mu.detector.Answered(node, l.began.Add(h.sent), now) {
		l.publish()
	}
	return heartbeat{}, false, suspected
}

// answered reports whether a peer has answered a heartbeat with a time above after, and
// returns the peer's era.
func (l *liveness) answered(node int32, after time.Duration) (era uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.peers[node]
	if p == nil || p.answered <= after {
		return 0, false
	}
	return p.era, true
}

// soonest sorts peers. The ones that answered the newest heartbeats come first, and are
// asked first.
func (l *liveness) soonest(nodes []int32) []int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	answered := func(node int32) time.Duration {
		if p := l.mu.peers[node]; p != nil {
			return p.answered
		}
		return 0
	}
	slices.SortFunc(nodes, func(a, b int32) int { return cmp.Compare(answered(b), answered(a)) })
	return nodes
}

// nodes returns the peers.
func (l *liveness) nodes() []int32 { return slices.Collect(maps.Keys(*l.states.Load())) }

// delay returns by how much checks of the peers came too late, in total.
func (l *liveness) delay() time.Duration { return time.Duration(l.late.Load()) }

// ran returns how long this process has run, without the time in which it was held up. So
// if something takes long by this clock, lack of CPU time is not the reason. It is never
// zero.
func (l *liveness) ran(now time.Time) time.Duration { return max(1, now.Sub(l.opened)-l.delay()) }

// connected counts the peers that are heard, and all peers.
func (l *liveness) connected() (alive, known int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for node, s := range *l.states.Load() {
		if !s.since.IsZero() && l.hasHeard(node) {
			alive++
		}
	}
	return alive, len(l.mu.peers)
}

// runLiveness sends heartbeats and checks who was heard. Its goroutine does nothing else,
// so if it is late, the whole process was held up.
func (n *Node) runLiveness(ctx context.Context) {
	t := time.NewTicker(detector.Interval)
	defer t.Stop()
	var sent time.Time
	for {
		now := n.liveness.now()
		n.liveness.tick(now, n.machineAnswers)
		if now.Sub(sent) >= heartbeatInterval-detector.Interval/2 {
			sent = now
			n.sendHeartbeats(now, func(int32) bool { return true })
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// machineAnswers reports whether the machine of a peer has acknowledged something just now.
func (n *Node) machineAnswers(node int32) bool {
	since, known := n.cfg.Router.mesh.SinceAck(node)
	return known && since < detector.SuspectAfter
}

// runChanges passes on what becomes known about nodes, in order.
func (n *Node) runChanges(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.liveness.change:
		}
		for _, c := range n.liveness.take() {
			n.elections.post(func(e *election.Elector, now time.Time) { e.NodeChanged(c, now) })
			if c.Kind == detector.Restarted {
				n.leaders.restarted(c.Node, c.Incarnation)
			}
			n.leaders.lookAtAll()
			n.confirms.look()
			n.cfg.Logger.Info("node "+c.Kind.String(), "node", c.Node, "refused", c.Refused)
			if c.Kind == detector.Suspected {
				n.stats.suspicions.Inc()
			}
			if n.cfg.AliveChanged != nil && c.Kind != detector.Restarted {
				n.cfg.AliveChanged(c.Node, c.Kind == detector.Trusted)
			}
		}
	}
}

func (n *Node) sendHeartbeats(now time.Time, to func(node int32) bool) {
	for node, h := range n.liveness.beats(now, to) {
		// If it cannot be sent, there will be no answer.
		_ = n.cfg.Router.mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.Heartbeat, Head: h.encode()})
	}
}

func (n *Node) receiveHeartbeat(m *peer.Message) {
	h, err := decodeHeartbeat(m.Payload)
	m.Release()
	if err != nil {
		return
	}
	answer, due, suspected := n.liveness.received(m.From.NodeID, m.From.Incarnation, h, n.liveness.now())
	if suspected {
		n.cfg.Router.askAgain(m.From.NodeID)
	}
	if h.answer {
		n.confirms.look()
	}
	if due {
		_ = n.cfg.Router.mesh.Notify(m.From.NodeID, peer.Urgent, peer.Frame{Kind: peer.Heartbeat, Head: answer.encode()})
	}
}

// SetPeers sets the other nodes of the cluster. Any node that is not in the list counts as
// silent.
func (n *Node) SetPeers(nodes []int32) {
	n.liveness.watch(nodes, n.liveness.now())
	n.leaders.setPeers(nodes)
	if n.elections != nil {
		n.elections.wakeAll()
	}
}

// PeerUp notes that a peer's process was connected. It is the Up of the mesh.
func (n *Node) PeerUp(node int32, incarnation uint64) {
	n.liveness.heard(node, incarnation, n.liveness.now())
	if n.cfg.Router != nil {
		n.cfg.Router.Up(node)
	}
	n.leaders.peerUp(node)
	if n.elections != nil {
		n.elections.wakeAll()
	}
}

// PeerDown notes that the connection to a peer was lost or could not be made. refused says
// that nobody listens there, so the process is gone. It is the Down of the mesh.
func (n *Node) PeerDown(node int32, refused bool) {
	n.liveness.lost(node, refused, n.liveness.now())
}

// suspected reports whether a node is not heard from. It takes no lock.
func (n *Node) suspected(node int32) bool { return !n.Alive(node) }

// Alive reports whether a node is not suspected. This node never is.
func (n *Node) Alive(node int32) bool {
	return node == n.cfg.NodeID || n.liveness.isAlive(node)
}

// Slack returns the extra time that another node gets in time-outs, because it has answered
// heartbeats late. It is zero unless one of the two nodes, or the network, is slow.
func (n *Node) Slack(node int32) time.Duration { return n.liveness.slack(node) }

// Silence returns how long another node has not been heard. It counts from this node's
// start at the earliest.
func (n *Node) Silence(node int32) time.Duration { return n.liveness.silence(node, n.liveness.now()) }

// HeardWithin reports whether another node was heard lately, and is not known to have stopped since.
func (n *Node) HeardWithin(node int32, within time.Duration) bool {
	n.liveness.mu.Lock()
	defer n.liveness.mu.Unlock()
	return n.liveness.mu.detector.HeardWithin(node, within, n.liveness.now())
}

// Connected returns how many nodes are heard from and how many are known, both with this
// one.
func (n *Node) Connected() (alive, known int) {
	alive, known = n.liveness.connected()
	return alive + 1, known + 1
}
