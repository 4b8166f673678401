package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/log"
)

var (
	// ErrNotLeader says that this replica does not lead its group, or no longer does.
	ErrNotLeader = errors.New("replica is not the leader")

	// ErrTermOver says that the proposal was checked in a term that ended before it was
	// appended. Nothing of it is in the log.
	ErrTermOver error = termOverError{}

	// ErrStopped says that the group was closed.
	ErrStopped = errors.New("replica is stopped")

	errReplicaFailed = errors.New("replica has failed")
)

type termOverError struct{}

func (termOverError) Error() string { return "leadership changed before the entry was appended" }

// NotStored marks the error for a Machine that does not import this package.
func (termOverError) NotStored() {}

const (
	// maxInRaft is how many proposals raft may have before it has stored them.
	maxInRaft = 64

	// raftChannel is the size of raft's own channel. It is larger than maxInRaft, because
	// proposals that were dropped when leadership was lost may still be in it. Giving raft
	// a proposal must never block, because raft's goroutine needs our lock.
	raftChannel = 2 * maxInRaft
)

// proposal is an entry on its way into the log.
type proposal struct {
	kind    log.Kind
	data    []byte
	term    uint64 // in which the caller checked it
	request any
	seq     uint64
	ext     [9]byte
}

// queue has the proposals in order: those in raft first, then the waiting ones. While raft
// syncs one group of entries, the next one gathers here. After the sync it goes to raft as
// a whole, and so becomes one write and one sync.
//
// If raft is about to learn that an earlier group of entries is committed, that goes first.
// Raft picks one of the two at random. If it took the new entries first, everybody who
// waits for the commit would also wait for the next sync, and perhaps for the one after it.
type queue struct {
	inRaft  []*proposal
	waiting []*proposal
	nextSeq uint64 // of the newest proposal that was given to raft
	taken   uint64 // of the newest proposal that raft is known to have taken out of its channel
}

// Propose queues an entry for the log: a record batch or a command. Base offset and leader
// epoch of a batch are filled in when it is stored. term is the term in which the caller
// checked the entry. The Machine learns the outcome, with request: by Stored and Apply, or
// by Dropped. Entries are stored in the order of the calls.
//
// After an error nothing was queued. An ENOSPC error says that the disk has no room for
// records, and a *protocol.Error is meant for the producer.
func (g *Group) Propose(kind log.Kind, data []byte, term uint64, request any) error {
	if kind == log.KindBatch {
		if err := g.short(); err != nil {
			return err
		}
	}
	p := &proposal{kind: kind, data: data, term: term, request: request}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.raft == nil || g.mu.term == 0 {
		return ErrNotLeader
	}
	if kind == log.KindBatch {
		if err := g.behind(); err != nil {
			return err
		}
	}
	g.mu.queue.waiting = append(g.mu.queue.waiting, p)
	if len(g.mu.queue.inRaft) == 0 {
		g.handOver()
	}
	return nil
}

// Refusal returns the error with which Propose would refuse a record batch now, or nil.
func (g *Group) Refusal() error {
	if err := g.short(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.behind()
}

// short returns an error if the disk has no room for records. Another node's disk may have
// some.
func (g *Group) short() error {
	room := g.reserve.Load()
	err := room.Short()
	if err != nil {
		g.cedeDue.Store(true)
		signal(g.wake)
		if g.cfg.Urgent {
			return room.ShortUrgent()
		}
	}
	return err
}

// commitMost is how long a due commit may hold up waiting proposals if raft does not see
// it. Raft does not see commits before a new leader's first entry is committed.
const commitMost = 5 * time.Millisecond

// handOver gives the waiting proposals to raft. If raft has to see a commit first, it
// leaves that to committed. The caller holds g.mu.
func (g *Group) handOver() {
	if len(g.mu.queue.waiting) == 0 || g.mu.holding {
		return
	}
	if g.majorityHas() > g.mu.raft.CommitIndex() {
		if g.mu.commitDue == nil {
			g.mu.commitDue = time.AfterFunc(commitMost, g.committed)
		}
		return
	}
	g.handOverNow()
}

// committed gives raft the proposals that waited for a commit.
func (g *Group) committed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.commitDue == nil {
		return
	}
	g.mu.commitDue.Stop()
	g.mu.commitDue = nil
	if g.mu.raft != nil && g.mu.term != 0 && !g.mu.holding {
		g.handOverNow()
	}
}

// handOverNow gives raft as many waiting proposals as its channel has room for. The caller
// holds g.mu.
func (g *Group) handOverNow() {
	if g.node.holding.Load() != nil {
		return
	}
	q := &g.mu.queue
	n := min(len(q.waiting), maxInRaft-len(q.inRaft), q.room())
	for _, p := range q.waiting[:n] {
		q.nextSeq++
		p.seq = q.nextSeq
		q.inRaft = append(q.inRaft, p)
		g.mu.raft.ApplyLog(raft.Log{Data: p.data, Extensions: putToken(p.ext[:0], p.kind, p.seq)}, 0)
	}
	rest := copy(q.waiting, q.waiting[n:])
	clear(q.waiting[rest:])
	q.waiting = q.waiting[:rest]
}

// stuck reports whether proposals wait and nothing under way will give them to raft. This
// happens if raft's channel is full of proposals of earlier terms. If raft is storing
// proposals that it took, the others follow after that.
func (g *Group) stuck() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	q := &g.mu.queue
	return len(q.waiting) > 0 && len(q.inRaft) == 0 && q.room() == 0
}

// room returns how many proposals raft's channel can take for certain.
func (q *queue) room() int { return raftChannel - int(q.nextSeq-q.taken) }

// takeProposal finds the proposal that ext names. Earlier ones were rejected by raft, and
// are dropped.
func (g *Group) takeProposal(ext []byte) (*proposal, error) {
	if len(ext) != 9 {
		return nil, fmt.Errorf("proposal token of %d bytes", len(ext))
	}
	seq := binary.BigEndian.Uint64(ext[1:])
	g.mu.Lock()
	q := &g.mu.queue
	q.taken = max(q.taken, seq)
	var found *proposal
	var lost []*proposal
	n := 0
	for ; n < len(q.inRaft) && q.inRaft[n].seq <= seq; n++ {
		if q.inRaft[n].seq == seq {
			found = q.inRaft[n]
		} else {
			lost = append(lost, q.inRaft[n])
		}
	}
	rest := copy(q.inRaft, q.inRaft[n:])
	clear(q.inRaft[rest:])
	q.inRaft = q.inRaft[:rest]
	g.mu.Unlock()
	for _, p := range lost {
		g.cfg.Machine.Dropped(p.request, ErrTermOver)
	}
	if found == nil {
		// It was dropped when leadership was lost. What raft still has of it becomes a void
		// entry in the log.
		return &proposal{seq: seq}, nil
	}
	return found, nil
}

// dropProposals fails all proposals that are not in the log yet.
func (g *Group) dropProposals(err error) {
	g.mu.Lock()
	q := &g.mu.queue
	lost, inRaft := append(append([]*proposal(nil), q.inRaft...), q.waiting...), len(q.inRaft)
	clear(q.inRaft)
	clear(q.waiting)
	q.inRaft, q.waiting = q.inRaft[:0], q.waiting[:0]
	g.mu.Unlock()
	for i, p := range lost {
		if i == inRaft && errors.Is(err, ErrNotLeader) { // raft has not seen these, so the next leader may get them
			err = fmt.Errorf("%w: %w", err, ErrTermOver)
		}
		g.cfg.Machine.Dropped(p.request, err)
	}
}
