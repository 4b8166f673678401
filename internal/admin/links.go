package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/risk"
)

// BrokenLink is two running nodes that do not reach each other directly.
type BrokenLink struct {
	Nodes [2]int32 `json:"nodes"`
	Via   []int32  `json:"via"` // the nodes that relay their traffic; empty: none does
}

// peerView is how one node reaches the others.
type peerView struct {
	relays  map[int32]int32 // by peer
	unheard []int32
	slacks  map[int32]time.Duration // by peer; nil: the node was not asked
	levels  *featurelevel.State     // nil: the node does not report the feature level
}

// gatherLinks asks each node how it reaches the others, and for its tiered storage and the feature level.
func (v *Cluster) gatherLinks(ctx context.Context, c *Client) {
	if !v.serves[kmsg.DescribeCluster.Int16()] {
		return
	}
	v.eachOf(func(n *Node) bool { return n.Up && n.Problem == "" }, func(n *Node) {
		resp, err := c.ask(ctx, n.ID, describeAllRequest())
		if err != nil {
			n.Problem = noAnswer(err)
			return
		}
		n.Tiered = tierwire.StatusOf(&resp.(*kmsg.DescribeClusterResponse).UnknownTags)
		n.peers.levels = featurelevel.StateOf(&resp.(*kmsg.DescribeClusterResponse).UnknownTags)
		n.peers.relays = map[int32]int32{}
		n.peers.slacks = map[int32]time.Duration{}
		for _, b := range resp.(*kmsg.DescribeClusterResponse).Brokers {
			if via, ok := queuewire.RelayOf(&b.UnknownTags); ok {
				n.peers.relays[b.NodeID] = via
			}
			n.peers.slacks[b.NodeID] = queuewire.SlackOf(&b.UnknownTags)
			if b.IsFenced {
				n.peers.unheard = append(n.peers.unheard, b.NodeID)
			}
		}
	})
	for _, n := range v.nodes {
		n.slow = n.Up && v.isSlow(n.ID)
		v.takeLevels(n.peers.levels)
	}
}

// isSlow reports whether no other node gets timely answers from a node. One witness is not enough,
// because a slow node finds all others slow.
func (v *Cluster) isSlow(id int32) (slow bool) {
	for _, other := range v.nodes {
		switch {
		case other.ID == id, other.peers.slacks == nil:
		case other.peers.slacks[id] >= risk.SlowFrom:
			slow = true
		case !slices.Contains(other.peers.unheard, id):
			return false
		}
	}
	return slow
}

// linkBetween tells whether the link between two nodes is broken.
func linkBetween(a, b *Node) (link BrokenLink, broken bool) {
	link = BrokenLink{Nodes: [2]int32{a.ID, b.ID}, Via: []int32{}}
	if via, ok := a.peers.relays[b.ID]; ok {
		link.Via = append(link.Via, via)
	}
	if via, ok := b.peers.relays[a.ID]; ok && !slices.Contains(link.Via, via) {
		link.Via = append(link.Via, via)
	}
	apart := slices.Contains(a.peers.unheard, b.ID) && slices.Contains(b.peers.unheard, a.ID)
	return link, apart || len(link.Via) > 0
}

func (v *Cluster) brokenLinks() []BrokenLink {
	links := []BrokenLink{}
	for i, a := range v.nodes {
		for _, b := range v.nodes[i+1:] {
			if link, broken := linkBetween(a, b); broken {
				links = append(links, link)
			}
		}
	}
	return links
}

// judgeLinks reports broken links. One with a relay is a problem too, because the cluster may not
// survive a restart of the relay.
func (s *Status) judgeLinks(v *Cluster) {
	const fix = "check the network and the firewalls between their peer addresses, and their --peer-advertise"
	s.BrokenLinks = v.brokenLinks()
	for _, link := range s.BrokenLinks {
		what := fmt.Sprintf("the link between nodes %d and %d is broken", link.Nodes[0], link.Nodes[1])
		if len(link.Via) == 0 {
			s.problem(fix, "%s, and no other node relays their traffic", what)
			continue
		}
		relays := fmt.Sprintf("node %d", link.Via[0])
		if len(link.Via) > 1 {
			relays = fmt.Sprintf("nodes %d and %d", link.Via[0], link.Via[1])
		}
		s.problem(fix+"; until then, do not stop "+relays, "%s; their traffic goes through %s", what, relays)
	}
}
