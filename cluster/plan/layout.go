package plan

import (
	"cmp"
	"fmt"
	"slices"
)

// Layout is where replicas are.
type Layout struct {
	Nodes      []Node
	Partitions []Partition
}

// Node is a member of the cluster.
type Node struct {
	ID       int32
	Rack     string // empty: it stands alone
	Draining bool   // it is being emptied
	Dead     bool   // it does not answer
	Demoted  bool   // it becomes the preferred leader of a partition only if no other replica can
	// Capacity is how many bytes of replicas make the node's disk full, including those that it has. It is 0
	// if the node's sizes are unknown. Such a node gets its share of the replicas, but bytes are not compared.
	Capacity int64
}

func (n *Node) usable() bool { return !n.Draining && !n.Dead }

func (n *Node) mayLead() bool { return n.usable() && !n.Demoted }

// Partition is one partition's replicas.
type Partition struct {
	Topic     string
	Partition int32
	// Replicas are the nodes that are to have one, the preferred leader first. During a
	// reassignment it is the target.
	Replicas []int32
	// Leaderless says that no leader can be elected. Some of Replicas may have no vote,
	// because they are still being filled.
	Leaderless bool
	// Internal says that the topic is the brokers' own, and cannot be deleted.
	Internal bool
	// Bytes is the size of one copy, or 0 if it is unknown.
	Bytes int64
	// State is set if the partition holds a queue's jobs. Its Topic and Partition name the partition that
	// stores the queue's state. Takes and acks are faster if the same node leads both.
	State *Partition
}

// Move changes the replicas of one partition.
type Move struct {
	Topic     string
	Partition int32
	From, To  []int32
	// Bytes is the size of one copy as the layout has it.
	Bytes int64
}

// Added are the nodes that get a copy.
func (m Move) Added() []int32 { return without(m.To, m.From) }

func without(nodes, others []int32) []int32 {
	var left []int32
	for _, id := range nodes {
		if !slices.Contains(others, id) {
			left = append(left, id)
		}
	}
	return left
}

// state is a layout that moves are tried on. Nodes and partitions are known by
// their place in it.
type state struct {
	nodes    []Node
	parts    []Partition
	before   [][]int32
	replicas []int // by node
	leaders  []int
	queues   []int              // by node, its replicas of partitions that have a State
	bytes    []int64            // by node
	peak     []int64            // by node, its bytes if all new replicas arrive before any old one is removed
	topics   []map[string][]int // by node and topic, the partitions in order
	at       map[int32]int      // a node's place

	// These count the same replicas as topics. They need no hashing, because each move looks at all topics.
	topicList []topic // in the order of their names
	topicOf   []int   // by partition, its place in topicList
	ofTopic   [][]int // by node and place in topicList, the number of replicas
}

type topic struct {
	name    string
	isQueue bool
	// isOversized says that one of its partitions alone is more than a node's share of the bytes. Moving that
	// partition is the largest copy, and only makes another node the fullest.
	isOversized bool
}

