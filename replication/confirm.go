package replication

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/replication/internal/election"
)

// A leader may say how far its group is only while nobody leads in a later term. A later
// leader may have committed more. A process that was paused does not notice what happened
// meanwhile. No clock can tell either, because it may have stood still too. So a read waits
// until a majority has answered heartbeats that left after the read came (Raft's
// ReadIndex).
//
// One heartbeat speaks for all replicas of a node, for this reason: a replica that votes
// for another one tells its leader before the vote counts (leave_leader.go). There is one
// exception. If its node suspects the leader's node, it tells nobody. But then the node's
// next answer says that it did suspect, and a new era begins (peerState): nobody knows what
// the replicas of that node follow until they are asked again. So one round of heartbeats
// serves all groups, and all reads that came before it left.

const (
	// roundMost is the longest wait for a round before the next one leaves. The next one
	// asks other nodes too.
	roundMost = 5 * time.Millisecond

	// confirmMost is the longest wait for a majority.
	confirmMost = time.Second

	// confirmFresh is how long an accepted append request replaces a round.
	confirmFresh = raftextra.ConfirmationLasts
)

// verdict says whether this node leads a group, as far as is known.
type verdict uint8

const (
	undecided verdict = iota // depends on voters that have not answered yet
	leading                  // when it was asked, nobody can have led in a later term
	notLeading
)

// standing says where this node stands as the leader of a group.
type standing struct {
	verdict verdict
	term    uint64
	open    []int32 // voters that may still answer
	lacks   int     // how many of them must answer
}

// judge reports whether this node leads a group. It counts answers to heartbeats with a
// time above after. A group's only voter always leads it, even if it has failed, because
// nobody else can commit anything.
func (n *Node) judge(id GroupID, after time.Duration) standing {
	e := n.candidate(id)
	if e == nil {
		return standing{verdict: notLeading}
	}
	v, ok := e.View()
	if g := n.group(id); !ok && g != nil && g.failedAlone() {
		return standing{verdict: leading}
	}
	if !ok || !v.Leads {
		return standing{verdict: notLeading}
	}
	s := standing{term: v.Term, lacks: election.Majority(len(v.Voters))}
	for _, node := range v.Voters {
		if node == n.cfg.NodeID {
			s.lacks--
			continue
		}
		followed := e.Followed(node)
		if era, ok := n.liveness.answered(node, after); ok && era == followed {
			s.lacks--
		} else if followed > 0 && n.Alive(node) {
			s.open = append(s.open, node)
		}
	}
	switch {
	case s.lacks <= 0:
		s.verdict = leading
	case s.lacks > len(s.open):
		s.verdict = notLeading
	}
	return s
}

// HasMajority reports whether this node leads a group and has heard from a majority of the
// group's voters just now. They must have answered heartbeats that were sent less than 300
// ms ago. It does not wait. A machine that was paused may get a wrong answer, so use
// Confirm for answers that must not be outdated.
func (n *Node) HasMajority(id GroupID) bool {
	after := n.liveness.now().Sub(n.liveness.began) - majorityWindow
	return n.judge(id, max(after, 0)).verdict == leading
}

// LeadsAlone reports whether this node leads a group that has no other replica. Then Confirm
// would say so at once. This is cheaper, and allocates nothing.
func (n *Node) LeadsAlone(id GroupID) bool {
	g := n.group(id)
	if g == nil || !g.lone.Load() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.term != 0 && g.mu.term == g.term.Load() &&
		len(g.mu.servers) == 1 && string(g.mu.servers[0].ID) == g.cfg.ServerID
}

// confirmedSince reports whether this replica leads, and a majority has accepted append requests that it sent after t.
// For a request that arrived at t, that proves as much as a round of heartbeats: none of these voters had entered a
// later term. A long poll may have arrived long ago, so the append requests must also be younger than confirmFresh.
func (g *Group) confirmedSince(t time.Time) bool {
	if fresh := time.Now().Add(-confirmFresh); t.Before(fresh) {
		t = fresh
	}
	g.mu.Lock()
	term, trans, servers := g.mu.term, g.mu.transport, g.mu.servers
	g.mu.Unlock()
	if trans == nil || term == 0 || term != g.term.Load() {
		return false
	}
	lacks := election.Majority(voters(raft.Configuration{Servers: servers}))
	for _, s := range servers {
		asked, follows := trans.lastContact(s.ID, term)
		if s.Suffrage == raft.Voter && (s.ID == trans.local || follows && asked.at.After(t)) {
			lacks--
		}
	}
	return lacks <= 0
}

// replicating reports whether this replica has entries that wait for other replicas.
func (g *Group) replicating() bool {
	if g.lone.Load() {
		return false
	}
	g.mu.Lock()
	l := g.mu.log
	g.mu.Unlock()
	if l == nil {
		return false
	}
	last, _ := l.Last()
	return last > g.appliedIndex.Load()
}

// Confirm finds out which groups this node led when it was called. A majority has to
// confirm it after the call. This node then knows everything that was committed before the
// call.
//
// done gets the answers in the order of the ids, within a second, and at once if this node
// is the only voter of all of them. It must not block.
func (n *Node) Confirm(ids []GroupID, done func(leads []bool)) {
	q := &question{ids: ids, leads: make([]bool, len(ids)), after: n.liveness.newest(), until: time.Now().Add(confirmMost), done: done}
	for i := range ids {
		q.open = append(q.open, openGroup{at: i})
	}
	if q.look(n) || !n.confirms.add(q) {
		q.done(q.leads)
	}
}

