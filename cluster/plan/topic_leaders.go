package plan

import "slices"

// topicLeaders spreads each topic's leaders. Equal totals are not enough, because the clients of one topic can be
// most of a cluster's load.
type topicLeaders struct {
	*leaderGraph
	led map[string][]int // by topic and node, how many partitions the node is the preferred leader of
}

func newTopicLeaders(g *leaderGraph) topicLeaders {
	t := topicLeaders{g, map[string][]int{}}
	for _, p := range g.parts {
		if t.led[p.Topic] == nil {
			t.led[p.Topic] = make([]int, len(g.nodes))
		}
		t.led[p.Topic][g.at[p.Replicas[0]]]++
	}
	return t
}

// handover gives the leadership of a partition to a node.
type handover struct{ part, to int }

// evenTopics changes the order of replicas, so that each topic's leaders are more even, and reports whether it changed
// anything. The totals stay as even as they are.
func (g *leaderGraph) evenTopics() (changed bool) {
	t := newTopicLeaders(g)
	// Each improvement lowers the sum of the squares of led, so this ends.
	for part, p := range g.parts {
		startsTopic := part == 0 || g.parts[part-1].Topic != p.Topic
		for startsTopic && t.improve(p.Topic) {
			changed = true
		}
	}
	return changed
}

// improve passes one of a topic's leaderships to a node that has at least two fewer of them. That node passes one of
// another topic back, unless it also leads fewer partitions in total. improve reports whether it found a way.
func (t topicLeaders) improve(topic string) bool {
	led := t.led[topic]
	usable := t.leading()
	fewest := len(t.parts)
	for _, n := range usable {
		fewest = min(fewest, led[n])
	}
	for _, a := range usable {
		if led[a]-fewest < 2 {
			continue
		}
		forth := t.search(a, func(from, to int) int { return t.within(topic, from, to) })
		for b := range t.nodes {
			if forth[b] == nil || led[a]-led[b] < 2 {
				continue
			}
			steps := forth[b]
			if t.leaders[a] <= t.leaders[b] {
				back := t.search(b, func(from, to int) int { return t.harmless(topic, from, to) })[a]
				if back == nil {
					continue
				}
				steps = slices.Concat(steps, back)
			}
			t.carryOut(steps)
			return true
		}
	}
	return false
}

// search returns, for each node, the shortest chain of handovers from node a, or nil. way returns a partition that one
// node can hand to another, or −1.
func (t topicLeaders) search(a int, way func(from, to int) int) [][]handover {
	chains := make([][]handover, len(t.nodes))
	usable := t.leading()
	for queue := []int{a}; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		for _, to := range usable {
			if to == a || chains[to] != nil {
				continue
			}
			if part := way(from, to); part >= 0 {
				chains[to] = append(slices.Clone(chains[from]), handover{part, to})
				queue = append(queue, to)
			}
		}
	}
	return chains
}

// within returns a partition of the topic that one node can hand to another, or −1.
func (t topicLeaders) within(topic string, from, to int) int {
	for _, part := range t.topics[from][topic] {
		if t.parts[part].Replicas[0] == t.nodes[from].ID && t.has(part, to) && t.majority(part) {
			return part
		}
	}
	return -1
}

// harmless returns a partition of another topic that one node can hand to another without making that topic less
// even, or −1.
func (t topicLeaders) harmless(except string, from, to int) int {
	for _, part := range slices.Backward(t.ways[[2]int{from, to}]) {
		p := &t.parts[part]
		if led := t.led[p.Topic]; p.Replicas[0] == t.nodes[from].ID && p.Topic != except && led[from] > led[to] {
			return part
		}
	}
	return -1
}

func (t topicLeaders) carryOut(steps []handover) {
	for _, h := range steps {
		p := &t.parts[h.part]
		t.led[p.Topic][t.at[p.Replicas[0]]]--
		t.led[p.Topic][h.to]++
		t.lead(h.part, h.to)
	}
}
