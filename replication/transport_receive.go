package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// contact is the last time that a follower answered with success, or the term in which it
// has voted for another replica since.
type contact struct {
	term  uint64
	asked asking // zero: nobody knows whether it follows in that term
}

// confirm notes that a follower followed in a term when it was asked.
func (t *transport) confirm(id raft.ServerID, term uint64, asked asking) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.mu.contact[id]; term > old.term || term == old.term && !asked.before(old.asked) {
		t.mu.contact[id] = contact{term, asked}
	}
}

// answered notes what the answer to an append request tells: the follower follows in that
// term, or it is in a later term, in which it may follow nobody.
func (t *transport) answered(id raft.ServerID, term uint64, got *raft.AppendEntriesResponse, asked asking) {
	if got.Success {
		t.confirm(id, term, asked)
	} else if got.Term > term {
		t.confirm(id, got.Term, asking{})
	}
}

// followed returns the era in which a node's follower last confirmed that it follows in a
// term. 0 means that it has not. Only current members of the group count, since a former
// replica says nothing about the one that took its place.
func (t *transport) followed(node int32, term uint64) (era uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, c := range t.mu.contact {
		if c.term == term && nodeOf(id) == node && (t.mu.member == nil || t.mu.member[id]) {
			era = max(era, c.asked.era)
		}
	}
	return era
}

// contacts returns when the followers of a term were last asked something that they
// answered with success.
func (t *transport) contacts(term uint64) map[raft.ServerID]time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make(map[raft.ServerID]time.Time, len(t.mu.contact))
	for id, c := range t.mu.contact {
		if c.term == term && !c.asked.at.IsZero() {
			list[id] = c.asked.at
		}
	}
	return list
}

// lastContact returns when a follower was last asked. waits says that its next heartbeat
// may wait for others, because it has followed in this term.
func (t *transport) lastContact(id raft.ServerID, term uint64) (asked asking, waits bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := t.mu.contact[id]
	return last.asked, last.term == term && !last.asked.at.IsZero()
}

// beatWithOthers sends one of raft's own heartbeats together with others, if it may wait. It
// returns false if the heartbeat has to be sent alone.
func (t *transport) beatWithOthers(id raft.ServerID, term uint64) bool {
	// The metadata's group is the only one without segments. It is alone, and its
	// heartbeats are more urgent.
	last, waits := t.lastContact(id, term)
	if !waits || !t.stillWanted(id, term) || t.segments == nil || !t.router.mesh.Connected(nodeOf(id)) {
		return false
	}
	asked, ok, overdue := t.router.contact(t.ctx, t.headTo(id, term), last)
	if !t.stillWanted(id, term) {
		return false
	}
	if ok {
		t.confirm(id, term, asked)
		t.tellAgain(id, false)
	}
	// Raft uses the answer only for its lease. If that ran out because the follower's node
	// is slow, all leaders here would step down together.
	return ok || overdue
}

// beat sends a single heartbeat.
func (t *transport) beat(ctx context.Context, id raft.ServerID, a *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	h := t.headTo(id, a.Term)
	got, asked := new(raft.AppendEntriesResponse), t.router.asks(nodeOf(id))
	head := encodeAppend(nil, h, a, func(int) (int, bool) { return 0, false })
	err := t.router.call(ctx, nodeOf(id), peer.Urgent, peer.Frame{Kind: peer.Append, Head: head}, func(b []byte) error {
		return decodeAppendResponse(b, h, got)
	})
	if refused := (*peer.RefusedError)(nil); t.segments != nil && errors.As(err, &refused) {
		t.segments.refused(id, asked.at)
	}
	if err != nil {
		return err
	}
	*resp = *got
	t.answered(id, a.Term, got, asked)
	if got.Success {
		t.tellAgain(id, true)
	}
	return nil
}

