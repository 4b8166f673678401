package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// MetadataStatus is the metadata group as its leader sees it.
type MetadataStatus struct {
	Leader   int32
	Term     uint64
	Commit   uint64            // up to here entries are committed
	Replicas []MetadataReplica // sorted by node
}

// MetadataReplica is one node's part in the metadata group.
type MetadataReplica struct {
	Node     int32
	Voter    bool
	Index    uint64    // up to here its log is known; 0: not known in this term
	Contact  time.Time // when it last answered the leader; zero: not in this term
	CaughtUp time.Time // when it last had everything; zero: not in this term
}

// Status asks the leader how it sees the group. If no leader is known, the error is
// ErrMetadataUnavailable.
func (g *MetadataGroup) Status(ctx context.Context) (MetadataStatus, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	var status MetadataStatus
	err := g.untilDone(ctx, func() (err error) {
		status, err = g.askStatus(ctx)
		return err
	})
	return status, err
}

func (g *MetadataGroup) askStatus(ctx context.Context) (MetadataStatus, error) {
	g.mu.Lock()
	r, failure := g.mu.raft, g.mu.failure
	g.mu.Unlock()
	if r == nil && failure != nil { // waiting would not help, and other nodes can answer
		return MetadataStatus{}, fmt.Errorf("the metadata store of node %d is offline: %w", g.cfg.NodeID, failure)
	}
	if r == nil {
		return MetadataStatus{}, notDoneError{errNoReplica}
	}
	if g.candidate.termLed(r) != 0 {
		return g.ownStatus(r), nil
	}
	_, id := r.LeaderWithID()
	if id == "" || g.cfg.Router == nil {
		return MetadataStatus{}, notDoneError{errors.New("no leader is known")}
	}
	q := metadataRequest{op: opStatus, timeout: promptAnswer}
	var a metadataAnswer
	err := g.cfg.Router.call(ctx, nodeOf(id), peer.Urgent, peer.Frame{Kind: peer.Propose, Head: q.encode(nil)}, func(b []byte) (err error) {
		a, err = decodeMetadataAnswer(b)
		return err
	})
	if err == nil {
		err = a.err()
	}
	if err != nil {
		return MetadataStatus{}, notDoneError{err} // asking again does no harm
	}
	return decodeMetadataStatus(a.rest)
}

// ownStatus returns the group as this node sees it, which leads.
func (g *MetadataGroup) ownStatus(r *raft.Raft) MetadataStatus {
	last, commit, now := r.LastIndex(), r.CommitIndex(), time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	s := MetadataStatus{Leader: g.cfg.NodeID, Term: g.mu.term, Commit: commit}
	contacts := map[raft.ServerID]time.Time{}
	if g.mu.transport != nil {
		contacts = g.mu.transport.contacts(g.mu.term)
	}
	for _, server := range g.mu.servers {
		m := MetadataReplica{Node: nodeOf(server.ID), Voter: server.Suffrage == raft.Voter}
		contact := contacts[server.ID]
		var caughtUp time.Time
		if server.ID == g.serverID() {
			m.Index, contact, caughtUp = last, now, now
		} else if p := g.mu.progress[server.ID]; p != nil {
			m.Index, caughtUp = p.match, p.caughtUp
			if p.match >= last && contact.After(caughtUp) {
				caughtUp = contact
			}
		}
		m.Contact = g.timestamp(contact)
		m.CaughtUp = g.timestamp(caughtUp)
		s.Replicas = append(s.Replicas, m)
	}
	slices.SortFunc(s.Replicas, func(a, b MetadataReplica) int { return int(a.Node) - int(b.Node) })
	return s
}

// A status as bytes:
//
//	leader int32, term and commit index uint64 × 2, number of replicas uint32
//	each      node int32, voter uint8, index uint64,
//	          last contact and caught up uint64 × 2 (Unix ms, 0: never)
const statusReplicaBytes = 4 + 1 + 3*8

func (s MetadataStatus) encode(b []byte) []byte {
	b = codec.AppendUint64s(codec.AppendUint32(b, uint32(s.Leader)), s.Term, s.Commit)
	b = codec.AppendUint32(b, uint32(len(s.Replicas)))
	for _, m := range s.Replicas {
		b = codec.AppendUint32(b, uint32(m.Node))
		if m.Voter {
			b = append(b, 1)
		} else {
			b = append(b, 0)
		}
		b = codec.AppendUint64s(b, m.Index, unixMilli(m.Contact), unixMilli(m.CaughtUp))
	}
	return b
}

func decodeMetadataStatus(b []byte) (MetadataStatus, error) {
	r := codec.NewReader(b)
	s := MetadataStatus{Leader: int32(r.Uint32()), Term: r.Uint64(), Commit: r.Uint64()}
	n := int(r.Uint32())
	if r.Err == nil && n != len(r.Rest)/statusReplicaBytes {
		r.Err = codec.ErrShort
	}
	for range n {
		if r.Err != nil {
			break
		}
		m := MetadataReplica{Node: int32(r.Uint32()), Voter: r.Uint8() != 0, Index: r.Uint64()}
		m.Contact, m.CaughtUp = fromUnixMilli(r.Uint64()), fromUnixMilli(r.Uint64())
		s.Replicas = append(s.Replicas, m)
	}
	if err := r.End(); err != nil {
		return MetadataStatus{}, fmt.Errorf("status of the metadata: %w", err)
	}
	return s, nil
}

func unixMilli(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixMilli())
}

func fromUnixMilli(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}

// timestamp converts a result of time.Now to a time that other nodes can compare. The zero time stays zero.
func (g *MetadataGroup) timestamp(t time.Time) time.Time {
	if n := g.cfg.Node; n != nil && n.cfg.Clock != nil {
		return n.cfg.Clock.At(t)
	}
	return time.Unix(t.Unix(), int64(t.Nanosecond()))
}
