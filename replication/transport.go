package replication

import (
	"context"
	"errors"
	"io"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

const (
	// promptAnswer is the time in which a node answers a small request unless it is overloaded.
	promptAnswer = time.Second

	// answerTimeout is how long to wait for the answer to a vote request or to one of raft's
	// own heartbeats. A late answer is as good as an early one, and a second request would
	// only queue behind the first. If the connection is lost, a request fails at once.
	answerTimeout = electionTimeout
)

// resendBackoff are the pauses before a refused request is sent again, unless something
// happens earlier.
var resendBackoff = wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}

var (
	errTransportClosed = errors.New("transport is closed")
	errTermOver        = errors.New("the term in which this was asked is over")
	errPeerRemoved     = errors.New("the peer is not of the group any more")
)

// payloads gives a transport the batches that raft's entries do not have. They are sent
// from their files.
type payloads interface {
	// extend adds more of the log to a request, and keeps it within the limits of one
	// request.
	extend(a *raft.AppendEntriesRequest) (payload, error)
}

// payload is the part of an append request that consists of batches.
type payload struct {
	files []log.Range // ranges that follow each other
	sizes []int       // of each entry's batch; −1 if the entry is no batch
	bytes int         // in all batches
	end   uint64      // last index of the log, which may be after the request's
	lacks int64       // bytes of batches behind the request
}

// transport is the raft.Transport of one Raft instance. It sends append requests one after
// the other. Because a follower syncs before it answers, entries gather meanwhile and make
// the next request larger.
//
// An append request does not fail because the peer is away. It waits for the peer.
// Otherwise raft would pause for seconds, and would only try again when something is
// proposed.
type transport struct {
	router   *Router // nil: the group has one voter, this one
	group    GroupID
	local    raft.ServerID
	payloads payloads // nil: the entries have their data

	consumer  chan raft.RPC
	standsIn  atomic.Uint64             // the term for which standAlone last made this replica stand
	raft      atomic.Pointer[raft.Raft] // nil while it starts
	heartbeat atomic.Pointer[func(raft.RPC)]
	seenTerm  atomic.Uint64             // term of the last append request that raft accepted
	entered   atomic.Uint64             // newest term that raft has entered or is about to enter
	beside    lock.Mutex                // held while entered changes, and while raft takes a heartbeat outside its main goroutine
	follows   atomic.Pointer[following] // the leader that may count on this replica, or nil

	// observe, if not nil, is told about each append request that was answered with
	// success, and about the leader from which one came.
	observe  observer
	segments segmentTaker // observe too; nil for a group without segments

	// Until bound, a leader may count on an answer of an earlier process of this node,
	// which said that the replica had not voted for another one.
	bound time.Time

	ctx    context.Context // ends when the transport is closed
	cancel context.CancelCauseFunc
	calls  sync.WaitGroup // requests that are being handled

	incoming struct {
		lock.Mutex
		incomingSnapshot
	}

	mu struct {
		sync.Mutex
		closed  bool
		led     uint64                 // the term in which this replica leads; 0: it does not
		term    uint64                 // requests of lower terms end
		member  map[raft.ServerID]bool // nil: not known
		waiting map[*waiter]struct{}
		syncing logPosition // the last entry that this leader is syncing, or zero
		lanes   map[raft.ServerID]*appendLane
		contact map[raft.ServerID]contact // the last contact with each follower
		greeted map[raft.ServerID]uint64  // the term of the greeting that is on its way to a follower
	}
}

// observer is told what a transport sees.
type observer interface {
	// acknowledged says that a follower's log has everything up to index, and that the
	// follower knows that entries up to commit are committed. end is where the leader's log
	// ended when the follower was asked; 0 means that this is not known.
	acknowledged(id raft.ServerID, index, commit, end uint64, asked time.Time)
	// contacted says that an append request of a leader came in.
	contacted(id raft.ServerID, term uint64)
}