// tellAgain calls the segmentTaker's, if there is one.
func (t *transport) tellAgain(id raft.ServerID, another bool) {
	if t.segments != nil {
		t.segments.tellAgain(id, another)
	}
}

var errTransportAnswer = errors.New("raft gave an answer of another kind")

// process gives a request to raft and waits for the answer. After an error raft may still
// have the request.
func (t *transport) process(command any) (any, error) {
	if a, ok := command.(*raft.AppendEntriesRequest); ok && isHeartbeat(a) {
		if response, taken, err := t.takeBeside(a); taken {
			return response, err
		}
	}
	return t.carry(raft.RPC{Command: command})
}

// takeBeside lets raft take a heartbeat on this goroutine, because the main goroutine may
// be syncing. If raft is a candidate, it then writes the heartbeat's term. So this is done
// only if raft is in that term already, and cannot leave it meanwhile.
func (t *transport) takeBeside(a *raft.AppendEntriesRequest) (response any, taken bool, err error) {
	f := t.heartbeat.Load()
	if f == nil || t.seenTerm.Load() != a.Term {
		return nil, false, nil
	}
	t.beside.Lock()
	defer t.beside.Unlock()
	if t.entered.Load() != a.Term {
		return nil, false, nil
	}
	answers := make(chan raft.RPCResponse, 1)
	(*f)(raft.RPC{Command: a, RespChan: answers})
	select {
	case a := <-answers:
		return a.Response, true, a.Error
	default: // raft has ended
		return nil, true, errTransportClosed
	}
}

// carry gives a request to raft's main goroutine and waits for the answer.
func (t *transport) carry(rpc raft.RPC) (any, error) {
	answers := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answers
	select {
	case t.consumer <- rpc:
	default:
		if err := t.awaitConsumer(rpc); err != nil {
			return nil, err
		}
	}
	select {
	case a := <-answers:
		return a.Response, a.Error
	case <-t.ctx.Done():
		return nil, errTransportClosed
	}
}

var errRaftBusy = errors.New("the replica takes no requests; its disk may be hanging")

// awaitConsumer gives a request to raft's main goroutine while that is busy. It waits only as long as the sender
// does, because otherwise the repeated requests to a replica on a hanging disk would pile up.
func (t *transport) awaitConsumer(rpc raft.RPC) error {
	timeout := time.NewTimer(answerTimeout)
	defer timeout.Stop()
	select {
	case t.consumer <- rpc:
		return nil
	case <-timeout.C:
		return errRaftBusy
	case <-t.ctx.Done():
		return errTransportClosed
	}
}

// answered sends raft's answer and frees the request's bytes. After an error raft may still
// use them, so they are left to the garbage collector.
func answered[T any](m *peer.Message, response any, err error, encode func(T) []byte) error {
	if err != nil {
		return err
	}
	resp, ok := response.(T)
	if !ok {
		return errTransportAnswer
	}
	m.Release()
	m.Reply(encode(resp))
	return nil
}

func (t *transport) receiveAppend(m *peer.Message, h rpcHead, r *codec.Reader) error {
	a, stored, err := decodeAppend(r, h)
	if err != nil {
		m.Release()
		return fmt.Errorf("append request: %w", err)
	}
	if t.segments != nil && !isHeartbeat(a) {
		if t.segments.fetchesFirst(a) {
			m.Release()
			return t.segments.installWanted(h.from, 0, 0)
		}
		if err := t.segments.needsDamaged(h.from, stored); err != nil {
			m.Release()
			wait.For(t.ctx, damagePause)
			return fmt.Errorf("append request: %w", err)
		}
		t.segments.rebase(a)
		t.segments.announceSent(a.Entries)
	}
	t.follow(h.from, a.Term)
	response, err := t.process(a)
	return answered(m, response, err, func(resp *raft.AppendEntriesResponse) []byte {
		if resp.Success {
			t.enters(a.Term) // an instance may have begun in this term
			t.seenTerm.Store(a.Term)
			if t.observe != nil {
				t.observe.contacted(h.from, a.Term)
			}
		}
		return encodeAppendResponse(resp)
	})
}