func newState(l Layout) (*state, error) {
	s := &state{nodes: slices.Clone(l.Nodes), parts: slices.Clone(l.Partitions), at: make(map[int32]int)}
	slices.SortFunc(s.nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(s.parts, comparePartitions)
	for at, p := range s.parts {
		if at == 0 || s.parts[at-1].Topic != p.Topic {
			s.topicList = append(s.topicList, topic{name: p.Topic, isQueue: p.State != nil})
		}
		s.topicOf = append(s.topicOf, len(s.topicList)-1)
	}
	for at, n := range s.nodes {
		s.ofTopic = append(s.ofTopic, make([]int, len(s.topicList)))
		s.at[n.ID] = at
		s.topics = append(s.topics, make(map[string][]int))
	}
	s.replicas, s.leaders = make([]int, len(s.nodes)), make([]int, len(s.nodes))
	s.queues = make([]int, len(s.nodes))
	s.bytes = make([]int64, len(s.nodes))
	s.peak = make([]int64, len(s.nodes))
	for number := range s.parts {
		p := &s.parts[number]
		s.before = append(s.before, p.Replicas)
		p.Replicas = slices.Clone(p.Replicas)
		if len(p.Replicas) == 0 {
			return nil, fmt.Errorf("partition %s-%d has no replicas", p.Topic, p.Partition)
		}
		for _, id := range p.Replicas {
			if _, known := s.at[id]; !known {
				return nil, fmt.Errorf("partition %s-%d is on node %d, which is not registered", p.Topic, p.Partition, id)
			}
		}
		s.count(number, 1)
	}
	copy(s.peak, s.bytes)
	s.findOversized()
	return s, nil
}

func (s *state) findOversized() {
	var total int64
	for _, bytes := range s.bytes {
		total += bytes
	}
	share := max(total/int64(max(len(s.usable()), 1)), negligibleBytes)
	for part, p := range s.parts {
		if p.Bytes > share {
			s.topicList[s.topicOf[part]].isOversized = true
		}
	}
}

// moves are the differences to the layout.
func (s *state) moves() []Move {
	var moves []Move
	for number, p := range s.parts {
		if !slices.Equal(p.Replicas, s.before[number]) {
			moves = append(moves, Move{p.Topic, p.Partition, s.before[number], p.Replicas, p.Bytes})
		}
	}
	return moves
}

// set changes a partition's replicas.
func (s *state) set(part int, replicas []int32) {
	s.count(part, -1)
	s.parts[part].Replicas = replicas
	s.count(part, 1)
}

// count adds the partition to what the nodes have, or takes it from there.
func (s *state) count(part, sign int) {
	p := &s.parts[part]
	for at, id := range p.Replicas {
		n := s.at[id]
		s.replicas[n] += sign
		s.ofTopic[n][s.topicOf[part]] += sign
		s.bytes[n] += int64(sign) * p.Bytes
		if !s.had(part, n) {
			s.peak[n] += int64(sign) * p.Bytes
		}
		if p.State != nil {
			s.queues[n] += sign
		}
		if at == 0 {
			s.leaders[n] += sign
		}
		list := s.topics[n][p.Topic]
		place, there := slices.BinarySearch(list, part)
		switch {
		case there && sign < 0:
			list = slices.Delete(list, place, place+1)
		case !there && sign > 0:
			list = slices.Insert(list, place, part)
		}
		s.topics[n][p.Topic] = list
	}
}

func (s *state) has(part, n int) bool { return slices.Contains(s.parts[part].Replicas, s.nodes[n].ID) }

// had reports whether node n has a replica of the partition before the plan.
func (s *state) had(part, n int) bool { return slices.Contains(s.before[part], s.nodes[n].ID) }

// find returns the place of the partition that p names, or −1 if p is nil or not in the layout.
func (s *state) find(p *Partition) int {
	if p == nil {
		return -1
	}
	if at, found := slices.BinarySearchFunc(s.parts, *p, comparePartitions); found {
		return at
	}
	return -1
}

func comparePartitions(a, b Partition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// canMove reports whether a plan that only balances may move the partition's replica from node a to node b,
// provided that b has the capacity.
func (s *state) canMove(part, a, b int) bool {
	if s.has(part, b) || !s.majority(part) {
		return false
	}
	now := s.parts[part].Replicas
	after := s.swapped(part, a, b)
	if s.nodes[b].Demoted && !slices.ContainsFunc(after, func(id int32) bool { return s.nodes[s.at[id]].mayLead() }) {
		return false
	}
	return s.racks(after) >= s.racks(now) && s.fullestRack(after) <= s.fullestRack(now)
}

// fullestRack returns how many of the nodes share one rack at most.
func (s *state) fullestRack(replicas []int32) (most int) {
	for at, id := range replicas {
		together := 1
		for _, other := range replicas[:at] {
			if s.sameRack(id, other) {
				together++
			}
		}
		most = max(most, together)
	}
	return most
}

// swapped are the partition's replicas with node b in the place of node a.
func (s *state) swapped(part, a, b int) []int32 {
	replicas := slices.Clone(s.parts[part].Replicas)
	replicas[slices.Index(replicas, s.nodes[a].ID)] = s.nodes[b].ID
	return replicas
}

// racks counts the racks that the nodes stand in.
func (s *state) racks(replicas []int32) int {
	n := 0
	for at, id := range replicas {
		if !slices.ContainsFunc(replicas[:at], func(other int32) bool { return s.sameRack(id, other) }) {
			n++
		}
	}
	return n
}

func (s *state) sameRack(a, b int32) bool {
	rack := s.nodes[s.at[a]].Rack
	return rack != "" && rack == s.nodes[s.at[b]].Rack
}

// usable are the nodes that replicas may move to, by place.
func (s *state) usable() []int {
	var usable []int
	for n := range s.nodes {
		if s.nodes[n].usable() {
			usable = append(usable, n)
		}
	}
	return usable
}

// leading are the nodes that may become preferred leaders, by place.
func (s *state) leading() []int {
	return slices.DeleteFunc(s.usable(), func(n int) bool { return s.nodes[n].Demoted })
}
