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
// Raft stores and commits on one goroutine, so it cannot commit while it syncs. Followers
// respond just after the leader's own sync, and their commit would wait for the whole next
// sync. So the next group waits for that commit. That delays it little, because a follower
// gets no further entries before it has responded.
//
// A large group does not wait for followers, so that writing it overlaps with their work.
// It only waits for a commit that is already due, because raft would pick one of the two at
// random.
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
	g.announceBacklog()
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
		if g.cfg.Results {
			return room.ShortForResults()
		}
	}
	return err
}

const (
	// commitMost is how long waiting proposals are held for a commit. The commit may take longer, or raft may not see it,
	// as before a new leader's first entry is committed.
	commitMost = 5 * time.Millisecond
	// overlapBytes is the size from which waiting proposals are worth writing while followers store the previous ones.
	overlapBytes = 64 << 10
)

// handOver gives the waiting proposals to raft, unless a commit should come first. During a write it leaves that to
// wrote. The caller holds g.mu.
func (g *Group) handOver() {
	if len(g.mu.queue.waiting) == 0 || g.mu.holding || g.mu.store.writing.Load() {
		return
	}
	if !g.commitGoesFirst() {
		g.handOverNow()
		return
	}
	if g.mu.commitDue == nil {
		g.mu.commitDue = time.AfterFunc(commitMost, g.commitIsLate)
	}
}

// commitGoesFirst reports whether raft should commit earlier entries before it stores the waiting proposals.
// The caller holds g.mu.
func (g *Group) commitGoesFirst() bool {
	if g.lone.Load() {
		return false
	}
	committed := g.mu.raft.CommitIndex()
	if last, _ := g.mu.store.log.Last(); last > committed && !g.mu.queue.isLarge() {
		return true
	}
	return g.majorityHas() > committed
}

// isLarge reports whether the waiting proposals fill a write by their size or their number.
func (q *queue) isLarge() bool {
	return len(q.waiting) >= maxInRaft || proposalBytes(q.waiting) >= overlapBytes
}

func proposalBytes(proposals []*proposal) (bytes int) {
	for _, p := range proposals {
		bytes += len(p.data)
	}
	return bytes
}

// committed gives raft the proposals that waited for a commit, unless they have to wait for another one.
func (g *Group) committed() { g.resumeHandOver(g.handOver) }

// commitIsLate gives raft the proposals that have waited for commitMost.
func (g *Group) commitIsLate() { g.resumeHandOver(g.handOverNow) }

// resumeHandOver calls handOver with g.mu held, if proposals wait for a commit and this replica still takes them.
func (g *Group) resumeHandOver(handOver func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.commitDue == nil {
		return
	}
	if g.mu.raft == nil || g.mu.term == 0 || g.mu.holding || len(g.mu.queue.waiting) == 0 {
		g.endWaitForCommit()
		return
	}
	handOver()
}

// endWaitForCommit stops the timer of that wait. The caller holds g.mu.
func (g *Group) endWaitForCommit() {
	if g.mu.commitDue != nil {
		g.mu.commitDue.Stop()
		g.mu.commitDue = nil
	}
}

// handOverNow gives raft as many waiting proposals as its channel has room for. The caller
// holds g.mu.
func (g *Group) handOverNow() {
	g.endWaitForCommit()
	if g.node.holding.Load() != nil {
		return
	}
	q := &g.mu.queue
	n := min(len(q.waiting), maxInRaft-len(q.inRaft), q.room())
	if n > 0 {
		g.announce(proposalBytes(q.waiting[:n]))
	}
	for _, p := range q.waiting[:n] {
		q.nextSeq++
		p.seq = q.nextSeq
		q.inRaft = append(q.inRaft, p)
		g.mu.raft.ApplyLog(raft.Log{Data: p.data, Extensions: putToken(p.ext[:0], p.kind, p.seq)}, 0)
	}
	rest := copy(q.waiting, q.waiting[n:])
	clear(q.waiting[rest:])
	q.waiting = q.waiting[:rest]
	g.announceBacklog()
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
