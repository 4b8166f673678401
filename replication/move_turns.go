package replication

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// movesAtOnce is how many moves of one stage a node works on at a time. A move takes several log entries and
	// often a handover, so thousands at once would delay heartbeats until healthy nodes are suspected.
	movesAtOnce = 16

	// balancingAtOnce replaces movesAtOnce for moves that repair nothing. Moves of small partitions are limited by the
	// CPU, so more of them at a time gain little, and make clients and handovers wait behind them.
	balancingAtOnce = 4

	// turnLasts is how long a move keeps its turn without progress.
	turnLasts = 10 * time.Second
)

// moveStage says what a change of a group's replicas has yet to do. The earlier stages get their turns first.
type moveStage uint8

const (
	finishing moveStage = iota // it has nothing to copy
	restoring                  // it copies, and the group has fewer working replicas than it should have
	balancing                  // it copies, and the group is complete without that copy
	blocked                    // all nodes that need a copy are down
	ended                      // it is done, or this replica does not lead
)

// moveState is a change of replicas as its group's leader sees it.
type moveState struct {
	stage   moveStage
	next    move
	node    int32 // that the move depends on most
	gaining bool  // a new replica is reducing its lag
}

// queuedMove is a move that has a turn or waits for one.
type queuedMove struct {
	group *Group
	moveState
	hasTurn    bool
	announced  bool      // the value of hasTurn that the group knows
	stalled    bool      // it has lost a turn for lack of progress, and has made none since
	progressed time.Time // when it got its turn, or made progress after that
}

// moveTurns decides which of the groups that this node leads may change their replicas.
type moveTurns struct {
	due chan struct{} // capacity 1: a group has asked for a turn, or no longer needs its turn

	mu struct {
		sync.Mutex
		asked []*Group
	}
}

// ask queues a group. It does not block, and the caller may hold the group's mutex.
func (t *moveTurns) ask(g *Group) {
	t.mu.Lock()
	t.mu.asked = append(t.mu.asked, g)
	t.mu.Unlock()
	signal(t.due)
}

// run owns the queue of moves.
func (t *moveTurns) run(ctx context.Context) {
	var queue []*queuedMove
	var checkedAll time.Time
	for {
		var again <-chan time.Time
		if len(queue) > 0 {
			again = time.After(movePause)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.due:
		case <-again:
		}
		known := len(queue)
		t.mu.Lock()
		for _, g := range t.mu.asked {
			queue = append(queue, &queuedMove{group: g})
		}
		t.mu.asked = nil
		t.mu.Unlock()

		now := time.Now()
		// Each move that ends wakes this loop, so locking all waiting groups each time would be quadratic.
		checkAll := now.Sub(checkedAll) >= movePause
		if checkAll {
			checkedAll = now
		}
		for at, m := range queue {
			if checkAll || m.hasTurn || at >= known {
				m.observe(m.group.checkMove(), now)
			}
		}
		queue = assignTurns(queue, now)
		for _, m := range queue {
			if m.hasTurn != m.announced {
				m.group.setTurn(m.hasTurn)
				m.announced = m.hasTurn
			}
		}
	}
}

func (m *queuedMove) observe(state moveState, now time.Time) {
	if state.gaining || state.next != m.next {
		m.progressed = now
		m.stalled = false
	}
	m.moveState = state
}

// assignTurns ends and grants turns, and returns the queue without the moves that have ended.
func assignTurns(queue []*queuedMove, now time.Time) []*queuedMove {
	var kept, stalled []*queuedMove
	var byStage [ended]int
	byNode := map[int32]int{}
	for _, m := range queue {
		switch {
		case m.stage == ended:
			continue
		case m.hasTurn && (m.stage == blocked || now.Sub(m.progressed) >= turnLasts):
			m.hasTurn = false
			m.stalled = m.stage != blocked
			stalled = append(stalled, m)
			continue
		case m.hasTurn:
			byStage[m.stage]++
			byNode[m.node]++
		}
		kept = append(kept, m)
	}
	queue = append(kept, stalled...)
	// Balancing gets only the turns that the other stages leave, unless it might have to wait for them without end.
	othersStall := slices.ContainsFunc(queue, func(m *queuedMove) bool { return m.stalled && m.stage < balancing })
	for _, stage := range []moveStage{finishing, restoring, balancing} {
		working := byStage[stage]
		limit := movesAtOnce
		if stage == balancing {
			limit = balancingAtOnce
		}
		if stage == balancing && !othersStall {
			working += byStage[finishing] + byStage[restoring]
		}
		for ; working < limit; working++ {
			m := nextInLine(queue, stage, byNode)
			if m == nil {
				break
			}
			m.hasTurn = true
			m.progressed = now
			byStage[stage]++
			byNode[m.node]++
		}
	}
	return queue
}