// question is one call of Confirm.
type question struct {
	ids   []GroupID
	leads []bool
	open  []openGroup
	after time.Duration // only answers to heartbeats with a later time count
	until time.Time
	tries int // rounds that have left for it, two at most
	done  func(leads []bool)
}

// openGroup is a group that is not decided yet.
type openGroup struct {
	at int // its index in the question
	standing
}

// look decides the groups that it can, and reports whether none is left. If this node leads
// a group in another term than before, somebody else led it meanwhile.
func (q *question) look(n *Node) bool {
	left := q.open[:0]
	for _, g := range q.open {
		now := n.judge(q.ids[g.at], q.after)
		if g.term != 0 && now.term != g.term {
			continue
		}
		g.standing = now
		if q.leads[g.at] = now.verdict == leading; now.verdict == undecided {
			left = append(left, g)
		}
	}
	q.open = left
	return len(left) == 0
}

// asks adds the nodes that the next round has to ask. At first these are only as many as
// are needed. If they do not answer in time, all are asked.
func (q *question) asks(whom map[int32]bool, l *liveness) {
	for _, g := range q.open {
		lacks := g.lacks
		for _, node := range g.open {
			if whom[node] {
				lacks--
			}
		}
		if q.tries == 0 && lacks <= 0 {
			continue
		}
		for _, node := range l.soonest(g.open) {
			if lacks > 0 && !whom[node] || q.tries > 0 {
				whom[node] = true
				lacks--
			}
		}
	}
}

// confirms answers questions. One goroutine sends the rounds.
type confirms struct {
	node    *Node
	wake    chan struct{} // capacity 1: there is something to do
	waiting atomic.Bool   // somebody waits for answers of peers
	news    atomic.Bool   // some answers have come

	mu struct {
		sync.Mutex
		asked  []*question // since the last round left
		away   bool        // a round is on its way; the goroutine is woken when it is back
		closed bool
	}

	// The rest is used by the goroutine only.
	open []*question // questions for which rounds have left
	left time.Time   // when the last round left
}

func newConfirms(n *Node) *confirms { return &confirms{node: n, wake: make(chan struct{}, 1)} }

// add takes a question to be answered. It returns false if this node is stopping.
func (c *confirms) add(q *question) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return false
	}
	c.mu.asked = append(c.mu.asked, q)
	if !c.mu.away {
		signal(c.wake)
	}
	return true
}

// look notes that a peer has answered a heartbeat or is suspected.
func (c *confirms) look() {
	if c.waiting.Load() {
		c.news.Store(true)
		signal(c.wake)
	}
}

func (c *confirms) run(ctx context.Context) {
	timer := time.NewTimer(never)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			c.close()
			return
		case <-c.wake:
		case <-timer.C:
		}
		now := time.Now()
		if c.news.Swap(false) || len(c.open) > 0 && !now.Before(c.open[0].until) {
			c.answer(now)
		}
		if whom := c.next(now); whom != nil {
			c.node.sendHeartbeats(c.node.liveness.now(), func(node int32) bool { return whom[node] })
		}
		timer.Reset(c.pause(now))
	}
}

// answer answers all questions that can be answered.
func (c *confirms) answer(now time.Time) {
	c.open = slices.DeleteFunc(c.open, func(q *question) bool {
		if !q.look(c.node) && now.Before(q.until) {
			return false
		}
		q.done(q.leads)
		return true
	})
}

// next begins the next round and returns the nodes to ask. It returns nil if it is too
// early: a round that is on its way is waited for, up to roundMost.
func (c *confirms) next(now time.Time) map[int32]bool {
	first := func(q *question) bool { return q.tries == 1 }
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.away = slices.ContainsFunc(c.open, first)
	late := now.Sub(c.left) >= roundMost
	if c.mu.away && !late || !c.mu.away && len(c.mu.asked) == 0 {
		return nil
	}
	c.open = append(c.open, c.mu.asked...)
	c.mu.asked = nil
	whom := map[int32]bool{}
	for _, q := range c.open {
		if q.tries < 2 {
			q.asks(whom, c.node.liveness)
			q.tries++
		}
	}
	c.left, c.mu.away = now, slices.ContainsFunc(c.open, first)
	c.waiting.Store(true) // before the heartbeats leave
	return whom
}

// pause returns how long to wait before looking again, if nothing happens.
func (c *confirms) pause(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting.Store(len(c.open) > 0)
	switch {
	case c.mu.away || len(c.mu.asked) > 0:
		return max(1, c.left.Add(roundMost).Sub(now)) // 0 may crash Go 1.26's race detector under virtual time
	case len(c.open) > 0:
		return max(1, c.open[0].until.Sub(now)) // they are in the order in which they came
	}
	return never
}

// close answers the remaining questions when the node stops.
func (c *confirms) close() {
	c.mu.Lock()
	open := append(c.open, c.mu.asked...)
	c.mu.asked, c.mu.closed = nil, true
	c.mu.Unlock()
	for _, q := range open {
		q.done(q.leads)
	}
}