// segmentTaker is an observer of a group with segments.
type segmentTaker interface {
	// installWanted says that a leader no longer has the entries that this replica needs,
	// up to the given one, so that the replica has to fetch whole segments. Index and term
	// are 0 if the replica itself asks for segments first. It returns nil if this replica
	// has that entry.
	installWanted(from raft.ServerID, index, term uint64) error
	// fetchesFirst reports whether this replica, which got the request a, is empty and asks
	// for segments first.
	fetchesFirst(a *raft.AppendEntriesRequest) bool
	// rebase makes a begin where this replica's entries do.
	rebase(a *raft.AppendEntriesRequest)
	// announceSent reports that raft is about to store entries that a leader sent.
	announceSent(entries []*raft.Log)
	// needsDamaged checks the batches of a leader that this replica does not have yet.
	needsDamaged(from raft.ServerID, batches []*raft.Log) error
	// unreadable says that a follower needs something that this replica cannot read.
	unreadable()
	// sending notes that a node's replica is about to get bytes, and lacks more behind them.
	sending(node int32, bytes int, lacks int64) *laggard
	// isPaced reports whether the limit on copying applies to entries for a replica.
	isPaced(id raft.ServerID, committed bool) bool
	// pace waits until bytes may be sent to such a replica.
	pace(ctx context.Context, node int32, l *laggard, bytes int) error
	// staleTerm returns this replica's term if it is above term, or else 0.
	staleTerm(term uint64) uint64
	// shown returns the newest entry that this replica's readers see. Followers are not
	// told of more, so nobody can read from a follower what the leader does not show.
	shown() uint64
	// refused says that a follower's node has refused a heartbeat, so the replica does not run.
	refused(id raft.ServerID, asked time.Time)
	// tellAgain says that a follower has answered a heartbeat. Heartbeats have no commit
	// index, so it may have to be told. another says that it may be another instance than
	// the one that was told before.
	tellAgain(id raft.ServerID, another bool)
}

// snapshotTaker is an observer of a group without segments.
type snapshotTaker interface {
	// takesSnapshot reports whether a snapshot up to index has something that this replica
	// lacks.
	takesSnapshot(index uint64) bool
	// takeSnapshot stores a snapshot as the replica's own, durably. If it succeeds, the
	// instance takes no more requests, and another one is started.
	takeSnapshot(m manifest, term uint64) error
}

var (
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

// newTransport makes the transport of one Raft instance, and lets peers find it. router is
// nil for a group with one voter. The instance does not vote before bound. follows is the
// leader that may count on this replica since an earlier instance, or nil.
func newTransport(router *Router, group GroupID, local raft.ServerID, p payloads, o observer, bound time.Time, follows *following) *transport {
	t := &transport{router: router, group: group, local: local, payloads: p, observe: o, bound: bound, consumer: make(chan raft.RPC, 1)}
	t.segments, _ = o.(segmentTaker)
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.follows.Store(follows)
	t.mu.lanes = map[raft.ServerID]*appendLane{}
	t.mu.waiting = map[*waiter]struct{}{}
	t.mu.contact = map[raft.ServerID]contact{}
	t.mu.greeted = map[raft.ServerID]uint64{}
	if router != nil {
		router.add(t)
	}
	return t
}

// Close ends everything that waits. It does not wait for raft.
func (t *transport) Close() error {
	if t.router != nil {
		t.router.remove(t)
	}
	t.mu.Lock()
	t.mu.closed = true
	t.mu.Unlock()
	t.cancel(errTransportClosed)
	return nil
}

// join waits for the requests that are being handled. Call it after Close.
func (t *transport) join() { t.calls.Wait() }

// begin counts a request. It returns false if the transport is closed.
func (t *transport) begin() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.closed {
		return false
	}
	t.calls.Add(1)
	return true
}

func (t *transport) end() { t.calls.Done() }

// leads says that this replica leads in a term. Requests of lower terms end.
func (t *transport) leads(term uint64) { t.setTerm(term, term) }

// over says that this replica no longer leads in a term. Everything that waits in it ends.
func (t *transport) over(term uint64) { t.setTerm(0, term+1) }

func (t *transport) setTerm(led, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.led = led
	if t.mu.term != term {
		t.mu.term = term
		t.changed()
	}
}

// members sets the group's members. Requests to other servers end.
func (t *transport) members(servers []raft.Server) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.member = make(map[raft.ServerID]bool, len(servers))
	for _, s := range servers {
		t.mu.member[s.ID] = true
	}
	maps.DeleteFunc(t.mu.lanes, func(id raft.ServerID, _ *appendLane) bool { return !t.mu.member[id] })
	t.changed()
}

// wanted returns a context for a request to a peer in a term. It ends when the request is
// no longer needed. Raft knows a new term a moment before the group's owner does. So if the
// known term is below the request's, the request goes on.
func (t *transport) wanted(to raft.ServerID, term uint64) (context.Context, func(), error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &waiter{to: to, term: term}
	if err := t.unwanted(w); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancelCause(t.ctx)
	w.cancel = cancel
	t.mu.waiting[w] = struct{}{}
	return ctx, func() {
		t.mu.Lock()
		delete(t.mu.waiting, w)
		t.mu.Unlock()
		cancel(nil)
	}, nil
}

// stillWanted reports whether a request to a peer in a term is needed.
func (t *transport) stillWanted(to raft.ServerID, term uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unwanted(&waiter{to: to, term: term}) == nil
}

