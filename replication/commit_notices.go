package replication

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// noticePause is how long commits are gathered before followers are told.
const noticePause = 5 * time.Millisecond

// noticeMost is the largest number of groups in one frame.
const noticeMost = 4096

// Raft's heartbeats carry no commit index. If no new data follows a commit, Raft sends
// nothing, and a follower would learn of it only with the next write. So leaders send
// (group, term, index) of what was committed since:
//
//	number of groups   uint32
//	each               topic id 16 bytes, partition int32, term and index uint64 × 2
//
// The follower hands this to its raft as an append request without entries. The entry
// before them is the one at that index. Its term is the leader's, because a leader only
// commits entries of its own term by itself.
const noticeBytes = codec.GroupIDBytes + 8 + 8

// tellFollowers marks the group, if this replica leads others, so that its followers are
// told what was just applied.
func (g *Group) tellFollowers() {
	if g.node.cfg.Router == nil || g.lone.Load() || g.noticeDue.Swap(true) {
		return
	}
	g.mu.Lock()
	leads := g.mu.term != 0
	g.mu.Unlock()
	if !leads {
		g.noticeDue.Store(false)
		return
	}
	n := g.node
	n.mu.Lock()
	n.mu.notices = append(n.mu.notices, g)
	n.mu.Unlock()
	signal(n.noticesDue)
}

// tellAgain makes sure that a follower is told once more what is committed, if it has a new
// connection since. What it was told before may be lost, with the connection or with its
// process. The same is done if another Raft instance may run there. The caller has just
// had an answer of that follower.
func (g *Group) tellAgain(id raft.ServerID, another bool) {
	mesh := g.node.cfg.Router.mesh
	connection := mesh.Connection(nodeOf(id))
	process, _ := mesh.Process(nodeOf(id))
	g.mu.Lock()
	p := g.mu.progress[id]
	if p != nil {
		p.process, p.offline = cmp.Or(process, p.process), false
	}
	again := p != nil && (another || p.told != connection)
	if again {
		p.commit = 0
	}
	g.mu.Unlock()
	if again {
		g.tellFollowers()
	}
}

func (n *Node) runNotices(ctx context.Context) {
	t := time.NewTimer(never)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.noticesDue:
		}
		t.Reset(noticePause)
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		n.mu.Lock()
		due := n.mu.notices
		n.mu.notices = nil
		n.mu.Unlock()
		n.sendNotices(due)
	}
}

// sendNotices tells followers what is committed, unless an append request has told them
// already.
func (n *Node) sendNotices(due []*Group) {
	frames := map[int32][]byte{}
	for _, g := range due {
		g.noticeDue.Store(false)
		index, term := g.shownIndex.Load(), g.noticeTerm.Load()
		g.mu.Lock()
		if g.mu.term == term {
			for _, s := range g.mu.servers {
				p := g.mu.progress[s.ID]
				if p == nil || p.match < index || p.commit >= index {
					continue
				}
				node := nodeOf(s.ID)
				p.commit, p.told = index, n.cfg.Router.mesh.Connection(node)
				frames[node] = codec.AppendUint64s(codec.AppendGroupID(frames[node], g.cfg.ID), term, index)
			}
		}
		g.mu.Unlock()
	}
	for node, body := range frames {
		for len(body) > 0 {
			part := body[:min(len(body), noticeMost*noticeBytes)]
			head := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(part)), uint32(len(part)/noticeBytes))
			// A follower that is missed here is told after a heartbeat on the next
			// connection.
			_ = n.cfg.Router.mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.CommitNews, Head: append(head, part...)})
			body = body[len(part):]
		}
	}
}

// commitNotice is what a leader tells about one group.
type commitNotice struct {
	group       GroupID
	term, index uint64
}

func decodeNotices(b []byte) ([]commitNotice, error) {
	r := codec.NewReader(b)
	count := int(r.Uint32())
	if r.Err == nil && count != len(r.Rest)/noticeBytes {
		r.Err = codec.ErrShort
	}
	if r.Err != nil {
		return nil, r.Err
	}
	list := make([]commitNotice, count)
	for i := range list {
		list[i] = commitNotice{group: r.GroupID(), term: r.Uint64(), index: r.Uint64()}
	}
	return list, r.End()
}

// receiveNotices hands notices to the groups that follow the sender in that same term.
func (n *Node) receiveNotices(m *peer.Message) {
	list, err := decodeNotices(m.Payload)
	m.Release()
	if err != nil {
		return
	}
	for _, notice := range list {
		n.mu.Lock()
		g := n.mu.groups[notice.group]
		n.mu.Unlock()
		if g != nil {
			g.takeNotice(notice)
		}
	}
}

func (g *Group) takeNotice(notice commitNotice) {
	g.mu.Lock()
	trans, leader, l := g.mu.transport, g.mu.leader, g.mu.log
	g.mu.Unlock()
	if trans == nil || leader.term != notice.term || trans.seenTerm.Load() != notice.term || g.appliedIndex.Load() >= notice.index {
		return
	}
	if last, _ := l.Last(); last < notice.index || !trans.begin() {
		return
	}
	go func() {
		defer trans.end()
		head := rpcHead{from: serverOn(g, leader.node)}
		_, _ = trans.carry(raft.RPC{Command: &raft.AppendEntriesRequest{
			RPCHeader: head.header(), Term: notice.term,
			PrevLogEntry: notice.index, PrevLogTerm: notice.term, LeaderCommitIndex: notice.index,
		}})
	}()
}

// serverOn returns the server id of a group's replica on a node.
func serverOn(g *Group, node int32) raft.ServerID {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.mu.servers {
		if nodeOf(s.ID) == node {
			return s.ID
		}
	}
	return ""
}
