package cluster

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// changes gathers what a command changes in partitions, so that each topic and
// the nodes are copied once for all of them.
type changes struct {
	image  *Image
	topics map[TopicID]*Topic
}

func newChanges(i *Image) *changes {
	i.ownNodes()
	return &changes{i, make(map[TopicID]*Topic)}
}

// partition returns the partition as the command has left it so far, nil if
// there is none.
func (c *changes) partition(id TopicID, partition int32) *PartitionMeta {
	t := c.topics[id]
	if t == nil {
		t = c.image.TopicByID(id)
	}
	return t.partition(partition)
}

func (t *Topic) partition(number int32) *PartitionMeta {
	if t == nil || number < 0 || int(number) >= len(t.Partitions) {
		return nil
	}
	return &t.Partitions[number]
}

// set changes a partition that exists.
func (c *changes) set(id TopicID, partition int32, after PartitionMeta) {
	t := c.topics[id]
	if t == nil {
		clone := *c.image.TopicByID(id)
		clone.Partitions = slices.Clone(clone.Partitions)
		t = &clone
		c.topics[id] = t
	}
	at := t.Partitions[partition : partition+1]
	c.image.tally(t.kind(), at, -1)
	at[0] = after
	c.image.tally(t.kind(), at, 1)
}

// done puts the topics into the image.
func (c *changes) done() {
	for _, id := range slices.SortedFunc(maps.Keys(c.topics), compareTopicIDs) {
		c.image.changeTopic(c.topics[id])
	}
}

func partitionError(id TopicID, partition int32) error {
	return protocol.Errorf(kerr.UnknownTopicOrPartition, "there is no partition %d of a topic with the id %s", partition, id)
}

func (c *ReassignPartitions) check(*Image) error {
	if len(c.Items) > maxPartitionsPerCommand {
		return protocol.Errorf(kerr.PolicyViolation, "%d reassignments at once are more than %d", len(c.Items), maxPartitionsPerCommand)
	}
	return nil
}

func (c *ReassignPartitions) validate(*Image) error { return nil }

func (c *ReassignPartitions) apply(i *Image) Result {
	result := Result{Items: make([]error, len(c.Items))}
	all := newChanges(i)
	for at, item := range c.Items {
		p := all.partition(item.Topic, item.Partition)
		if result.Items[at] = item.check(i, p, c.KeepFactor); result.Items[at] != nil {
			continue
		}
		if item.Nodes == nil {
			all.set(item.Topic, item.Partition, p.canceled())
		} else {
			all.set(item.Topic, item.Partition, p.reassigned(item.Nodes))
		}
	}
	all.done()
	return result
}

// check returns why the partition cannot be reassigned; p is nil where there is
// no such partition.
func (r *Reassignment) check(i *Image, p *PartitionMeta, keepFactor bool) error {
	switch {
	case p == nil:
		return partitionError(r.Topic, r.Partition)
	case r.Nodes == nil && !p.cancelable():
		return protocol.Errorf(kerr.NoReassignmentInProgress, "partition %d is not being reassigned", r.Partition)
	case r.Nodes == nil:
		return nil
	case len(r.Nodes) == 0:
		return protocol.Errorf(kerr.InvalidReplicaAssignment, "partition %d would have no replicas", r.Partition)
	case keepFactor && len(r.Nodes) != len(p.Wanted()):
		return protocol.Errorf(kerr.InvalidReplicationFactor,
			"partition %d has %d replicas and would have %d, which the request does not allow", r.Partition, len(p.Wanted()), len(r.Nodes))
	}
	for at, id := range r.Nodes {
		if i.Node(id) == nil {
			return protocol.Errorf(kerr.InvalidReplicaAssignment,
				"The manual partition assignment includes broker %d, but no such broker is registered: partition %d", id, r.Partition)
		}
		if slices.Contains(r.Nodes[:at], id) {
			return protocol.Errorf(kerr.InvalidReplicaAssignment, "the new replicas of partition %d name node %d twice", r.Partition, id)
		}
	}
	return nil
}

