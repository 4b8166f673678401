package cluster

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/protocol"
)

// Place chooses the nodes for new partitions of a topic, the preferred leader first. have
// are the partitions that the topic has already.
//
// The replicas of a partition go to as many racks as there are. Leaders and replicas of
// the topic are spread evenly. If there is still a choice, they go to the nodes with the
// fewest of all topics. The second replicas of the partitions that a node leads are
// spread too, because they take over when it fails. Nodes that are being emptied, or
// away, get replicas only if the others are too few; nil means that no node is known to
// be away. But with three or more racks, a node that is away gets a replica if a rack would
// otherwise have most of three or more replicas, and if a majority of them is up all the same.
//
// The same image gives the same answer. If there are too few nodes, the error is
// INVALID_REPLICATION_FACTOR.
func Place(i *Image, have []PartitionMeta, partitions, replicationFactor int, away func(node int32) bool) ([][]int32, error) {
	return place(i, anyTopic, have, partitions, replicationFactor, away)
}

// topicKind separates the topics that are created together with a queue. If they were counted together, they would
// take turns with the queues, and some nodes would get all the busy queues and others all the idle topics.
type topicKind uint8

const (
	plainTopic topicKind = iota
	deadLetterTopic
	resultsTopic
	topicKinds

	// anyTopic counts all topics together. Each node of a restored cluster computes that placement by itself, so it
	// must stay the same from release to release.
	anyTopic = topicKinds
)

func kindOf(configs map[string]string) topicKind {
	switch {
	case strings.EqualFold(configs[setting.TakesDeadLetters], "true"):
		return deadLetterTopic
	case configs[setting.ResultsOf] != "":
		return resultsTopic
	}
	return plainTopic
}

func (t *Topic) kind() topicKind { return kindOf(t.Configs) }

// place is Place, but prefers the nodes that have fewest of one kind of topics. It runs before a command is proposed,
// and the command contains the result, so nodes of different releases agree.
func place(i *Image, kind topicKind, have []PartitionMeta, partitions, replicationFactor int, away func(node int32) bool) ([][]int32, error) {
	if replicationFactor < 1 {
		return nil, protocol.Errorf(kerr.InvalidReplicationFactor, "replication factor %d is not positive", replicationFactor)
	}
	if replicationFactor > len(i.nodes) {
		return nil, protocol.Errorf(kerr.InvalidReplicationFactor,
			"The target replication factor of %d cannot be reached because only %d broker(s) are registered.", replicationFactor, len(i.nodes))
	}
	p := newPlacer(i, kind, have, replicationFactor, away)
	assignment := make([][]int32, partitions)
	room := make([]int32, partitions*replicationFactor)
	for n := range assignment {
		assignment[n], room = room[:0:replicationFactor], room[replicationFactor:]
		assignment[n] = p.place(assignment[n], replicationFactor)
	}
	return assignment, nil
}

type placer struct {
	nodes []candidate
	heirs map[[2]int32]int // partitions of the topic, by leader and second replica
	used  []int            // by rack, how many replicas of the partition at hand it has
	most  int              // a rack with so many replicas of a partition gets more only if no other rack can take them
	spare int              // how many more replicas of the partition at hand can be away without loss of its majority
	turn  int              // which node is taken first among equals
	rand  *rand.Rand
}

type candidate struct {
	id      int32
	rack    int // index in used
	away    bool
	avoided int // the reasons to leave the node out
	topic   load
	kind    load // of the topics of the same kind
	all     load
	taken   bool // by the partition at hand
	turn    int
	chance  uint32
}

type load struct{ replicas, leaders int }

func newPlacer(i *Image, kind topicKind, have []PartitionMeta, factor int, away func(int32) bool) *placer {
	p := &placer{turn: len(have), heirs: make(map[[2]int32]int), rand: rand.New(rand.NewPCG(0, uint64(i.partitions)))}
	racks, good := make(map[string]int), 0
	staying := make(map[int]bool) // the racks with a node that is not being emptied
	for _, n := range i.nodes {
		c := candidate{id: n.ID, rack: len(p.used), all: load{n.replicas, n.leaders}}
		c.kind = c.all
		if kind != anyTopic {
			c.kind = n.byKind[kind]
		}
		if known, ok := racks[n.Rack]; ok && n.Rack != "" {
			c.rack = known
		} else {
			// A node without a rack stands alone.
			racks[n.Rack] = c.rack
			p.used = append(p.used, 0)
		}
		if i.Draining(n.ID) {
			c.avoided++
		} else {
			staying[c.rack] = true
		}
		if away != nil && away(n.ID) {
			c.away = true
			c.avoided += 2
		}
		if c.avoided == 0 {
			good++
		}
		p.nodes = append(p.nodes, c)
	}
	if good >= factor {
		p.nodes = slices.DeleteFunc(p.nodes, func(c candidate) bool { return i.Draining(c.id) })
	}
	p.most = factor
	if factor >= risk.Copies && len(staying) >= risk.Copies {
		p.most = factor / 2
	}
	p.count(have)
	return p
}

