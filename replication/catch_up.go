package replication

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/internal/election"
)

const (
	// rateWindow is the shortest time over which rates are measured, once a replica has been behind for
	// that long. minRateWindow is the shortest for which they are told at all.
	rateWindow    = 5 * time.Second
	minRateWindow = time.Second
	maxRateWindow = 20 * time.Second // after that, a replica that has got nothing has no rate

	// closeLag is the lag up to which a follower counts for the majority, and may join the replicas in sync.
	closeLag = time.Second

	// neededLook is how often a replica that pauses looks whether it is needed.
	neededLook = 500 * time.Millisecond
)

// CatchUp says how a replica gets on that lacks more than one request brings. It is zero for other
// replicas, and in the first second.
type CatchUp struct {
	Measured bool
	Bytes    int64 // that it lacks
	Rate     int64 // bytes a second that it copies
	Gain     int64 // Rate less what the leader appends; negative: it falls further behind
}

// laggard is a follower that lacks more than one request brings, as its leader sees it. Its place is
// a value of Group.written. Group.mu guards all but the pacer.
type laggard struct {
	pacer       pacer
	sentUpTo    int64       // the end of the newest request
	request     int64       // bytes of that request, which may not have arrived yet
	old, recent placeSample // zero: its next request begins the measurement
}

// placeSample says where a laggard and the end of the log were at some time.
type placeSample struct {
	at             time.Time
	place, written int64
}

// sample returns where the laggard is now, and moves the window of its rates. A request that waits
// for the throttle counts as far as it is paid. Otherwise the rate would seem 0 for most of the time.
func (l *laggard) sample(written int64) placeSample {
	now := placeSample{time.Now(), l.sentUpTo - l.pacer.owed(), written}
	if now.place < l.old.place { // parts of segments are asked for together, and arrive in any order
		l.old.place = now.place
		l.recent.place = now.place
	}
	// On a slow link, one request may take longer than the window.
	if age := now.at.Sub(l.recent.at); age >= maxRateWindow || age >= rateWindow && now.place != l.recent.place {
		l.old = l.recent
		l.recent = now
	}
	return now
}

func (l *laggard) catchUp(written int64) CatchUp {
	if l.recent.at.IsZero() {
		return CatchUp{}
	}
	now := l.sample(written)
	window := now.at.Sub(l.old.at)
	if window < minRateWindow {
		return CatchUp{}
	}
	copied := max(now.place-l.old.place, 0)
	gained := copied - (now.written - l.old.written)
	return CatchUp{
		Measured: true,
		Bytes:    max(written-now.place, written-l.sentUpTo+l.request, 0),
		Rate:     int64(float64(copied) / window.Seconds()),
		Gain:     int64(float64(gained) / window.Seconds()),
	}
}

// sending notes that a node's replica is about to get bytes, and that it lacks more behind them.
func (g *Group) sending(node int32, bytes int, lacks int64) *laggard {
	written := g.written.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.laggard(node)
	if l.recent.at.IsZero() {
		l.sentUpTo = written - lacks - int64(bytes)
		l.sample(written)
		l.old = l.recent
	}
	l.sample(written)
	if back := l.sentUpTo - (written - lacks); back <= 0 || back > partsAhead*maxPartBytes {
		l.sentUpTo = written - lacks
	}
	l.request = int64(bytes)
	return l
}

// laggard returns a node's replica as one that is behind. The caller holds mu.
func (g *Group) laggard(node int32) *laggard {
	if g.mu.laggards == nil {
		g.mu.laggards = map[int32]*laggard{}
	}
	if g.mu.laggards[node] == nil {
		g.mu.laggards[node] = &laggard{}
	}
	return g.mu.laggards[node]
}

// beginsAnew notes that a node's replica gets a new plan of segments. What it skips then is no progress.
func (g *Group) beginsAnew(node int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.laggard(node).recent = placeSample{}
}

// overtaken notes that a segment was removed before a node's replica had it.
func (g *Group) overtaken(node int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.laggard(node).pacer.overtaken()
}

// pauseFetching waits after a fetch has failed. The pause ends early if writers wait for this replica.
// It returns false if ctx has ended.
func (g *Group) pauseFetching(ctx context.Context, pause time.Duration) bool {
	for end := time.Now().Add(pause); wait.For(ctx, min(time.Until(end), neededLook)); {
		if !time.Now().Before(end) || g.demand(g.node.cfg.NodeID).needed {
			return true
		}
	}
	return false
}

// SetMinInSync sets how many replicas must be in sync for writes, beyond a majority and within the replication
// factor. A replica that is missing from that number is not throttled.
func (g *Group) SetMinInSync(replicas int) { g.minInSync.Store(int64(replicas)) }

// isPaced reports whether the limit on copying applies to entries for a replica. It applies to everything for a replica
// without a vote, and to committed entries for a voter that is not in sync, however little the replica lacks. Otherwise
// many small partitions together would exceed the limit.
func (g *Group) isPaced(id raft.ServerID, committed bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.mu.progress[id]
	return !g.isVoter(id) || committed && p != nil && !p.inSync
}

// pace waits until entries may be sent to a replica that is catching up. The limits of both nodes apply.
func (g *Group) pace(ctx context.Context, node int32, l *laggard, bytes int) error {
	return g.paceBy(ctx, g.node.installs.limitsTo(node), node, l, bytes)
}

func (g *Group) paceBy(ctx context.Context, limit limiter, node int32, l *laggard, bytes int) error {
	return l.pacer.wait(ctx, limit, bytes, func() (demand, bool) { return g.demand(node), true })
}

// demand reports how much the group depends on a node's replica catching up. The replica is needed if writers wait for
// it, because the other voters are too few. It is urgent if the group has fewer working replicas than it should have
// until then. A replica that does not lead goes by what the leader has reported.
func (g *Group) demand(node int32) demand {
	led, _ := g.node.LeaderOf(g.cfg.ID)
	g.mu.Lock()
	defer g.mu.Unlock()
	voters, others, votes := 0, 0, false
	for _, s := range g.mu.servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		switch id := nodeOf(s.ID); {
		case id == node:
			votes = true
		case g.node.suspected(id):
		case g.mu.term != 0 && g.keepsUp(s.ID), g.mu.term == 0 && slices.Contains(led.InSync, id):
			others++
		}
	}
	d := demand{written: g.written.Load()}
	minInSync := int(g.minInSync.Load())
	if votes {
		d.needed = others < max(election.Majority(voters), min(minInSync, voters))
		d.urgent = true
	} else { // it cannot make up for a voter that is only slow, and a new replica does not know the voters yet
		working := g.workingVoters()
		d.needed = g.mu.term != 0 && working < minInSync
		d.urgent = working < len(g.mu.target)
	}
	return d
}

// keepsUp reports whether a replica of the group that this one leads could confirm a write at once.
// The caller holds mu.
func (g *Group) keepsUp(id raft.ServerID) bool {
	p := g.mu.progress[id]
	if p == nil || p.offline || g.mu.log == nil {
		return string(id) == g.cfg.ServerID
	}
	last, _ := g.mu.log.Last()
	return p.match >= last || time.Since(p.caughtUp) < closeLag
}