// cancelable tells whether a reassignment is under way that was not taken back
// already.
func (p *PartitionMeta) cancelable() bool {
	return p.Target != nil && !slices.Equal(nodesOf(p.Target), nodesOf(p.Replicas))
}

// canceled returns the partition on its way back to its replicas' nodes.
func (p *PartitionMeta) canceled() PartitionMeta { return p.reassigned(nodesOf(p.Replicas)) }

// reassigned returns the partition on its way to other nodes. A node that holds
// a replica, or is about to, keeps it: only who comes anew gets an incarnation.
func (p *PartitionMeta) reassigned(nodes []int32) PartitionMeta {
	target := make([]Replica, len(nodes))
	incarnations := p.Incarnations
	for at, id := range nodes {
		held, ok := p.On(id)
		if !ok {
			incarnations++
			held = Replica{Node: id, Incarnation: incarnations}
		}
		target[at] = held
	}
	return p.toward(target, incarnations)
}

// toward returns the partition with a new target. One that only changes the
// order asks nothing of the group and is reached at once.
func (p *PartitionMeta) toward(target []Replica, incarnations uint64) PartitionMeta {
	after := PartitionMeta{Replicas: p.Replicas, Target: target, Founders: p.Founders, Incarnations: incarnations, Survivor: p.Survivor}
	for _, r := range slices.Concat(p.Target, p.Leaving) {
		_, stays := find(target, r.Node)
		if _, twice := find(after.Leaving, r.Node); !stays && !twice && !slices.Contains(p.Replicas, r) {
			after.Leaving = append(after.Leaving, r)
		}
	}
	if p.Target == nil && sameReplicas(target, p.Replicas) {
		after.Replicas, after.Target = target, nil
	}
	return after
}

func sameReplicas(a, b []Replica) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(r Replica) bool { return !slices.Contains(b, r) })
}

func (c *ReassignmentDone) check(i *Image) error {
	p := i.TopicByID(c.Topic).partition(c.Partition)
	if p == nil {
		return partitionError(c.Topic, c.Partition)
	}
	if !slices.Equal(c.Target, p.Wanted()) {
		return protocol.Errorf(kerr.InvalidRequest, "partition %d is to be on %v, not on %v", c.Partition, p.Servers(), servers(c.Target))
	}
	return nil
}

func (c *ReassignmentDone) validate(*Image) error { return nil }

// apply does nothing where another leader reported the same before.
func (c *ReassignmentDone) apply(i *Image) Result {
	all := newChanges(i)
	p := all.partition(c.Topic, c.Partition)
	if p.Target == nil {
		return Result{}
	}
	all.set(c.Topic, c.Partition, PartitionMeta{Replicas: p.Target, Founders: p.Founders, Incarnations: p.Incarnations})
	all.done()
	return Result{}
}

func (c *ReplaceReplica) check(i *Image) error {
	p := i.TopicByID(c.Topic).partition(c.Partition)
	switch {
	case p == nil:
		return partitionError(c.Topic, c.Partition)
	case c.Replica.Incarnation == 0 || c.Replica.Incarnation > p.Incarnations:
		return protocol.Errorf(kerr.InvalidRequest, "partition %d never had a replica %s", c.Partition, c.Replica.Server())
	case len(p.Replicas) == 1 && p.Replicas[0] == c.Replica:
		return protocol.Errorf(kerr.InvalidRequest,
			"replica %s is the only one that partition %d has: there is nothing to rebuild it from, and its records are lost "+
				"unless its files are found again", c.Replica.Server(), c.Partition)
	}
	return nil
}

func (c *ReplaceReplica) validate(*Image) error { return nil }

// apply does nothing for a replica that is not wanted, or any more: it was
// replaced before, or leaves anyway.
func (c *ReplaceReplica) apply(i *Image) Result {
	all := newChanges(i)
	p := all.partition(c.Topic, c.Partition)
	if !slices.Contains(p.Wanted(), c.Replica) {
		return Result{}
	}
	all.set(c.Topic, c.Partition, p.renewed(c.Replica))
	all.done()
	return Result{}
}
