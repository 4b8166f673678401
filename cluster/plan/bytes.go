package plan

import (
	"cmp"
	"maps"
	"slices"
)

const (
	// Two nodes count as even if their bytes differ by less than 1/evenWithin of the larger amount, or by
	// less than negligibleBytes.
	evenWithin      = 10
	negligibleBytes = 1 << 20

	// copiedPerGain is how many bytes an exchange may copy for each byte that it brings both nodes closer to
	// their mean. So replicas whose sizes differ by less than about a tenth are not exchanged.
	copiedPerGain = 20

	// noReplica stands for the second half of an exchange in which nothing comes back.
	noReplica = -1
)

// moveRule reports whether a planner may move a partition's replica between two nodes.
type moveRule func(part, from, to int) bool

// fillLimit is how many bytes a plan leaves on a node at most. The rest of its capacity is for new records.
func (n *Node) fillLimit() int64 { return n.Capacity - n.Capacity/10 }

// shortfall returns how many bytes node n lacks for a replica of the partition, if it gives up other replicas
// of that many bytes. Those do not make room for the copy, because they may be removed last.
func (s *state) shortfall(part, n int, leaving int64) int64 {
	node := &s.nodes[n]
	if node.Capacity == 0 {
		return 0
	}
	size := max(s.parts[part].Bytes, 1) // a full disk does not take an empty replica either
	lacks := s.bytes[n] + size - leaving - node.fillLimit()
	if !s.had(part, n) {
		lacks = max(lacks, s.peak[n]+size-node.fillLimit())
	}
	return max(lacks, 0)
}

func (s *state) fits(part, n int, leaving int64) bool { return s.shortfall(part, n, leaving) == 0 }

// largestFirst returns the partitions of which node n has a replica.
func (s *state) largestFirst(n int) []int {
	parts := slices.Concat(slices.Collect(maps.Values(s.topics[n]))...)
	slices.SortFunc(parts, func(x, y int) int {
		return cmp.Or(cmp.Compare(s.parts[y].Bytes, s.parts[x].Bytes), cmp.Compare(x, y))
	})
	return parts
}

// relieve moves replicas off the sources whose disks are full, even if that makes the counts uneven.
func (s *state) relieve(sources, targets []int) {
	for _, a := range sources {
		node := &s.nodes[a]
		if node.Capacity == 0 || s.bytes[a] <= node.Capacity {
			continue
		}
		for _, part := range s.largestFirst(a) {
			if s.bytes[a] <= node.fillLimit() {
				break
			}
			free := slices.DeleteFunc(slices.Clone(targets), func(b int) bool {
				return s.nodes[b].Capacity == 0 || !s.canMove(part, a, b) || !s.fits(part, b, 0)
			})
			if len(free) > 0 {
				b := slices.MinFunc(free, func(x, y int) int { return cmp.Compare(s.bytes[x], s.bytes[y]) })
				s.set(part, s.swapped(part, a, b))
			}
		}
	}
}

// evenBytes exchanges large replicas for small ones until the nodes have about the same bytes, and reports whether
// it changed anything. The counts stay as even as they are. Each exchange lowers the sum of the squares of the
// nodes' bytes, so this ends.
func (s *state) evenBytes(nodes []int, allowed moveRule) (changed bool) {
	e := exchanger{state: s, allowed: allowed, within: evenWithin}
	e.measured = slices.DeleteFunc(slices.Clone(nodes), func(n int) bool { return s.nodes[n].Capacity == 0 })
	for {
		// A plan that copies anyway aims closer, so that a few new records do not give the next plan work.
		if slices.ContainsFunc(s.moves(), func(m Move) bool { return len(m.Added()) > 0 }) {
			e.within = 2 * evenWithin
		}
		if !e.sweep(true) && !e.sweep(false) {
			return changed
		}
		changed = true
	}
}

// exchanger is the state of evenBytes.
type exchanger struct {
	*state
	allowed  moveRule
	measured []int // the nodes whose sizes are known
	within   int64 // see evenWithin
}

