package plan

import "slices"

// queueLeaders spreads the leaders of queues, and gives queues the leaders of their state. Most queues have one
// partition, so spreading each topic does nothing for them, and one node could lead all queues while another leads
// all their idle dead-letter topics.
type queueLeaders struct {
	topicLeaders
	stateOf   []int        // by partition, the partition with its state, or −1
	isState   map[int]bool // the partitions that store the state of queues
	ledQueues []int        // by node
	// offered has, for each pair of nodes, the partitions that the first one led at the start and of which the
	// second one has a replica.
	offered map[[2]int][]int
}

// evenQueues changes the order of replicas, and reports whether it changed anything. The totals and each topic's
// leaders stay as even as they are.
func (g *leaderGraph) evenQueues() (changed bool) {
	q := newQueueLeaders(g)
	leading := g.leading()
	for _, a := range leading {
		for _, b := range leading {
			for q.ledQueues[a]-q.ledQueues[b] >= 2 && q.passQueue(a, b) {
				changed = true
			}
		}
	}
	if changed {
		return true
	}
	for _, a := range leading {
		for _, b := range leading {
			for q.joinState(a, b) {
				changed = true
			}
		}
	}
	return changed
}

func newQueueLeaders(g *leaderGraph) *queueLeaders {
	q := &queueLeaders{topicLeaders: newTopicLeaders(g), isState: map[int]bool{}, ledQueues: make([]int, len(g.nodes)), offered: map[[2]int][]int{}}
	for part, p := range g.parts {
		state := g.find(p.State)
		q.stateOf = append(q.stateOf, state)
		q.isState[state] = true
		if p.State != nil {
			q.ledQueues[q.leader(part)]++
		}
		if !g.majority(part) {
			continue
		}
		for _, id := range p.Replicas[1:] {
			pair := [2]int{q.leader(part), g.at[id]}
			q.offered[pair] = append(q.offered[pair], part)
		}
	}
	return q
}

func (s *state) leader(part int) int { return s.at[s.parts[part].Replicas[0]] }

func (q *queueLeaders) isQueue(part int) bool { return q.parts[part].State != nil }

// stateAt reports whether node n leads the state of a queue's partition.
func (q *queueLeaders) stateAt(part, n int) bool {
	return q.stateOf[part] >= 0 && q.leader(q.stateOf[part]) == n
}

// offer returns a partition that passes a test, and that one node can hand to another without making its topic less
// even, or −1. The state of queues stays where it is.
func (q *queueLeaders) offer(from, to int, passes func(part int) bool) int {
	for _, part := range q.offered[[2]int{from, to}] {
		if !passes(part) || q.leader(part) != from || q.isState[part] {
			continue
		}
		if led := q.led[q.parts[part].Topic]; led[from] > led[to] {
			return part
		}
	}
	return -1
}

// chain returns the shortest chain of handovers from node a to node b in which each partition passes a test, or nil.
func (q *queueLeaders) chain(a, b int, passes func(part, from int) bool) []handover {
	way := func(from, to int) int { return q.offer(from, to, func(part int) bool { return passes(part, from) }) }
	if part := way(a, b); part >= 0 {
		return []handover{{part, b}}
	}
	return q.search(a, way)[b]
}

// passQueue makes node b lead one more queue, and node a one fewer. It reports whether it found a way.
func (q *queueLeaders) passQueue(a, b int) bool {
	forth := q.chain(a, b, func(part, _ int) bool { return q.isQueue(part) })
	return forth != nil && q.keepingTotals(a, b, forth)
}

// keepingTotals carries out handovers of queues from node a to node b. Unless a leads more partitions than b, it gets one
// back that is not a queue. If there is none, nothing changes.
func (q *queueLeaders) keepingTotals(a, b int, steps []handover) bool {
	if q.leaders[a] <= q.leaders[b] {
		back := q.chain(b, a, func(part, _ int) bool { return !q.isQueue(part) })
		if back == nil {
			return false
		}
		steps = slices.Concat(steps, back)
	}
	q.hand(steps)
	return true
}

// joinState hands a queue from node a to node b, which leads its state, if the balance can be kept.
func (q *queueLeaders) joinState(a, b int) bool {
	part := q.offer(a, b, func(part int) bool { return q.stateAt(part, b) })
	if part < 0 {
		return false
	}
	steps := []handover{{part, b}}
	if q.ledQueues[a] > q.ledQueues[b] && q.keepingTotals(a, b, steps) {
		return true
	}
	back := q.chain(b, a, func(other, from int) bool { return q.isQueue(other) && !q.stateAt(other, from) })
	if back != nil {
		q.hand(slices.Concat(steps, back))
	}
	return back != nil
}

func (q *queueLeaders) hand(steps []handover) {
	for _, h := range steps {
		if q.isQueue(h.part) {
			q.ledQueues[q.leader(h.part)]--
			q.ledQueues[h.to]++
		}
	}
	q.carryOut(steps)
}
