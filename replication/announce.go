package replication

import "github.com/hashicorp/raft"

// announce tells the write-ahead log that raft is about to store entries of this total size, so
// that a sync for other groups can wait for them. The caller holds g.mu.
func (g *Group) announce(bytes int) {
	if g.syncsEachWrite() {
		g.mu.log.Internal().Announce(bytes)
	}
}

// announceBacklog tells the write-ahead log if proposals will follow the current write at once. With
// several voters they wait for a commit first, and no sync should wait for the network. The caller holds g.mu.
func (g *Group) announceBacklog() {
	if len(g.mu.queue.waiting) > 0 && g.lone.Load() && g.syncsEachWrite() {
		g.mu.log.Internal().AnnounceBacklog()
	}
}

// announceSent is announce for a follower.
func (g *Group) announceSent(entries []*raft.Log) {
	if len(entries) == 0 {
		return
	}
	bytes := 0
	for _, e := range entries {
		bytes += len(e.Data)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.announce(bytes)
}

// syncsEachWrite reports whether the log is open, and the flush policy syncs every write. The caller holds g.mu.
func (g *Group) syncsEachWrite() bool { return g.mu.log != nil && g.flush.Load().Messages <= 1 }
