package plan

import (
	"slices"
)

// leaderGraph has for each pair of nodes the partitions that the first one leads and of which the
// second one has a replica. Leadership can go that way without a copy. Entries may be out of
// date.
type leaderGraph struct {
	*state
	ways map[[2]int][]int
}

// evenLeaders changes the order of replicas. In the end no node is the preferred leader of two
// partitions more than a target to which it can hand one, directly or through other nodes. That
// is as even as possible (Harvey et al., "Semi-matchings for bipartite graphs and load
// balancing", 2003).
func (s *state) evenLeaders(targets []int) {
	g := &leaderGraph{s, make(map[[2]int][]int)}
	for part := range s.parts {
		g.note(part)
	}
	for changed := true; changed; changed = g.evenTopics() || g.evenQueues() { // which may open new ways
		for g.handOver(targets) {
		}
	}
}

// note enters the ways that leadership of the partition can go.
func (g *leaderGraph) note(part int) {
	if !g.majority(part) {
		return
	}
	replicas := g.parts[part].Replicas
	from := g.at[replicas[0]]
	for _, id := range replicas[1:] {
		if to := g.at[id]; g.nodes[to].mayLead() {
			g.ways[[2]int{from, to}] = append(g.ways[[2]int{from, to}], part)
		}
	}
}

// way returns a partition that a leads and b has, or −1 if there is none.
func (g *leaderGraph) way(a, b int) int {
	pair := [2]int{a, b}
	list := g.ways[pair]
	for len(list) > 0 {
		part := list[len(list)-1]
		if g.parts[part].Replicas[0] == g.nodes[a].ID && g.has(part, b) {
			g.ways[pair] = list
			return part
		}
		list = list[:len(list)-1]
	}
	delete(g.ways, pair)
	return -1
}

// handOver takes one leadership from a node with most, and gives it to a target with fewest among
// those that can be reached. It returns false if nothing gets more even.
func (g *leaderGraph) handOver(targets []int) bool {
	sources := make([]int, len(g.nodes))
	for n := range sources {
		sources[n] = n
	}
	slices.SortStableFunc(sources, func(a, b int) int { return g.leaders[b] - g.leaders[a] })
	for _, a := range sources {
		before := g.reach(a)
		best := -1
		for _, b := range targets {
			if before[b] >= 0 && g.leaders[a]-g.leaders[b] >= 2 && (best < 0 || g.leaders[b] < g.leaders[best]) {
				best = b
			}
		}
		if best < 0 {
			continue
		}
		for b := best; b != a; b = before[b] {
			g.lead(g.way(before[b], b), b)
		}
		return true
	}
	return false
}

// reach finds the shortest ways from node a. For each node it returns the one before it, or −1 if
// there is no way.
func (g *leaderGraph) reach(a int) []int {
	before := make([]int, len(g.nodes))
	for n := range before {
		before[n] = -1
	}
	for queue := []int{a}; len(queue) > 0; queue = queue[1:] {
		for b := range g.nodes {
			if b != a && before[b] < 0 && g.way(queue[0], b) >= 0 {
				before[b] = queue[0]
				queue = append(queue, b)
			}
		}
	}
	return before
}

// lead puts node n first of the partition's replicas.
func (g *leaderGraph) lead(part, n int) {
	g.set(part, first(g.parts[part].Replicas, g.nodes[n].ID))
	g.note(part)
}

// first are the replicas with one of them first, the others in their order.
func first(replicas []int32, id int32) []int32 {
	return append([]int32{id}, slices.DeleteFunc(slices.Clone(replicas), func(other int32) bool { return other == id })...)
}