func (t *transport) receiveVote(m *peer.Message, h rpcHead, r *codec.Reader) error {
	// Raft refuses a candidate that is not in the newest configuration that it has, unless
	// the candidate has no id. But this replica may not have heard of the candidate yet,
	// and its vote may be needed to elect anybody (Ongaro's thesis, 4.1). Only the
	// candidate's log has to count.
	a := &raft.RequestVoteRequest{RPCHeader: h.header(), Term: h.term}
	a.ID = nil
	a.LastLogIndex, a.LastLogTerm = r.Uint64(), r.Uint64()
	how := r.Uint8()
	a.LeadershipTransfer = how != 0
	if err := r.End(); err != nil {
		m.Release()
		return fmt.Errorf("vote request: %w", err)
	}
	if how == voteLeaves {
		m.Release()
		t.confirm(h.from, h.term, asking{}) // in no earlier term does it follow any more
		m.Reply(encodeVerdict(h.term, false))
		return nil
	}
	if err := t.keepPromises(); err != nil {
		m.Release()
		return err
	}
	response, err := t.process(a)
	if resp, ok := response.(*raft.RequestVoteResponse); ok && err == nil && resp.Granted {
		err = t.leave(h.from, a.Term)
	}
	return answered(m, response, err, func(resp *raft.RequestVoteResponse) []byte {
		return encodeVerdict(resp.Term, resp.Granted)
	})
}

func (t *transport) receivePreVote(m *peer.Message, h rpcHead, r *codec.Reader) error {
	a := &raft.RequestPreVoteRequest{RPCHeader: h.header(), Term: h.term}
	a.LastLogIndex, a.LastLogTerm = r.Uint64(), r.Uint64()
	if err := r.End(); err != nil {
		m.Release()
		return fmt.Errorf("pre-vote request: %w", err)
	}
	response, err := t.process(a)
	return answered(m, response, err, func(resp *raft.RequestPreVoteResponse) []byte {
		return encodeVerdict(resp.Term, resp.Granted)
	})
}

var (
	errOpening  = errors.New("this node is starting, and does not serve clients yet")
	errAbstains = errors.New("this node has a storage fault, and takes no leaderships")
)

func (t *transport) receiveTimeoutNow(m *peer.Message, h rpcHead, r *codec.Reader) error {
	if err := r.End(); err != nil {
		m.Release()
		return fmt.Errorf("timeout-now request: %w", err)
	}
	if t.segments != nil && t.router.opening.Load() {
		m.Release()
		return errOpening
	}
	if t.router.abstains.Load() {
		m.Release()
		return errAbstains
	}
	if err := t.keepPromises(); err != nil {
		m.Release()
		return err
	}
	if term := t.lifted(0); term != 0 {
		if err := t.lift(term); err != nil {
			m.Release()
			return err
		}
	}
	response, err := t.process(&raft.TimeoutNowRequest{RPCHeader: h.header()})
	return answered(m, response, err, func(*raft.TimeoutNowResponse) []byte { return nil })
}

// receiveInstall fetches whole segments for a leader that asks for it, or takes the
// snapshot of a group without segments.
func (t *transport) receiveInstall(m *peer.Message, h rpcHead, r *codec.Reader) error {
	if t.segments == nil {
		return t.receiveSnapshot(m, h, r)
	}
	index, term := r.Uint64(), r.Uint64()
	err := r.End()
	m.Release()
	if err != nil {
		return fmt.Errorf("install request: %w", err)
	}
	if newer := t.segments.staleTerm(h.term); newer > 0 {
		m.Reply(encodeVerdict(newer, false))
		return nil
	}
	if err := t.segments.installWanted(h.from, index, term); err != nil {
		return err
	}
	m.Reply(encodeVerdict(h.term, true))
	return nil
}
