package replication

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

const (
	// tellPause is how long changes gather before peers are told.
	tellPause = 5 * time.Millisecond

	// syncInterval is how often a leader checks whether followers that were not in sync are
	// now. syncLookInterval is how often it checks all groups that it leads.
	syncInterval     = 100 * time.Millisecond
	syncLookInterval = time.Second

	// replicaLagDefault is Kafka's default of replica.lag.time.max.ms.
	replicaLagDefault = 30 * time.Second
)

// Leadership says who leads a group.
type Leadership struct {
	Node   int32   // −1: the leader of that term stopped leading, and no other is known
	Epoch  int32   // Raft's term
	InSync []int32 // nodes whose replicas are in sync, as the leader says; do not change it

	process uint64 // incarnation of the leader's process, if the leader itself said it; 0: another node found out
}

// leaders knows who leads every group of the cluster. Leaders tell all other nodes when
// something changes, and tell a peer that comes up everything. They also say when they stop
// leading: if no majority is left, nobody else would. It has one goroutine.
type leaders struct {
	node *Node
	wake chan struct{}

	mu struct {
		sync.RWMutex
		table map[GroupID]Leadership
		peers []int32
		due   map[*Group]bool // groups that may have changed
		ups   map[int32]bool  // peers that must be told everything
		look  bool            // check all groups that are led here
	}

	// The rest is used by run's goroutine only.
	led        map[*Group]ledGroup
	incomplete map[*Group]bool // those of led with a voter that is not in sync
}

// ledGroup is what other nodes were told of a group that is led here.
type ledGroup struct {
	term   uint64
	inSync []int32
	over   bool // no longer led here, and no other leader is known
}

func newLeaders(n *Node) *leaders {
	l := &leaders{node: n, wake: make(chan struct{}, 1), led: map[*Group]ledGroup{}, incomplete: map[*Group]bool{}}
	l.mu.table = map[GroupID]Leadership{}
	l.mu.due = map[*Group]bool{}
	l.mu.ups = map[int32]bool{}
	if n.cfg.Router != nil {
		n.cfg.Router.mesh.Handle(peer.Leaders, l.receive)
	}
	return l
}

// LeaderOf returns who leads a group, in the newest known term. That node may have died
// without saying that it stopped. ok is false if nobody ever said who leads.
func (n *Node) LeaderOf(id GroupID) (Leadership, bool) {
	n.leaders.mu.RLock()
	defer n.leaders.mu.RUnlock()
	l, ok := n.leaders.mu.table[id]
	return l, ok
}

// Leaderships returns all groups whose leaders are known, as of the moment of the call.
func (n *Node) Leaderships() iter.Seq2[GroupID, Leadership] {
	n.leaders.mu.RLock()
	defer n.leaders.mu.RUnlock()
	return maps.All(maps.Clone(n.leaders.mu.table))
}

// ForgetLeader removes a deleted group.
func (n *Node) ForgetLeader(id GroupID) {
	n.leaders.mu.Lock()
	defer n.leaders.mu.Unlock()
	delete(n.leaders.mu.table, id)
}

// told notes who leads a group. Only the leader itself says who is in sync. If a follower
// found out who leads, InSync is nil.
func (l *leaders) told(id GroupID, now Leadership) {
	l.mu.Lock()
	old, known := l.mu.table[id]
	moved := !known || now.Epoch > old.Epoch
	news := moved || now.Epoch == old.Epoch && now.Node == old.Node && now.InSync != nil
	changed := moved || news && !slices.Equal(now.InSync, old.InSync)
	if news {
		if now.InSync == nil {
			now.InSync = []int32{now.Node}
		}
		l.mu.table[id] = now
	}
	l.mu.Unlock()
	if moved {
		l.node.stats.leaderChanges.Inc()
	}
	if changed {
		l.node.changed(id)
	}
}

// over notes that the leader of a term stopped leading. The list of replicas in sync is
// kept.
func (l *leaders) over(id GroupID, epoch int32) {
	l.mu.Lock()
	old, known := l.mu.table[id]
	changed := known && (epoch > old.Epoch || epoch == old.Epoch && old.Node >= 0)
	if changed {
		l.mu.table[id] = Leadership{Node: -1, Epoch: epoch, InSync: old.InSync}
	}
	l.mu.Unlock()
	if changed {
		l.node.changed(id)
	}
}

