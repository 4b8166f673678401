package replication

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/internal/election"
	"github.com/fanfold/fanfold/replication/peer"
)

const (
	// lookInterval is how often all groups are checked, even if nothing was heard.
	lookInterval = time.Second

	// calmInterval replaces lookInterval for partitions when nothing has happened to any group or
	// node for that long.
	calmInterval = 10 * time.Second

	// hangInterval is how often to look for writes that hang.
	hangInterval = 250 * time.Millisecond

	// hangDefault is the time after which a write counts as hanging.
	hangDefault = 1500 * time.Millisecond

	// maxPending limits the frames of peers that wait to be handled. Further ones are
	// dropped, and the peer retries.
	maxPending = 1024
)

// elections runs an elector on one goroutine. Everything that happens is passed on to it.
type elections struct {
	node    *Node
	elector *election.Elector // belongs to run's goroutine
	wake    chan struct{}

	// These belong to run's goroutine too.
	lastEvent time.Time
	lastLook  time.Time // at all groups

	mu struct {
		sync.Mutex
		dirty   map[GroupID]bool // groups of which something has changed
		hurry   bool             // all elections that wait go on at once
		pending []func(e *election.Elector, now time.Time)
	}
}

func newElections(n *Node) *elections {
	e := &elections{node: n, wake: make(chan struct{}, 1)}
	for _, cause := range election.Causes {
		n.stats.elections.WithLabelValues(string(cause)) // the metric is there before the first election
	}
	e.elector = election.New(n.cfg.NodeID, n.Alive, n.Slack, func(cause election.Cause) {
		n.stats.elections.WithLabelValues(string(cause)).Inc()
	})
	e.mu.dirty = map[GroupID]bool{}
	mesh := n.cfg.Router.mesh
	mesh.Handle(peer.Survey, e.receiveSurvey)
	mesh.Handle(peer.Resign, e.receiveResign)
	return e
}

// changed notes that something about a group has changed.
func (e *elections) changed(id GroupID) {
	e.mu.Lock()
	e.mu.dirty[id] = true
	e.mu.Unlock()
	signal(e.wake)
}

// wakeAll makes all waiting elections go on.
func (e *elections) wakeAll() {
	e.mu.Lock()
	e.mu.hurry = true
	e.mu.Unlock()
	signal(e.wake)
}

// post calls f on the goroutine that owns the elector. It may wait.
func (e *elections) post(f func(*election.Elector, time.Time)) {
	e.mu.Lock()
	e.mu.pending = append(e.mu.pending, f)
	e.mu.Unlock()
	signal(e.wake)
}

// offer is like post for things that may be dropped.
func (e *elections) offer(f func(*election.Elector, time.Time)) {
	e.mu.Lock()
	full := len(e.mu.pending) >= maxPending
	e.mu.Unlock()
	if !full {
		e.post(f)
	}
}

// tellOffline tells a group's leader that this node's replica does not run. The leader checks
// that with a heartbeat. Otherwise it would notice only with its next one, after seconds.
func (e *elections) tellOffline(id GroupID, leader int32) {
	e.post(func(el *election.Elector, _ time.Time) {
		el.Asks[leader] = append(el.Asks[leader], election.Report{Group: id})
	})
}

func (e *elections) receiveSurvey(m *peer.Message) {
	s, err := election.DecodeSurvey(m.Payload)
	m.Release()
	if err == nil {
		from := m.From.NodeID
		for _, r := range s.Reports {
			if s.Asks && (!r.Flags.Has(election.ReportHere) || r.Flags.Has(election.ReportLeaderless)) {
				e.node.cfg.Router.greet(r.Group, from)
			}
		}
		e.offer(func(el *election.Elector, now time.Time) { el.Survey(from, s, now) })
	}
}

func (e *elections) receiveResign(m *peer.Message) {
	list, err := election.DecodeResigned(m.Payload)
	m.Release()
	if err == nil {
		e.offer(func(el *election.Elector, now time.Time) { el.Resigned(list, now) })
	}
}

func (e *elections) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	look, watch := time.Now(), time.Now()
	var alone map[*Group]time.Time // since when: leaders here without a majority
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.wake:
		case <-timer.C:
		}
		now := time.Now()
		e.takeIn(now)
		if now.Sub(watch) >= hangInterval {
			watch = now
			if e.node.writing.Load() > 0 || e.elector.Abstains {
				e.elector.Watch(now)
			}
		}
		if now.Sub(look) >= lookInterval {
			look = now
			e.lookAround(now)
			alone = e.node.leaveAlone(alone, now)
			if count, such := e.elector.Leaderless(now); count > 0 {
				e.node.cfg.Logger.Warn("partitions have no leader; the count includes the metadata if it has no leader", "partitions", count, "such_as", such)
			}
		}
		next := watch.Add(hangInterval)
		if due := e.elector.Due(now); !due.IsZero() && due.Before(next) {
			next = due
		}
		e.send()
		timer.Reset(max(1, time.Until(next))) // 0 may crash Go 1.26's race detector under virtual time
	}
}

// lookAround checks the groups, in case an event was missed.
func (e *elections) lookAround(now time.Time) {
	if now.Sub(e.lastEvent) < calmInterval || now.Sub(e.lastLook) >= calmInterval {
		e.lastLook = now
		e.elector.LookAll(now)
	} else if metadata := e.elector.Seats[GroupID{}]; metadata != nil {
		e.elector.Look(metadata, election.CauseNoLeader, now)
	}
}

// takeIn tells the elector what has happened.
func (e *elections) takeIn(now time.Time) {
	e.mu.Lock()
	dirty, pending, hurry := e.mu.dirty, e.mu.pending, e.mu.hurry
	if len(dirty) > 0 {
		e.mu.dirty = map[GroupID]bool{}
	} else {
		dirty = nil // that map stays in use
	}
	e.mu.pending, e.mu.hurry = nil, false
	e.mu.Unlock()
	if len(dirty) > 0 || len(pending) > 0 || hurry {
		e.lastEvent = now
	}
	for _, f := range pending {
		f(e.elector, now)
	}
	for id := range dirty {
		if s := e.elector.Seats[id]; s != nil {
			e.elector.Look(s, election.CauseNoLeader, now)
		}
	}
	if hurry {
		e.elector.HurryAll(now)
	}
}

// send sends the elector's messages. If one does not arrive, the next survey repeats it.
func (e *elections) send() {
	el, mesh := e.elector, e.node.cfg.Router.mesh
	for _, part := range []struct {
		asks bool
		to   map[int32][]election.Report
	}{{true, el.Asks}, {false, el.Answers}} {
		for node, list := range part.to {
			for len(list) > 0 {
				n := min(len(list), codec.MaxItems)
				s := election.Survey{Asks: part.asks, Reports: list[:n]}
				_ = mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.Survey, Head: s.Encode()})
				list = list[n:]
			}
		}
		clear(part.to)
	}
	list := el.Resigns
	el.Resigns = nil
	for len(list) > 0 {
		n := min(len(list), codec.MaxItems)
		for _, node := range e.node.liveness.nodes() {
			_ = mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.Resign, Head: election.EncodeResigned(list[:n])})
		}
		list = list[n:]
	}
}
