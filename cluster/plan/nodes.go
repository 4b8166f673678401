package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// Decommission plans a new place for every replica of the node. It refuses if too few
// nodes would be left for a partition's replicas, or if too few replicas of a partition
// answer to move any of it. An internal topic that is on all the nodes that stay loses the replica
// instead, because it got that one unasked.
func Decommission(l Layout, node int32) ([]Move, error) {
	s, err := newState(l)
	if err != nil {
		return nil, err
	}
	n, known := s.at[node]
	if !known {
		return nil, fmt.Errorf("node %d is not registered", node)
	}
	usable := slices.DeleteFunc(s.usable(), func(other int) bool { return other == n })
	var stuck, crowded []int
	for part := range s.parts {
		switch {
		case !s.has(part, n):
		case !s.majority(part):
			stuck = append(stuck, part)
		case len(s.free(part, usable)) == 0 && !s.shrinks(part, node):
			crowded = append(crowded, part)
		}
	}
	if len(stuck) > 0 {
		return nil, s.stuck(stuck)
	}
	if len(crowded) > 0 {
		return nil, fmt.Errorf("%s cannot move: it has %d replicas, and without node %d there are %d nodes available "+
			"(running and not draining); add a node, or give its topic fewer replicas", s.named(crowded),
			len(s.parts[crowded[0]].Replicas), node, len(usable))
	}
	s.empty(n, usable)
	return s.moves(), nil
}

// empty moves all replicas of node n to the usable nodes, and no others.
func (s *state) empty(n int, usable []int) {
	node := s.nodes[n].ID
	parts := s.largestFirst(n) // while there is most capacity
	for _, part := range parts {
		if len(s.free(part, usable)) == 0 {
			s.set(part, without(s.parts[part].Replicas, []int32{node}))
		} else {
			s.evacuate(part, n, usable)
		}
	}
	s.evenBytes(usable, func(part, from, _ int) bool { return !s.had(part, from) })
	for _, part := range parts {
		if s.before[part][0] == node {
			s.set(part, first(s.parts[part].Replicas, s.leastLeading(part)))
		}
	}
}

// shrinks reports whether a partition gives up a replica when a node leaves. All nodes that stay
// must have one, and be up.
func (s *state) shrinks(part int, leaving int32) bool {
	p := &s.parts[part]
	return p.Internal && len(p.Replicas) > 1 && !slices.ContainsFunc(s.nodes, func(n Node) bool {
		return n.ID != leaving && !n.Draining && (n.Dead || !slices.Contains(p.Replicas, n.ID))
	})
}

// stuck is the error of partitions without a majority.
func (s *state) stuck(parts []int) error {
	p := &s.parts[parts[0]]
	text := fmt.Sprintf("%s cannot move: of its replicas, on nodes %v, no majority of the voters is responding; bring nodes back first, or continue with what is left: fanfold cluster recover %s",
		s.named(parts), p.Replicas, p.Topic)
	if !p.Internal {
		text += "; or, where nobody needs it, delete the topic: fanfold topic delete " + p.Topic
	}
	return errors.New(text)
}

// named names the first of the partitions, and how many there are more.
func (s *state) named(parts []int) string {
	p := s.parts[parts[0]]
	name := fmt.Sprintf("partition %s-%d", p.Topic, p.Partition)
	if more := len(parts) - 1; more > 0 {
		name += fmt.Sprintf(" (and %d more)", more)
	}
	return name
}

// majority reports whether the partition's group can decide anything.
func (s *state) majority(part int) bool {
	answer := 0
	replicas := s.parts[part].Replicas
	for _, id := range replicas {
		if !s.nodes[s.at[id]].Dead {
			answer++
		}
	}
	return answer > len(replicas)/2 && !s.parts[part].Leaderless
}

// free are the nodes among those given that have no replica of the partition.
func (s *state) free(part int, nodes []int) []int {
	return slices.DeleteFunc(slices.Clone(nodes), func(n int) bool { return s.has(part, n) })
}

