package log

import (
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/logextra"
)

// maxGatherWait limits how long a round waits for announced writes, however slow the disk is.
const maxGatherWait = 2 * time.Millisecond

// gathering lets a round wait for the logs that have announced a write. Without it the first log
// to arrive would start the round, and logs that are written together would split into two groups
// that wait for each other's syncs. wal.mu guards it.
type gathering struct {
	// limit is how long after its announcement a write is waited for. It is at most the duration
	// of the last round, because a longer wait would cost more than the sync that it saves.
	limit time.Duration

	expected map[*walMember]struct{} // have announced a write, and no round waits for them yet
	awaited  map[*walMember]struct{} // the next round is waiting for them
	complete chan struct{}           // closed when awaited becomes empty
}

// announcement is a member's part of a gathering. wal.mu guards all fields but backlog.
type announcement struct {
	since   time.Time   // when the coming write was announced; zero if there is none
	late    bool        // the last announced write exceeded the limit, so the next one is not waited for
	inRound bool        // the member is blocked in commit
	backlog atomic.Bool // another write follows the member's current round
}

// announcer implements logextra.Announcer.
type announcer struct{ log *Log }

// Internal returns the calls that package replication needs.
// It is not for use outside this module, and may change in any release.
func (l *Log) Internal() logextra.Announcer { return announcer{l} }

func (a announcer) Announce(bytes int) {
	m := a.log.member.Load()
	if m == nil {
		return
	}
	m.coming.backlog.Store(false)
	m.wal.mu.Lock()
	defer m.wal.mu.Unlock()
	if bytes > smallSyncBytes { // the log will sync its own file
		m.wal.mu.gathering.forget(m)
	} else {
		m.wal.mu.gathering.expect(m)
	}
}

func (a announcer) AnnounceBacklog() {
	if m := a.log.member.Load(); m != nil {
		m.coming.backlog.Store(true)
	}
}

// expect records an announcement. Repeating one does not extend it, so a hanging log delays at most one round.
func (g *gathering) expect(m *walMember) {
	if m.coming.inRound || !m.coming.since.IsZero() {
		return
	}
	m.coming.since = time.Now()
	if m.coming.late {
		return
	}
	if g.expected == nil {
		g.expected = map[*walMember]struct{}{}
	}
	g.expected[m] = struct{}{}
}

// forget ends a member's announcement, and wakes the round if it waits for no other.
func (g *gathering) forget(m *walMember) {
	m.coming.since = time.Time{}
	delete(g.expected, m)
	if _, ok := g.awaited[m]; !ok {
		return
	}
	delete(g.awaited, m)
	if len(g.awaited) == 0 {
		close(g.complete)
	}
}

// arrived records that a member has added its record to the next round.
func (g *gathering) arrived(m *walMember) {
	if !m.coming.since.IsZero() {
		m.coming.late = time.Since(m.coming.since) > g.limit
	}
	m.coming.inRound = true
	g.forget(m)
}

// roundEnded announces the next writes of the members that have a backlog. They cannot do that
// themselves, because the next round would start before they have woken up.
func (g *gathering) roundEnded(r *walRound, took time.Duration) {
	g.limit = min(took, maxGatherWait)
	for _, m := range r.members {
		m.coming.inRound = false
		if m.coming.backlog.Swap(false) {
			g.expect(m)
		}
	}
}

// gather waits until the writes that are announced now have arrived or are late. It ignores later
// announcements, because on a busy node they never end. The caller holds writing and mu, and gather
// releases mu while it waits.
func (w *wal) gather() {
	g := &w.mu.gathering
	var wait time.Duration
	for m := range g.expected {
		wait = max(wait, g.limit-time.Since(m.coming.since))
	}
	g.awaited, g.expected = g.expected, g.awaited
	if wait > 0 {
		complete := make(chan struct{})
		g.complete = complete
		w.mu.Unlock()
		timeout := time.NewTimer(wait)
		select {
		case <-complete:
		case <-timeout.C:
		}
		timeout.Stop()
		w.mu.Lock()
	}
	clear(g.awaited)
}