// count adds the topic's partitions to the loads of the topic.
func (p *placer) count(have []PartitionMeta) {
	at := make(map[int32]*candidate, len(p.nodes))
	for n := range p.nodes {
		at[p.nodes[n].id] = &p.nodes[n]
	}
	for _, partition := range have {
		wanted := partition.Wanted()
		if len(wanted) > 1 {
			p.heirs[[2]int32{wanted[0].Node, wanted[1].Node}]++
		}
		for position, r := range wanted {
			if c := at[r.Node]; c != nil {
				c.topic.replicas++
				if position == 0 {
					c.topic.leaders++
				}
			}
		}
	}
}

// place appends the replicas of one partition.
func (p *placer) place(replicas []int32, factor int) []int32 {
	clear(p.used)
	for at := range p.nodes {
		p.nodes[at].taken = false
		p.nodes[at].turn = (at + p.turn) % len(p.nodes)
		p.nodes[at].chance = p.rand.Uint32()
	}
	p.turn++
	p.spare = (factor - 1) / 2
	for len(replicas) < factor {
		first := len(replicas) == 0
		best := p.best(replicas)
		best.taken = true
		if best.away {
			p.spare--
		}
		p.used[best.rack]++
		best.topic.replicas++
		best.kind.replicas++
		best.all.replicas++
		if first {
			best.topic.leaders++
			best.kind.leaders++
			best.all.leaders++
		}
		replicas = append(replicas, best.id)
	}
	if factor > 1 {
		p.orderHeirs(replicas)
	}
	return replicas
}

// orderHeirs puts that replica second which is it for the fewest that the leader has.
func (p *placer) orderHeirs(replicas []int32) {
	var best *candidate
	for at := range p.nodes {
		c := &p.nodes[at]
		if c.taken && c.id != replicas[0] && (best == nil || cmp.Or(cmp.Compare(c.avoided, best.avoided),
			p.compareHeirs(replicas[0], c, best), cmp.Compare(c.chance, best.chance)) < 0) {
			best = c
		}
	}
	at := slices.Index(replicas, best.id)
	replicas[1], replicas[at] = replicas[at], replicas[1]
	p.heirs[[2]int32{replicas[0], replicas[1]}]++
}

func (p *placer) compareHeirs(leader int32, a, b *candidate) int {
	return cmp.Compare(p.heirs[[2]int32{leader, a.id}], p.heirs[[2]int32{leader, b.id}])
}

func (p *placer) best(replicas []int32) *candidate {
	var best *candidate
	for at := range p.nodes {
		c := &p.nodes[at]
		if !c.taken && (best == nil || p.compare(c, best, replicas) < 0) {
			best = c
		}
	}
	return best
}

// compare tells which of two should be a partition's next replica, after those that it
// has.
func (p *placer) compare(a, b *candidate, replicas []int32) int {
	var leaders, heirs int
	if len(replicas) == 0 {
		leaders = cmp.Or(cmp.Compare(a.topic.leaders, b.topic.leaders), cmp.Compare(a.kind.leaders, b.kind.leaders), cmp.Compare(a.all.leaders, b.all.leaders))
	} else {
		heirs = p.compareHeirs(replicas[0], a, b)
	}
	return cmp.Or(
		cmp.Compare(p.stalls(a), p.stalls(b)),
		cmp.Compare(p.excess(a), p.excess(b)),
		cmp.Compare(a.avoided, b.avoided),
		leaders,
		cmp.Compare(p.used[a.rack], p.used[b.rack]),
		cmp.Compare(a.topic.replicas, b.topic.replicas),
		heirs,
		cmp.Compare(a.kind.replicas, b.kind.replicas),
		cmp.Compare(a.all.replicas, b.all.replicas),
		cmp.Compare(a.turn, b.turn))
}

// stalls is 1 if the partition at hand would have no majority up with this node, and otherwise 0.
func (p *placer) stalls(c *candidate) int {
	if c.away && p.spare <= 0 {
		return 1
	}
	return 0
}

// excess is 1 if the node's rack has its share of the partition at hand already, and otherwise 0.
func (p *placer) excess(c *candidate) int { return min(1, p.used[c.rack]/p.most) }

// assignmentError returns why the replicas of new partitions cannot be as
// given: INVALID_REPLICA_ASSIGNMENT.
func (i *Image) assignmentError(assignment [][]int32) error {
	for p, replicas := range assignment {
		if len(replicas) == 0 {
			return protocol.Errorf(kerr.InvalidReplicaAssignment, "partition %d of the assignment has no replicas", p)
		}
		for at, id := range replicas {
			if i.Node(id) == nil {
				return protocol.Errorf(kerr.InvalidReplicaAssignment,
					"The manual partition assignment includes broker %d, but no such broker is registered: partition %d", id, p)
			}
			if slices.Contains(replicas[:at], id) {
				return protocol.Errorf(kerr.InvalidReplicaAssignment,
					"partition %d of the assignment names node %d twice", p, id)
			}
		}
		if len(replicas) != len(assignment[0]) {
			return protocol.Errorf(kerr.InvalidReplicaAssignment,
				"partition %d of the assignment has %d replicas, the first has %d", p, len(replicas), len(assignment[0]))
		}
	}
	return nil
}
