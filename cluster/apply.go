package cluster

import (
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/tree"
)

func (c *BootstrapCluster) apply(i *Image) Result {
	i.clusterID, i.featureLevel, i.createdMs = c.ClusterID, c.FeatureLevel, c.TimeMs
	return Result{}
}

func (c *RegisterNode) apply(i *Image) Result {
	n := c.Node
	n.Incarnation, n.replicas, n.leaders, n.hosted = i.lastIncarnation(n.ID)+1, 0, 0, 0
	n.byKind = [topicKinds]load{}
	at, known := i.findNode(n.ID)
	if known {
		old := i.nodes[at]
		i.dropOwned(RunOwner(old))
		n.replicas, n.leaders, n.hosted = old.replicas, old.leaders, old.hosted
		n.byKind = old.byKind
		i.nodes = slices.Clone(i.nodes)
		i.nodes[at] = &n
		if old.Directory != n.Directory {
			i.renewReplicas(n.ID)
		}
	} else {
		i.nodes = slices.Insert(slices.Clone(i.nodes), at, &n)
	}
	return Result{}
}

func (c *CreateTopic) apply(i *Image) Result {
	t := &Topic{
		Name: c.Name, ID: c.ID, Internal: c.Internal, CreatedMs: c.TimeMs,
		Partitions: newPartitions(nil, c.Assignment),
		Configs:    maps.Clone(c.Configs),
	}
	i.addTopic(t)
	return Result{Topic: t}
}

// newPartitions returns the partitions with those added that the assignment
// names.
func newPartitions(have []PartitionMeta, assignment [][]int32) []PartitionMeta {
	replicas := 0
	for _, ids := range assignment {
		replicas += len(ids)
	}
	room := make([]Replica, 0, replicas)
	partitions := append(make([]PartitionMeta, 0, len(have)+len(assignment)), have...)
	for _, ids := range assignment {
		first := len(room)
		for _, id := range ids {
			room = append(room, Replica{Node: id, Incarnation: 1})
		}
		replicas := room[first:len(room):len(room)]
		partitions = append(partitions, PartitionMeta{Replicas: replicas, Founders: replicas, Incarnations: 1})
	}
	return partitions
}

// addTopic and removeTopic keep all that the image derives from its topics.
func (i *Image) addTopic(t *Topic) {
	i.topics = tree.With(i.topics, t.Name, t)
	i.topicIDs = tree.With(i.topicIDs, t.ID, t)
	i.folded = tree.With(i.folded, foldName(t.Name), t)
	i.countReplicas(t.kind(), t.Partitions, 1)
}

func (i *Image) removeTopic(t *Topic) {
	i.topics = tree.Without(i.topics, t.Name)
	i.topicIDs = tree.Without(i.topicIDs, t.ID)
	i.folded = tree.Without(i.folded, foldName(t.Name))
	i.countReplicas(t.kind(), t.Partitions, -1)
}

// changeTopic puts a changed topic in the old one's place.
func (i *Image) changeTopic(t *Topic) {
	i.folded = tree.With(i.folded, foldName(t.Name), t)
	i.topics = tree.With(i.topics, t.Name, t)
	i.topicIDs = tree.With(i.topicIDs, t.ID, t)
}

// countReplicas adds to (or, with −1, takes from) what the nodes hold.
func (i *Image) countReplicas(kind topicKind, partitions []PartitionMeta, sign int) {
	i.ownNodes()
	i.partitions += sign * len(partitions)
	i.tally(kind, partitions, sign)
}

// ownNodes makes the image's nodes its own, to be changed by tally.
func (i *Image) ownNodes() {
	nodes := make([]*Node, len(i.nodes))
	for at, n := range i.nodes {
		clone := *n
		nodes[at] = &clone
	}
	i.nodes = nodes
}

// tally counts on nodes that the image shares with no other. No rule lets a
// replica's node be unknown, but a snapshot's bytes might.
func (i *Image) tally(kind topicKind, partitions []PartitionMeta, sign int) {
	for _, p := range partitions {
		for at, r := range p.Wanted() {
			if n := i.Node(r.Node); n != nil {
				n.replicas += sign
				n.byKind[kind].replicas += sign
				if at == 0 {
					n.leaders += sign
					n.byKind[kind].leaders += sign
				}
			}
		}
		for _, r := range p.Hosts() {
			if n := i.Node(r.Node); n != nil {
				n.hosted += sign
			}
		}
	}
}

func (c *DeleteTopic) apply(i *Image) Result {
	t := i.TopicByID(c.ID)
	i.removeTopic(t)
	i.dropOwned(TopicOwner(t.ID))
	if t.Name == offsetsTopic {
		i.queues.backfill = nil // its groups are gone
	}
	gone := &DeletedTopic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions)), DeletedMs: c.TimeMs}
	pending := make(map[int32]struct{})
	for _, p := range t.Partitions {
		for _, r := range p.Hosts() {
			pending[r.Node] = struct{}{}
		}
	}
	gone.Pending = slices.Sorted(maps.Keys(pending))
	i.deleted = tree.With(i.deleted, gone.ID, gone)
	return Result{}
}

// apply of TopicPurged does nothing for what is purged already: a node may
// report twice.
func (c *TopicPurged) apply(i *Image) Result {
	if t := i.Deleted(c.ID); t != nil {
		i.purged(t, c.Node)
	}
	return Result{}
}

