package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// Add plans what the given nodes take over from the others, until each of them has its
// share of replicas, bytes and preferred leaders.
func Add(l Layout, nodes []int32) ([]Move, error) {
	s, err := newState(l)
	if err != nil {
		return nil, err
	}
	var added, others []int
	for _, id := range nodes {
		n, known := s.at[id]
		if !known {
			return nil, fmt.Errorf("node %d is not registered: start it with the cluster's seeds first", id)
		}
		if err := s.nodes[n].refusal(); err != nil {
			return nil, err
		}
	}
	for _, n := range s.usable() {
		if slices.Contains(nodes, s.nodes[n].ID) {
			added = append(added, n)
		} else {
			others = append(others, n)
		}
	}
	// A replica may also return to its old node, which only takes back a move of this plan.
	s.balance(others, added, func(part, _, to int) bool { return slices.Contains(added, to) || s.had(part, to) })
	return s.moves(), nil
}

// refusal says why nothing moves to the node.
func (n *Node) refusal() error {
	switch {
	case n.Dead:
		return fmt.Errorf("node %d is not responding: start it first", n.ID)
	case n.Draining:
		return fmt.Errorf("node %d is being emptied: set its config node.draining to false first", n.ID)
	default:
		return nil
	}
}

// Rebalance plans an even spread of replicas, bytes and preferred leaders over all nodes. First
// it spreads partitions over more racks, if they are on fewer than they could be.
func Rebalance(l Layout) ([]Move, error) {
	s, err := newState(l)
	if err != nil {
		return nil, err
	}
	usable := s.usable()
	for part := range s.parts {
		for s.majority(part) && s.spread(part, usable) {
		}
	}
	s.balance(usable, usable, func(_, _, _ int) bool { return true })
	return s.moves(), nil
}

// balance gives the targets their share of what the sources have.
func (s *state) balance(sources, targets []int, allowed moveRule) {
	s.relieve(sources, targets)
	s.evenReplicas(sources, targets)
	for s.evenBytes(s.usable(), allowed) {
		s.evenReplicas(sources, targets) // an exchange may have opened a way
	}
	for part, p := range s.parts {
		if leader := p.Replicas[0]; leader != s.before[part][0] && s.nodes[s.at[leader]].Demoted {
			s.set(part, first(p.Replicas, s.leastLeading(part)))
		}
	}
	s.evenLeaders(targets)
}

// spread moves one replica of the partition to a rack in which it has none, if
// that takes it to more racks.
func (s *state) spread(part int, usable []int) bool {
	var best []int32
	have, score := s.racks(s.parts[part].Replicas), [2]int{}
	for _, a := range s.parts[part].Replicas {
		for _, b := range usable {
			if s.has(part, b) || !s.fits(part, b, 0) {
				continue
			}
			after := s.swapped(part, s.at[a], b)
			got := [2]int{s.replicas[b], -s.replicas[s.at[a]]}
			if s.racks(after) > have && (best == nil || slices.Compare(got[:], score[:]) < 0) {
				best, score = after, got
			}
		}
	}
	if best != nil {
		s.set(part, best)
	}
	return best != nil
}

// evenReplicas moves replicas from nodes that have more to targets that have fewer, until no
// source has two more than a target. Each move goes from a node with most to one with fewest, as
// far as racks allow. So there are no more moves than needed.
func (s *state) evenReplicas(sources, targets []int) {
	blocked := make(map[[2]int]bool)
	for {
		a, b, part := s.nextMove(sources, targets, blocked)
		if part < 0 {
			if len(blocked) == 0 {
				return
			}
			// Moves since may have opened a way.
			clear(blocked)
			if a, b, part = s.nextMove(sources, targets, blocked); part < 0 {
				return
			}
		}
		s.set(part, s.swapped(part, a, b))
		for pair := range blocked {
			if pair[0] == a || pair[1] == b || pair[0] == b || pair[1] == a {
				delete(blocked, pair)
			}
		}
	}
}

// nextMove chooses two nodes and a partition to move between them. They are −1 if there is
// nothing to move. It notes pairs of nodes between which nothing can move.
func (s *state) nextMove(sources, targets []int, blocked map[[2]int]bool) (a, b, part int) {
	var pairs [][2]int
	for _, a := range sources {
		for _, b := range targets {
			if pair := [2]int{a, b}; s.replicas[a]-s.replicas[b] >= 2 && !blocked[pair] {
				pairs = append(pairs, pair)
			}
		}
	}
	slices.SortFunc(pairs, func(x, y [2]int) int {
		return cmp.Or(
			cmp.Compare(s.replicas[y[0]]-s.replicas[y[1]], s.replicas[x[0]]-s.replicas[x[1]]),
			cmp.Compare(x[0], y[0]),
			cmp.Compare(x[1], y[1]))
	})
	for _, pair := range pairs {
		if part := s.choose(pair[0], pair[1]); part >= 0 {
			return pair[0], pair[1], part
		}
		blocked[pair] = true
	}
	return -1, -1, -1
}

// choose picks the partition of which a replica goes from node a to node b, or −1 if there is
// none. It prefers the topic of which a has most and b fewest. Among equal topics it takes oversized
// ones last, and queues and other topics in proportion, because a queue is busy even while it is empty.
// Among the topic's partitions it prefers one whose preferred leader b should become, or a should stay.
// Among those it takes the smallest.
func (s *state) choose(a, b int) int {
	queues := s.queues[a] - s.queues[b]
	others := s.replicas[a] - s.replicas[b] - queues
	best, bestMore, bestOfKind := -1, 0, 0
	for at, topic := range s.topicList {
		if s.ofTopic[a][at] == 0 {
			continue
		}
		more := s.ofTopic[a][at] - s.ofTopic[b][at]
		ofKind := others
		if topic.isQueue {
			ofKind = queues
		}
		if topic.isOversized {
			ofKind = math.MinInt
		}
		if best >= 0 && (more < bestMore || more == bestMore && ofKind <= bestOfKind) {
			continue
		}
		if part := s.chooseOf(s.topics[a][topic.name], a, b); part >= 0 {
			best, bestMore, bestOfKind = part, more, ofKind
		}
	}
	return best
}

func (s *state) chooseOf(parts []int, a, b int) int {
	best := -1
	lead := s.leaders[a]-s.leaders[b] >= 2
	unfit := func(part int) int {
		if leads := s.parts[part].Replicas[0] == s.nodes[a].ID; leads == lead {
			return 0
		}
		return 1
	}
	for _, part := range parts {
		if !s.canMove(part, a, b) || !s.fits(part, b, 0) {
			continue
		}
		if best < 0 || cmp.Or(cmp.Compare(unfit(part), unfit(best)), cmp.Compare(s.parts[part].Bytes, s.parts[best].Bytes)) < 0 {
			best = part
		}
	}
	return best
}
