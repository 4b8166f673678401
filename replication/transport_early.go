package replication

import (
	"github.com/hashicorp/raft"
)

// Raft begins to replicate entries when the leader's StoreLogs has returned, so a commit would take two syncs in a
// row. The transport therefore sends the entries while the leader syncs, and keeps each follower's response until
// raft asks to send the same entries.
//
// StoreLogs still returns only after the sync, and raft commits on the same goroutine. So nothing is applied,
// confirmed or announced before the leader's copy is durable, and a failed sync ends the instance first.

// appendLane tracks the append requests to one follower, of which one is under way at a time. transport.mu guards it.
type appendLane struct {
	// idleAt is the follower's last entry, if the follower has accepted it from the leader of that entry's term, and
	// raft has made no request since. Otherwise it is zero.
	idleAt logPosition
	early  *earlyAppend // nil unless a request was sent that raft has yet to ask for
}

// earlyAppend is a request that was sent before raft asked for it. Its fields can be read once done is closed.
type earlyAppend struct {
	request  raft.AppendEntriesRequest
	response raft.AppendEntriesResponse
	err      error
	done     chan struct{}
}

// sendDuringSync sends the log up to last, which the leader is about to sync, to the followers that are idle.
func (t *transport) sendDuringSync(last logPosition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.syncing = last
	for id, lane := range t.mu.lanes {
		t.sendEarly(id, lane)
	}
}

// endSync leaves further requests to raft.
func (t *transport) endSync() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.syncing = logPosition{}
}

// sendEarly starts a request if the follower is idle and lacks entries that the leader is syncing. The caller holds mu.
func (t *transport) sendEarly(id raft.ServerID, lane *appendLane) {
	after := lane.idleAt
	if t.mu.closed || after.term != t.mu.syncing.term || after.index >= t.mu.syncing.index {
		return
	}
	early := &earlyAppend{done: make(chan struct{})}
	early.request = raft.AppendEntriesRequest{
		Term: after.term, PrevLogEntry: after.index, PrevLogTerm: after.term, LeaderCommitIndex: t.segments.shown(),
	}
	early.err = errReplicaFailed // a store that cannot read its log ends the goroutine
	*lane = appendLane{early: early}
	t.calls.Go(func() {
		defer close(early.done)
		early.err = t.replicate(id, &early.request, &early.response)
	})
}

// adoptEarly waits for the early request to a follower, if there is one. It reports whether that request has done
// what raft asks for now, and then fills in its entries and its response.
func (t *transport) adoptEarly(id raft.ServerID, a *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	var early *earlyAppend
	t.mu.Lock()
	if lane := t.mu.lanes[id]; lane != nil {
		early = lane.early
		*lane = appendLane{}
	}
	t.mu.Unlock()
	if early == nil {
		return false
	}
	<-early.done
	if early.err != nil || early.request.Term != a.Term || early.request.PrevLogEntry != a.PrevLogEntry {
		return false
	}
	a.Entries = early.request.Entries
	*resp = early.response
	return true
}

// markIdle records that a follower has accepted a request of raft.
func (t *transport) markIdle(id raft.ServerID, a *raft.AppendEntriesRequest) {
	last := logPosition{a.PrevLogEntry, a.PrevLogTerm}
	if n := len(a.Entries); n > 0 {
		last = logPosition{a.Entries[n-1].Index, a.Entries[n-1].Term}
	}
	if t.segments == nil || last.term != a.Term {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	lane := t.mu.lanes[id]
	if lane == nil {
		lane = &appendLane{}
		t.mu.lanes[id] = lane
	}
	lane.idleAt = last
	t.sendEarly(id, lane)
}