// purged takes the node from those that have to remove the topic's files.
func (i *Image) purged(t *DeletedTopic, node int32) {
	if !slices.Contains(t.Pending, node) {
		return
	}
	if len(t.Pending) == 1 {
		i.deleted = tree.Without(i.deleted, t.ID)
		return
	}
	left := *t
	left.Pending = slices.DeleteFunc(slices.Clone(t.Pending), func(id int32) bool { return id == node })
	i.deleted = tree.With(i.deleted, t.ID, &left)
}

func (c *CreatePartitions) apply(i *Image) Result {
	old := i.TopicByID(c.ID)
	t := *old
	t.Partitions = newPartitions(old.Partitions, c.Assignment)
	i.changeTopic(&t)
	i.countReplicas(t.kind(), t.Partitions[len(old.Partitions):], 1)
	return Result{}
}

func (c *AlterTopicConfigs) apply(i *Image) Result {
	old := i.TopicByID(c.ID)
	t := *old
	altered, _ := i.alterOwn(setting.LayersKey(t.Name, ""), t.Configs, c.Replace, c.Ops)
	if !maps.Equal(t.Configs, altered) {
		t.Configs = altered
		t.ConfigVersion++
	}
	if t.kind() != old.kind() {
		i.countReplicas(old.kind(), t.Partitions, -1)
		i.countReplicas(t.kind(), t.Partitions, 1)
	}
	i.changeTopic(&t)
	return Result{}
}

func (c *AlterBrokerConfigs) apply(i *Image) Result {
	altered := alter(i.dynamic(c.Node), c.Replace, c.Ops)
	if c.Node == AllNodes {
		i.brokerDefaults = altered
		return Result{}
	}
	i.brokerConfigs = maps.Clone(i.brokerConfigs)
	if altered == nil {
		delete(i.brokerConfigs, c.Node)
		return Result{}
	}
	if i.brokerConfigs == nil {
		i.brokerConfigs = make(map[int32]map[string]string)
	}
	i.brokerConfigs[c.Node] = altered
	return Result{}
}

func (c *AlterGroupConfigs) apply(i *Image) Result {
	c.alterQueues(i)
	if altered := alter(i.GroupConfigs(c.Group), c.Replace, c.Ops); altered == nil {
		i.groupConfigs = tree.Without(i.groupConfigs, c.Group)
	} else {
		i.groupConfigs = tree.With(i.groupConfigs, c.Group, altered)
	}
	return Result{}
}

func (c *AllocateProducerIDs) apply(i *Image) Result {
	block := ProducerIDBlock{First: i.nextProducerID, Count: c.Count}
	i.nextProducerID += int64(c.Count)
	return Result{ProducerIDs: block}
}

// alterOwn applies operations to the own configs of a queue or a topic, and returns those that are then in effect. The
// two differ under a policy. key is that of the setting.Layers, which no cluster has below feature level 11.
func (i *Image) alterOwn(key string, have map[string]string, replace bool, ops []ConfigOp) (after map[string]string, changed bool) {
	d, found := i.Definition(key)
	if !found {
		after = alter(have, replace, ops)
		return after, !maps.Equal(have, after)
	}
	layers := setting.ParseLayers(d.Value)
	own := layers.Own(have)
	altered := alter(own, replace, ops)
	if maps.Equal(own, altered) {
		return have, false
	}
	after, layers = layers.Changed(own, altered)
	i.changeDefinition((d.Version+2)|1, &DefinitionChange{Key: key, Value: layers.Value(), Owners: d.Owners}) // a version is never 0
	return after, true
}

// alter returns the configs after the operations; nil where none is left.
func alter(have map[string]string, replace bool, ops []ConfigOp) map[string]string {
	after := make(map[string]string, len(have)+len(ops))
	maps.Copy(after, have)
	if replace {
		keep := make(map[string]struct{}, len(ops))
		for _, op := range ops {
			keep[op.Name] = struct{}{}
		}
		maps.DeleteFunc(after, func(name, _ string) bool { _, ok := keep[name]; return !ok })
	}
	for _, op := range ops {
		switch op.Kind {
		case ConfigSet:
			after[op.Name] = op.Value
		case ConfigDelete:
			delete(after, op.Name)
		case ConfigAppend, ConfigSubtract:
			list, ok := after[op.Name]
			if !ok {
				list = op.Default
			}
			after[op.Name] = alterList(list, op)
		}
	}
	if len(after) == 0 {
		return nil
	}
	return after
}

func alterList(list string, op ConfigOp) string {
	items := splitItems(list)
	change := splitItems(op.Value)
	if op.Kind == ConfigSubtract {
		drop := make(map[string]struct{}, len(change))
		for _, item := range change {
			drop[item] = struct{}{}
		}
		items = slices.DeleteFunc(items, func(item string) bool { _, ok := drop[item]; return ok })
		return strings.Join(items, ",")
	}
	have := make(map[string]struct{}, len(items)+len(change))
	for _, item := range items {
		have[item] = struct{}{}
	}
	for _, item := range change {
		if _, ok := have[item]; !ok {
			have[item] = struct{}{}
			items = append(items, item)
		}
	}
	return strings.Join(items, ",")
}

// splitItems splits at commas, without blanks around items and empty items.
func splitItems(list string) []string {
	var items []string
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}
