package cluster

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// lastIncarnation is the highest one that a node of that id ever had.
func (i *Image) lastIncarnation(id int32) uint64 {
	if n := i.Node(id); n != nil {
		return n.Incarnation
	}
	last := uint64(0)
	for _, n := range i.removed {
		if n.ID == id {
			last = max(last, n.Incarnation)
		}
	}
	return last
}

func (c *RemoveNode) check(i *Image) error {
	n := i.Node(c.ID)
	switch {
	case n == nil:
		return protocol.Errorf(kerr.BrokerIDNotRegistered, "node %d is not registered", c.ID)
	case n.hosted > 0:
		return protocol.Errorf(kerr.InvalidRequest,
			"node %d has %d replicas of partitions: move them to other nodes before it is removed", c.ID, n.hosted)
	case len(i.nodes) == 1:
		return protocol.Errorf(kerr.InvalidRequest, "node %d is the only one that the cluster has", c.ID)
	}
	return nil
}

func (c *RemoveNode) validate(*Image) error { return nil }

func (c *RemoveNode) apply(i *Image) Result {
	at, _ := i.findNode(c.ID)
	i.removeDirectory(i.nodes[at], c.TimeMs)
	i.nodes = slices.Delete(slices.Clone(i.nodes), at, at+1)
	if i.brokerConfigs[c.ID] != nil {
		i.brokerConfigs = maps.Clone(i.brokerConfigs)
		delete(i.brokerConfigs, c.ID)
	}
	// It will not report any more what it has removed.
	for t := range i.DeletedTopics() {
		i.purged(t, c.ID)
	}
	return Result{}
}

func (c *RaiseFeatureLevel) check(i *Image) error {
	if c.Level <= i.featureLevel {
		return protocol.Errorf(kerr.InvalidUpdateVersion, "the cluster is at feature level %d already, which only goes up", i.featureLevel)
	}
	for _, n := range i.nodes {
		if c.Level < n.MinFeatureLevel || c.Level > n.MaxFeatureLevel {
			return protocol.Errorf(kerr.InvalidUpdateVersion,
				"node %d runs feature levels %d to %d, not %d: upgrade it first", n.ID, n.MinFeatureLevel, n.MaxFeatureLevel, c.Level)
		}
	}
	return nil
}

func (c *RaiseFeatureLevel) validate(*Image) error { return nil }

func (c *RaiseFeatureLevel) apply(i *Image) Result {
	if i.featureLevel < QueueEntriesLevel && c.Level >= QueueEntriesLevel {
		i.beginBackfill()
	}
	i.featureLevel = c.Level
	return Result{}
}
