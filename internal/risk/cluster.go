package risk

import "slices"

// MetadataTopic is the topic of the metadata's group, as in Kafka (KIP-595).
const MetadataTopic = "__cluster_metadata"

// Copies is the fewest replicas that keep a majority if one of them is lost. A cluster needs as
// many nodes to survive the loss of a node, and as many racks to survive that of a rack.
const Copies = 3

// Cluster is all that decides what a failure stops.
type Cluster struct {
	Nodes  []Node
	Links  []Link
	Groups []Group

	// NoMajority says that one replica in sync can serve a partition, as in Apache Kafka.
	NoMajority bool
}

// Node is a member of the cluster.
type Node struct {
	ID     int32
	Rack   string // empty: it fails alone
	Down   bool
	Health Health
}

// Health grades the problems of a running node. A greater value is worse.
type Health int

// The grades.
const (
	Healthy  Health = iota
	Impaired        // it has a problem, but may still store records
	Failed          // its disk has failed, or it does not respond
)

// Link is two nodes that reach each other only through others.
type Link struct {
	Nodes [2]int32
	Via   []int32
}

// Group is a partition, or the metadata.
type Group struct {
	Topic     string
	Partition int32
	Voters    []int32 // during a move: the replicas of before
	Target    []int32 // the replicas after a move; nil: nothing moves
	Ready     []int32 // the replicas that could confirm a write at once
	Unfit     []int32 // the replicas on a full disk or a slow node; they may be in Ready
	MinInSync int     // min.insync.replicas; 0: not known
}

// IsMetadata reports whether this is the metadata's group.
func (g *Group) IsMetadata() bool { return g.Topic == MetadataTopic }

func (g *Group) isFitVoter(id int32) bool {
	return slices.Contains(g.Voters, id) && !slices.Contains(g.Unfit, id)
}

// settled returns the replicas that the group has when nothing moves any more.
func (g *Group) settled() []int32 {
	if g.Target != nil {
		return g.Target
	}
	return g.Voters
}