// evacuate moves the partition's replica from node n to the best other one.
func (s *state) evacuate(part, n int, usable []int) {
	topic := s.parts[part].Topic
	leadsDemoted := func(to int) int {
		if s.nodes[to].Demoted && len(s.parts[part].Replicas) == 1 {
			return 1
		}
		return 0
	}
	to := slices.MinFunc(s.free(part, usable), func(a, b int) int {
		return cmp.Or(
			cmp.Compare(s.racks(s.swapped(part, n, b)), s.racks(s.swapped(part, n, a))),
			cmp.Compare(s.fullestRack(s.swapped(part, n, a)), s.fullestRack(s.swapped(part, n, b))),
			cmp.Compare(s.shortfall(part, a, 0), s.shortfall(part, b, 0)),
			cmp.Compare(leadsDemoted(a), leadsDemoted(b)),
			cmp.Compare(s.replicas[a], s.replicas[b]),
			cmp.Compare(len(s.topics[a][topic]), len(s.topics[b][topic])),
			cmp.Compare(a, b))
	})
	s.set(part, s.swapped(part, n, to))
}

// leastLeading returns which of the partition's nodes should lead it: if possible a usable one that
// is not demoted, and among those the one that leads fewest other partitions.
func (s *state) leastLeading(part int) int32 {
	replicas := s.parts[part].Replicas
	others := func(id int32) int {
		n := s.at[id]
		count := s.leaders[n]
		if id == replicas[0] {
			count--
		}
		if !s.nodes[n].usable() {
			count += 2 * len(s.parts)
		} else if s.nodes[n].Demoted {
			count += len(s.parts)
		}
		return count
	}
	return slices.MinFunc(replicas, func(a, b int32) int { return cmp.Compare(others(a), others(b)) })
}

// Factor plans more or fewer replicas for each partition of the topics.
func Factor(l Layout, topics []string, factor int) ([]Move, error) {
	s, err := newState(l)
	if err != nil {
		return nil, err
	}
	usable := s.usable()
	if factor < 1 {
		return nil, fmt.Errorf("%d replicas: a partition has one at least", factor)
	}
	for _, topic := range topics {
		if !slices.ContainsFunc(s.parts, func(p Partition) bool { return p.Topic == topic }) {
			return nil, fmt.Errorf("there is no topic %s", topic)
		}
	}
	var stuck []int
	for part := range s.parts {
		p := &s.parts[part]
		if !slices.Contains(topics, p.Topic) || len(p.Replicas) == factor {
			continue
		}
		if !s.majority(part) {
			stuck = append(stuck, part)
			continue
		}
		for len(p.Replicas) > factor {
			s.set(part, without(p.Replicas, []int32{s.leastUseful(part)}))
		}
		for len(p.Replicas) < factor {
			free := s.free(part, usable)
			if len(free) == 0 {
				return nil, fmt.Errorf("%d replicas need as many nodes: for partition %s-%d there are %d available (running and not draining)",
					factor, p.Topic, p.Partition, len(p.Replicas))
			}
			s.set(part, append(slices.Clone(p.Replicas), s.nodes[s.mostUseful(part, free)].ID))
		}
	}
	if len(stuck) > 0 {
		return nil, s.stuck(stuck)
	}
	return s.moves(), nil
}

// mostUseful is the node that should get one more replica of the partition.
func (s *state) mostUseful(part int, free []int) int {
	p := s.parts[part]
	racks := func(n int) int { return s.racks(append(slices.Clone(p.Replicas), s.nodes[n].ID)) }
	return slices.MinFunc(free, func(a, b int) int {
		return cmp.Or(
			cmp.Compare(racks(b), racks(a)),
			cmp.Compare(s.shortfall(part, a, 0), s.shortfall(part, b, 0)),
			cmp.Compare(s.replicas[a], s.replicas[b]),
			cmp.Compare(len(s.topics[a][p.Topic]), len(s.topics[b][p.Topic])),
			cmp.Compare(a, b))
	})
}

// leastUseful is the node that should give up its replica: one that does not
// answer before all, never the preferred leader while another can go that
// answers no better, and then the one without which most racks are left.
func (s *state) leastUseful(part int) int32 {
	p := s.parts[part]
	rank := func(id int32) [4]int {
		n := s.at[id]
		r := [4]int{2, 0, -s.racks(without(p.Replicas, []int32{id})), -s.replicas[n]}
		if s.nodes[n].Dead {
			r[0] = 0
		} else if s.nodes[n].Draining {
			r[0] = 1
		}
		if id == p.Replicas[0] {
			r[1] = 1
		}
		return r
	}
	return slices.MinFunc(p.Replicas, func(a, b int32) int {
		x, y := rank(a), rank(b)
		return cmp.Or(slices.Compare(x[:], y[:]), cmp.Compare(a, b))
	})
}