// nextInLine returns the first waiting move of a stage among those whose nodes have the fewest turns. So a node that
// finishes no move cannot occupy all turns. Among those, a move that has stalled comes last.
func nextInLine(queue []*queuedMove, stage moveStage, turnsByNode map[int32]int) (next *queuedMove) {
	for _, m := range queue {
		switch {
		case m.hasTurn || m.stage != stage:
		case next == nil, turnsByNode[m.node] < turnsByNode[next.node]:
			next = m
		case turnsByNode[m.node] == turnsByNode[next.node] && next.stalled && !m.stalled:
			next = m
		}
	}
	return next
}

// mayMove reports whether this replica has a turn. If it needs one, it asks for it.
func (g *Group) mayMove() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	needsTurn := g.mu.term != 0 && nextMove(g.mu.servers, g.mu.target).kind != moveNone
	switch {
	case needsTurn && !g.mu.queued:
		g.mu.queued = true
		g.node.moves.ask(g)
	case !needsTurn && g.mu.hasTurn:
		signal(g.node.moves.due)
	}
	g.mu.moving = g.mu.moving && g.mu.hasTurn
	return g.mu.hasTurn
}

func (g *Group) setTurn(has bool) {
	g.mu.Lock()
	granted := has && !g.mu.hasTurn
	g.mu.hasTurn = has
	g.mu.Unlock()
	if granted {
		g.moveDue.Store(true)
		signal(g.wake)
	}
}

// checkMove returns the state of the group's move. If the move has ended, the group leaves the queue.
func (g *Group) checkMove() moveState {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := moveState{next: nextMove(g.mu.servers, g.mu.target)}
	if g.mu.term == 0 || g.mu.failure != nil || s.next.kind == moveNone && g.mu.committed {
		g.mu.queued = false
		g.mu.hasTurn = false
		return moveState{stage: ended}
	}
	s.node = g.node.cfg.NodeID
	for _, wanted := range g.mu.target {
		id := raft.ServerID(wanted)
		if g.isVoter(id) || g.caughtUp(id) {
			continue
		}
		if g.node.suspected(nodeOf(id)) {
			if s.stage == finishing {
				s.stage = blocked
			}
			continue
		}
		s.stage = balancing
		s.node = nodeOf(id)
		if behind := g.mu.laggards[s.node]; behind != nil && behind.catchUp(g.written.Load()).Gain > 0 {
			s.gaining = true
		}
	}
	if s.stage == blocked && s.next.kind == movePromote && g.mayPromote(s.next.id) {
		s.stage = finishing // one new replica is ready, although another one's node is down
	}
	if s.stage == balancing && g.workingVoters() < len(g.mu.target) {
		s.stage = restoring
	}
	return s
}

// isVoter reports whether a replica has a vote. The caller holds mu.
func (g *Group) isVoter(id raft.ServerID) bool {
	return slices.ContainsFunc(g.mu.servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// workingVoters counts the voters that are running, and are not being replaced on their own nodes. The caller holds mu.
func (g *Group) workingVoters() (count int) {
	for _, s := range g.mu.servers {
		node := nodeOf(s.ID)
		replaced := slices.Contains(g.mu.preferred, node) && !slices.Contains(g.mu.target, string(s.ID))
		p := g.mu.progress[s.ID]
		if s.Suffrage == raft.Voter && !replaced && !g.node.suspected(node) && (p == nil || !p.offline) {
			count++
		}
	}
	return count
}