// members returns the replicas of before a move and of after it. All of them vote for a moment,
// because the new ones get their votes before the old ones leave.
func (g *Group) members() []int32 {
	all := slices.Clip(g.Voters)
	for _, id := range g.Target {
		if !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	return all
}

// Effect is what a failure does to a group. A greater one is worse.
type Effect int

// The effects.
const (
	None    Effect = iota
	Refuses        // fewer replicas are ready than min.insync.replicas asks for
	Pauses         // a majority is left, and writes wait until it has caught up
	Offline        // no majority is left
)

// Stop is a group that a failure harms.
type Stop struct {
	Group  *Group
	Effect Effect

	// Early says that other replicas are down or behind. It does less harm to wait for them.
	Early bool
}

// Outcome is what happens without some nodes.
type Outcome struct {
	Stops []Stop
	Links []Link // the nodes relay them

	// Stopped are the groups of these nodes that have no majority even now.
	Stopped []*Group

	// Strained are those in which no majority is fit, and of which a fit replica would go. They also include
	// those whose majority would need a failed node, when the one that goes has failed too.
	Strained []*Group
}

// Without says what stops if these nodes go.
func (c *Cluster) Without(gone ...int32) Outcome {
	var o Outcome
	j := c.judge()
	for i := range c.Groups {
		g := &c.Groups[i]
		if !overlaps(g.Voters, gone) && !overlaps(g.Target, gone) {
			continue
		}
		if j.stopped(g) {
			o.Stopped = append(o.Stopped, g)
		} else if s := j.without(g, gone); s.Effect != None {
			o.Stops = append(o.Stops, s)
		} else if j.dependsOnImpaired(g, gone) {
			o.Strained = append(o.Strained, g)
		}
	}
	for _, link := range c.Links {
		if overlaps(link.Via, gone) {
			o.Links = append(o.Links, link)
		}
	}
	return o
}

// judge has the nodes of a cluster by id and by rack.
type judge struct {
	noMajority bool
	nodes      map[int32]Node
	racks      map[string][]int32 // only racks with a name
}

func (c *Cluster) judge() *judge {
	j := &judge{noMajority: c.NoMajority, nodes: map[int32]Node{}, racks: map[string][]int32{}}
	for _, n := range c.Nodes {
		j.nodes[n.ID] = n
		if n.Rack != "" {
			j.racks[n.Rack] = append(j.racks[n.Rack], n.ID)
		}
	}
	return j
}

func (j *judge) up(id int32) bool {
	n, known := j.nodes[id]
	return known && !n.Down
}

// majority returns how many of the voters the group needs.
func (j *judge) majority(g *Group, voters []int32) int {
	if j.noMajority && !g.IsMetadata() {
		return 1
	}
	return len(voters)/2 + 1
}

func (j *judge) stopped(g *Group) bool { return count(g.Voters, j.up) < j.majority(g, g.Voters) }

// without says what a group suffers. A move may go on at any moment, so each of its steps counts.
func (j *judge) without(g *Group, gone []int32) Stop {
	ready := j.reliable(g, gone)
	s := j.asVoters(g, g.Voters, ready, min(g.MinInSync, len(g.Voters), len(g.settled())), gone)
	if g.Target == nil {
		return s
	}
	all := g.members()
	for _, step := range []Stop{j.asVoters(g, g.Target, ready, 0, gone), j.asVoters(g, all, all, 0, gone)} {
		s.Effect = max(s.Effect, step.Effect)
		s.Early = s.Early || step.Early
	}
	return s
}

// reliable returns the ready replicas, without those on nodes that are less healthy than a node that goes. Nodes
// with equally bad problems do not hold each other up, because restarting them in turn may be the remedy.
func (j *judge) reliable(g *Group, gone []int32) []int32 {
	tolerated := Failed
	for _, id := range g.members() {
		if slices.Contains(gone, id) && j.up(id) {
			tolerated = min(tolerated, j.nodes[id].Health)
		}
	}
	// The metadata has reserved disk space. For strained groups, see ready.
	if g.IsMetadata() || j.strained(g) {
		tolerated = max(tolerated, Impaired)
	}
	return slices.DeleteFunc(slices.Clone(j.ready(g)), func(id int32) bool { return j.nodes[id].Health > tolerated })
}

// ready leaves out the unfit replicas, which look well until writes depend on them. But if a majority
// is unfit, writes suffer already, and nodes may have to restart with larger disks or more CPU.
func (j *judge) ready(g *Group) []int32 {
	if len(g.Unfit) == 0 || j.strained(g) {
		return g.Ready
	}
	return slices.DeleteFunc(slices.Clone(g.Ready), func(id int32) bool { return slices.Contains(g.Unfit, id) })
}

// dependsOnImpaired reports whether a group belongs in Outcome.Strained.
func (j *judge) dependsOnImpaired(g *Group, gone []int32) bool {
	if j.strained(g) {
		return slices.ContainsFunc(gone, g.isFitVoter)
	}
	working := slices.DeleteFunc(slices.Clone(j.ready(g)), func(id int32) bool { return j.nodes[id].Health == Failed })
	return j.asVoters(g, g.Voters, working, 0, gone).Effect != None
}

func (j *judge) strained(g *Group) bool {
	return count(g.Voters, g.isFitVoter) < j.majority(g, g.Voters)
}

// asVoters says what a group with these voters suffers.
func (j *judge) asVoters(g *Group, voters, ready []int32, minInSync int, gone []int32) Stop {
	stays := func(id int32) bool { return !slices.Contains(gone, id) }
	majority := j.majority(g, voters)
	up := count(voters, j.up)
	upLeft := count(voters, func(id int32) bool { return stays(id) && j.up(id) })
	readyLeft := count(voters, func(id int32) bool { return stays(id) && j.up(id) && slices.Contains(ready, id) })
	s := Stop{Group: g}
	switch {
	case upLeft == up, up < majority:
		return s // the nodes change nothing
	case upLeft < majority:
		s.Effect = Offline
	case readyLeft < majority:
		s.Effect = Pauses
	case readyLeft < minInSync:
		s.Effect = Refuses
	}
	s.Early = s.Effect != None && readyLeft < count(voters, stays)
	return s
}

func count(ids []int32, counts func(int32) bool) int {
	n := 0
	for _, id := range ids {
		if counts(id) {
			n++
		}
	}
	return n
}

func overlaps(a, b []int32) bool {
	return slices.ContainsFunc(a, func(id int32) bool { return slices.Contains(b, id) })
}