// restarted notes that another process runs on a node. It does not lead what the earlier
// ones led.
func (l *leaders) restarted(node int32, incarnation uint64) {
	var void []GroupID
	l.mu.Lock()
	for id, led := range l.mu.table {
		if led.Node == node && led.process != 0 && led.process != incarnation {
			led.Node = -1
			l.mu.table[id] = led
			void = append(void, id)
		}
	}
	l.mu.Unlock()
	for _, id := range void {
		l.node.changed(id)
	}
}

// changed notes that something about a group of this node has changed.
func (l *leaders) changed(g *Group) {
	if node, term := g.Leader(); node >= 0 && term <= math.MaxInt32 {
		l.told(g.cfg.ID, Leadership{Node: node, Epoch: int32(term)})
	}
	l.due(g)
}

// due makes sure that the replicas in sync of a group are checked, if it is led here.
func (l *leaders) due(g *Group) {
	l.mu.Lock()
	l.mu.due[g] = true
	l.mu.Unlock()
	signal(l.wake)
}

// lookAtAll makes sure that all groups that are led here are checked.
func (l *leaders) lookAtAll() {
	l.mu.Lock()
	l.mu.look = true
	l.mu.Unlock()
	signal(l.wake)
}

func (l *leaders) setPeers(nodes []int32) {
	l.mu.Lock()
	l.mu.peers = slices.Clone(nodes)
	l.mu.look = true
	l.mu.Unlock()
	signal(l.wake)
}

// peerUp makes sure that a peer is told everything that is led here.
func (l *leaders) peerUp(node int32) {
	l.mu.Lock()
	l.mu.ups[node] = true
	l.mu.Unlock()
	signal(l.wake)
}

func (l *leaders) run(ctx context.Context) {
	t := time.NewTimer(never)
	defer t.Stop()
	var looked time.Time
	for {
		woken := false
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
			woken = true
		case <-t.C:
		}
		if woken { // let changes gather
			t.Reset(tellPause)
			select {
			case <-ctx.Done():
				return
			case <-t.C:
			}
		}
		now := time.Now()
		l.round(now, l.node.cfg.Router != nil && now.Sub(looked) >= syncLookInterval)
		if now.Sub(looked) >= syncLookInterval {
			looked = now
		}
		t.Reset(l.pause())
	}
}

// pause returns how long to wait before checking again, if nothing happens.
func (l *leaders) pause() time.Duration {
	if l.node.cfg.Router == nil || len(l.led) == 0 {
		return never
	}
	if len(l.incomplete) > 0 {
		return syncInterval
	}
	return syncLookInterval
}

// round checks the groups that may have changed, and tells the peers.
func (l *leaders) round(now time.Time, all bool) {
	l.mu.Lock()
	due, ups, peers := l.mu.due, l.mu.ups, l.mu.peers
	all = all || l.mu.look
	l.mu.due, l.mu.ups, l.mu.look = map[*Group]bool{}, map[int32]bool{}, false
	l.mu.Unlock()
	maps.Copy(due, l.incomplete)
	clear(l.incomplete)
	var news []*Group
	if all {
		for g := range l.led {
			if !due[g] && l.look(g, now) {
				news = append(news, g)
			}
		}
	}
	for g := range due {
		if l.look(g, now) {
			news = append(news, g)
		}
	}
	if l.node.cfg.Router == nil {
		return
	}
	frames := l.frames(news)
	for _, node := range peers {
		if !ups[node] {
			l.send(node, frames)
		}
	}
	if len(ups) > 0 {
		frames = l.frames(slices.Collect(maps.Keys(l.led)))
		for node := range ups {
			l.send(node, frames)
		}
	}
}