// waiter is a request to a peer that is repeated until it succeeds.
type waiter struct {
	to     raft.ServerID
	term   uint64
	cancel context.CancelCauseFunc
}

// unwanted returns why a request is no longer needed, or nil. The caller holds mu.
func (t *transport) unwanted(w *waiter) error {
	switch {
	case t.mu.closed:
		return errTransportClosed
	case t.mu.term > w.term:
		return errTermOver
	case t.mu.member != nil && !t.mu.member[w.to]:
		return errPeerRemoved
	}
	return nil
}

// changed ends the requests that are no longer needed. The caller holds mu.
func (t *transport) changed() {
	for w := range t.mu.waiting {
		if err := t.unwanted(w); err != nil {
			w.cancel(err)
		}
	}
}

func (t *transport) Consumer() <-chan raft.RPC     { return t.consumer }
func (t *transport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.local) }
func (t *transport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte {
	return []byte(addr)
}
func (t *transport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }
func (t *transport) SetHeartbeatHandler(f func(raft.RPC))   { t.heartbeat.Store(&f) }

// AppendEntriesPipeline is not supported. The comment of transport says why.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// enters says that raft is about to enter a term. It waits for a heartbeat that raft is
// taking outside its main goroutine.
func (t *transport) enters(term uint64) {
	if t.entered.Load() >= term { // or this heartbeat itself brings the term
		return
	}
	t.beside.Lock()
	defer t.beside.Unlock()
	t.entered.Store(max(term, t.entered.Load()))
}

func (t *transport) headTo(id raft.ServerID, term uint64) rpcHead {
	return rpcHead{group: t.group, to: id, from: t.local, term: term}
}

// AppendEntries sends a follower what it lacks, until it answers, or until the term or the
// instance ends.
func (t *transport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, a *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if isHeartbeat(a) && t.beatWithOthers(id, a.Term) {
		*resp = raft.AppendEntriesResponse{Term: a.Term, Success: true}
		return nil
	}
	if isHeartbeat(a) {
		return t.insist(id, a.Term, func(ctx context.Context) error { return t.beat(ctx, id, a, resp) })
	}
	if !t.adoptEarly(id, a, resp) {
		if err := t.replicate(id, a, resp); err != nil {
			return err
		}
	}
	if resp.Success {
		t.markIdle(id, a)
	}
	return nil
}

// replicate repeats an append request until the follower responds, or the request is no longer needed.
func (t *transport) replicate(id raft.ServerID, a *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	again := false
	return t.insist(id, a.Term, func(ctx context.Context) error {
		err := t.sendAppend(ctx, id, a, resp, again)
		again = true
		return err
	})
}

// insist calls send until it succeeds or the request is no longer needed. In the second
// case ctx ends.
func (t *transport) insist(id raft.ServerID, term uint64, send func(ctx context.Context) error) error {
	if t.router == nil {
		return errNoPeers
	}
	ctx, stop, err := t.wanted(id, term)
	if err != nil {
		return err
	}
	defer stop()
	for try := 0; ; try++ {
		up := t.router.waitUp()
		err := send(ctx)
		if err == nil {
			return nil
		}
		var final finalError
		if errors.As(err, &final) {
			return final.error
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		// A replica that is fetching segments refuses for a long time.
		pause := resendBackoff.Pause(try/10-1) + t.router.slack(nodeOf(id))
		if errors.Is(err, peer.ErrNotConnected) || errors.Is(err, peer.ErrTooLarge) {
			pause = time.Second // unless it is connected earlier, perhaps with a newer version
		}
		wait.OrWake(ctx, pause, up)
	}
}

// finalError is an error that does not go away by trying again.
type finalError struct{ error }

// isHeartbeat reports whether an append request is one of raft's own heartbeats.
func isHeartbeat(a *raft.AppendEntriesRequest) bool {
	return len(a.Entries) == 0 && a.PrevLogEntry == 0 && a.PrevLogTerm == 0 && a.LeaderCommitIndex == 0
}

// sendAppend sends an append request once. With probe it sends no entries, to learn what
// the follower has before it gets much data again.
func (t *transport) sendAppend(ctx context.Context, id raft.ServerID, a *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, probe bool) error {
	var p payload
	var err error
	switch {
	case probe:
		a.Entries = a.Entries[:0]
	case t.payloads == nil:
		shorten(a)
	default:
		if p, err = t.payloads.extend(a); err != nil {
			return finalError{err}
		}
	}
	// Raft enters a term before the next leader's entries replace its own. So everything
	// that was read until here is from one log: that of this leader.
	if r := t.raft.Load(); r != nil && r.CurrentTerm() > a.Term {
		p.release()
		return finalError{errTermOver}
	}
	lane, err := t.admit(ctx, id, a, &p)
	if err != nil {
		p.release()
		return err
	}
	// A follower commits everything that it has up to the leader's commit index. That could
	// include entries that this request has not shown to be the leader's.
	a.LeaderCommitIndex = min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
	if t.segments != nil {
		a.LeaderCommitIndex = min(a.LeaderCommitIndex, t.segments.shown())
	}
	head := encodeAppend(nil, t.headTo(id, a.Term), a, func(i int) (int, bool) {
		if p.sizes == nil || p.sizes[i] < 0 {
			return 0, false
		}
		return p.sizes[i], true
	})
	index := a.PrevLogEntry + uint64(len(a.Entries))
	asked := t.router.asks(nodeOf(id))
	h := t.headTo(id, a.Term)
	got := new(raft.AppendEntriesResponse) // a late answer may come after raft has reused resp
	err = t.router.call(ctx, nodeOf(id), lane, peer.Frame{Kind: peer.Append, Head: head, Files: p.files}, func(b []byte) error {
		return decodeAppendResponse(b, h, got)
	})
	if errors.Is(err, peer.ErrUnreadable) && t.segments != nil {
		t.segments.unreadable()
		wait.For(ctx, damagePause)
	}
	if err != nil {
		return err
	}
	*resp = *got
	t.answered(id, a.Term, got, asked)
	if got.Success && t.observe != nil {
		t.observe.acknowledged(id, index, a.LeaderCommitIndex, p.end, asked.at)
	}
	return nil
}

// admit waits until an append request may be sent, and returns its lane.
func (t *transport) admit(ctx context.Context, id raft.ServerID, a *raft.AppendEntriesRequest, p *payload) (peer.Lane, error) {
	if t.segments == nil {
		return metadataLane(a), nil
	}
	if p.lacks == 0 && p.bytes == 0 {
		return peer.Bulk, nil
	}
	committed := a.PrevLogEntry+uint64(len(a.Entries)) <= a.LeaderCommitIndex
	paced := t.segments.isPaced(id, committed)
	if p.lacks == 0 && !paced {
		return peer.Bulk, nil
	}
	l := t.segments.sending(nodeOf(id), p.bytes, p.lacks)
	if !paced {
		return peer.Bulk, nil
	}
	lane := peer.Bulk
	if p.lacks > 0 { // this keeps a long copy out of the way of replicas that keep up, for which a commit may be waiting
		lane = peer.Catchup
	}
	return lane, t.segments.pace(ctx, nodeOf(id), l, p.bytes)
}

// mostUrgentBytes is the size of metadata entries that delay no heartbeat, even on a slow link.
const mostUrgentBytes = 4 << 10

// metadataLane keeps small changes of the metadata from waiting behind records. A node whose link is too slow for its
// records must still learn that it is demoted, or that a user is deleted.
func metadataLane(a *raft.AppendEntriesRequest) peer.Lane {
	bytes := 0
	for _, l := range a.Entries {
		bytes += len(l.Data)
	}
	if bytes > mostUrgentBytes {
		return peer.Bulk
	}
	return peer.Urgent
}

// shorten limits the size of a request whose entries have their data.
func shorten(a *raft.AppendEntriesRequest) {
	bytes := 0
	for i, l := range a.Entries {
		if bytes += len(l.Data); i > 0 && bytes > maxAppendBytes {
			a.Entries = a.Entries[:i]
			return
		}
	}
}

// InstallSnapshot tells a follower to fetch whole segments, and returns when it has done
// so. They are much larger than the snapshot itself. A group without segments (the
// metadata's) is sent the snapshot.
func (t *transport) InstallSnapshot(id raft.ServerID, _ raft.ServerAddress, a *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.payloads == nil {
		return t.sendSnapshot(id, a, resp, data)
	}
	b := codec.AppendUint64s(t.headTo(id, a.Term).encode(nil), a.LastLogIndex, a.LastLogTerm)
	return t.insist(id, a.Term, func(ctx context.Context) error {
		var term uint64
		var done bool
		asked := t.router.asks(nodeOf(id))
		err := t.router.call(ctx, nodeOf(id), peer.Bulk, peer.Frame{Kind: peer.Install, Head: b}, func(b []byte) (err error) {
			term, done, err = decodeVerdict(b)
			return err
		})
		if err == nil {
			resp.Term, resp.Success = term, done
		}
		if err == nil && done && term == a.Term && t.observe != nil { // in an idle group no entry follows that would show it
			t.observe.acknowledged(id, a.LastLogIndex, 0, 0, asked.at)
		}
		return err
	})
}

// errNoPeers is the answer to anything that a group with one voter would send.
var errNoPeers = errors.New("group has no other replicas")