// sweep tries each pair of nodes, the most unequal ones first, and reports whether it changed anything. With
// keepTopics it makes no topic's replicas less even.
func (e *exchanger) sweep(keepTopics bool) (changed bool) {
	nodes := slices.Clone(e.measured)
	slices.SortStableFunc(nodes, func(a, b int) int { return cmp.Compare(e.bytes[b], e.bytes[a]) })
	var total int64
	for _, n := range nodes {
		total += e.bytes[n]
	}
	for at, a := range nodes {
		for _, b := range slices.Backward(nodes[at+1:]) {
			mean := total / int64(len(nodes))
			// A node that has reached the mean waits for the next sweep, in which others may be further from it.
			if changed && (e.bytes[a] <= mean || e.bytes[b] >= mean) {
				continue
			}
			if e.uneven(a, b) && e.exchange(a, b, mean, keepTopics) {
				changed = true
			}
		}
	}
	return changed
}

func (e *exchanger) uneven(a, b int) bool {
	return e.bytes[a]-e.bytes[b] > max(e.bytes[a]/e.within, negligibleBytes)
}

// exchange moves large replicas from node a to node b, and small ones back, until one of the nodes reaches the mean.
func (e *exchanger) exchange(a, b int, mean int64, keepTopics bool) (changed bool) {
	small := e.movable(b, a)
	// Among equal sizes, a replica that only returns comes first, because that saves a copy.
	slices.SortStableFunc(small, func(x, y int) int {
		return cmp.Or(cmp.Compare(e.parts[x].Bytes, e.parts[y].Bytes), cmp.Compare(e.newTo(x, a), e.newTo(y, a)))
	})
	least := e.smallestThatMatters(a)
	for _, large := range e.movable(a, b) {
		if e.parts[large].Bytes < least {
			break
		}
		back, found := e.counterweight(large, small, a, b, keepTopics)
		if !found {
			continue
		}
		e.set(large, e.swapped(large, a, b))
		if back != noReplica {
			e.set(back, e.swapped(back, b, a))
			small = slices.DeleteFunc(small, func(part int) bool { return part == back })
		}
		changed = true
		if !e.uneven(a, b) || e.bytes[a] <= mean || e.bytes[b] >= mean {
			break
		}
	}
	return changed
}

// smallestThatMatters returns the size below which all replicas of node n together are too small to close an uneven
// gap. Without that limit, a node with one huge partition would give up all its queues, which are small but busy, and
// exchange its nearly empty replicas again whenever they have grown a little.
func (e *exchanger) smallestThatMatters(n int) int64 {
	rest := e.bytes[n] / (2 * e.within)
	for _, part := range slices.Backward(e.largestFirst(n)) {
		if rest -= e.parts[part].Bytes; rest < 0 {
			return e.parts[part].Bytes
		}
	}
	return 0
}

// newTo is 1 if node n would have to copy the partition, and otherwise 0.
func (s *state) newTo(part, n int) int {
	if s.had(part, n) {
		return 0
	}
	return 1
}

// movable returns the partitions whose replicas may move between two nodes, the largest first.
func (e *exchanger) movable(from, to int) []int {
	return slices.DeleteFunc(e.largestFirst(from), func(part int) bool {
		return !e.allowed(part, from, to) || !e.canMove(part, from, to)
	})
}

// counterweight returns the smallest replica that node b can give for a large one of node a, so that the exchange is
// worth its copies. small is in ascending order.
func (e *exchanger) counterweight(large int, small []int, a, b int, keepTopics bool) (back int, found bool) {
	p := &e.parts[large]
	gap := e.bytes[a] - e.bytes[b]
	worthwhile := func(size int64) bool {
		shifted := p.Bytes - size
		gain := min(shifted, gap-shifted)
		return gain > 0 && gain >= (p.Bytes+size)/copiedPerGain && e.fits(large, b, size)
	}
	spreads := func(topic string, from, to int) bool { return len(e.topics[from][topic]) > len(e.topics[to][topic]) }
	mayLeave := !keepTopics || spreads(p.Topic, a, b)
	if mayLeave && e.replicas[a] > e.replicas[b] && worthwhile(0) {
		return noReplica, true
	}
	for _, part := range small {
		q := &e.parts[part]
		if q.Bytes >= p.Bytes {
			break
		}
		if worthwhile(q.Bytes) && (!keepTopics || q.Topic == p.Topic || mayLeave && spreads(q.Topic, b, a)) && e.fits(part, a, p.Bytes) {
			return part, true
		}
	}
	return noReplica, false
}