// look finds out whether a group is led here, and which replicas are in sync. It reports
// whether peers must be told.
func (l *leaders) look(g *Group, now time.Time) bool {
	inSync, term, complete := g.inSync(now, l.node.cfg.ReplicaLag)
	old, known := l.led[g]
	if term == 0 || term > math.MaxInt32 || l.node.group(g.cfg.ID) != g {
		return known && l.resigned(g, old)
	}
	if !complete {
		l.incomplete[g] = true
	}
	if known && old.term == term && slices.Equal(old.inSync, inSync) {
		return false
	}
	l.led[g] = ledGroup{term: term, inSync: inSync}
	if g.cfg.InSync != nil {
		g.cfg.InSync(inSync)
	}
	l.told(g.cfg.ID, Leadership{Node: l.node.cfg.NodeID, Epoch: int32(term), InSync: inSync})
	return true
}

// resigned notes that a group is no longer led here. Peers are told, including ones that
// come up later, until another leader is known.
func (l *leaders) resigned(g *Group, led ledGroup) (news bool) {
	l.over(g.cfg.ID, int32(led.term))
	now, known := l.node.LeaderOf(g.cfg.ID)
	if !known || now.Node >= 0 || led.over && l.node.group(g.cfg.ID) != g {
		delete(l.led, g)
		return false
	}
	l.led[g] = ledGroup{term: led.term, over: true}
	return !led.over
}

// frames returns what peers are told about groups that are led here:
//
//	number of groups   uint32
//	each               topic id 16 bytes, partition int32, term uint32
//	                   number of nodes in sync uint8, each int32
//
// If a group has no node in sync, the sender led it in that term and stopped. Otherwise it
// leads the group.
func (l *leaders) frames(groups []*Group) [][]byte {
	var frames [][]byte
	for len(groups) > 0 {
		n := min(len(groups), codec.MaxItems)
		b := binary.BigEndian.AppendUint32(nil, uint32(n))
		for _, g := range groups[:n] {
			led := l.led[g]
			b = appendLeads(b, leads{g.cfg.ID, uint32(led.term), led.inSync})
		}
		frames = append(frames, b)
		groups = groups[n:]
	}
	return frames
}

// send tells a peer. If the connection has no room, the peer is told everything later.
func (l *leaders) send(node int32, frames [][]byte) {
	for _, b := range frames {
		err := l.node.cfg.Router.mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.Leaders, Head: b})
		if errors.Is(err, peer.ErrQueueFull) {
			l.mu.Lock()
			l.mu.ups[node] = true // with the next round
			l.mu.Unlock()
			return
		}
		if err != nil {
			return // it is told everything when it comes up
		}
	}
}

// receive notes what a leader tells.
func (l *leaders) receive(m *peer.Message) {
	list, err := decodeLeads(m.Payload)
	from := m.From
	m.Release()
	if err != nil {
		return
	}
	for _, led := range list {
		if len(led.inSync) == 0 {
			l.over(led.group, int32(led.term))
			continue
		}
		l.told(led.group, Leadership{Node: from.NodeID, Epoch: int32(led.term), InSync: led.inSync, process: from.Incarnation})
	}
}

// leads is what a leader tells about one group.
type leads struct {
	group  GroupID
	term   uint32
	inSync []int32
}

const leadsMinBytes = codec.GroupIDBytes + 4 + 1

func appendLeads(b []byte, l leads) []byte {
	b = binary.BigEndian.AppendUint32(codec.AppendGroupID(b, l.group), l.term)
	b = append(b, byte(len(l.inSync)))
	for _, node := range l.inSync {
		b = binary.BigEndian.AppendUint32(b, uint32(node))
	}
	return b
}

func decodeLeads(b []byte) ([]leads, error) {
	r := codec.NewReader(b)
	n := int(r.Uint32())
	if r.Err == nil && (n > codec.MaxItems || n > len(r.Rest)/leadsMinBytes) {
		r.Err = codec.ErrShort
	}
	if r.Err != nil {
		return nil, r.Err
	}
	list := make([]leads, n)
	for i := range list {
		list[i] = leads{group: r.GroupID(), term: r.Uint32() & math.MaxInt32}
		list[i].inSync = make([]int32, min(int(r.Uint8()), len(r.Rest)/4))
		for j := range list[i].inSync {
			list[i].inSync[j] = int32(r.Uint32())
		}
	}
	return list, r.End()
}
