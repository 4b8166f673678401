package cluster

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/protocol"
)

// TopicSpec is a topic as a client asks for it.
type TopicSpec struct {
	Name string
	// Partitions and ReplicationFactor are −1 for the broker's defaults, and if
	// Assignment is given.
	Partitions        int32
	ReplicationFactor int16
	// Assignment places the replicas by hand; empty leaves it to Place.
	Assignment []PartitionReplicas
	Configs    map[string]string
	Internal   bool
}

// PartitionReplicas names the nodes of a partition's replicas, the preferred
// leader first.
type PartitionReplicas struct {
	Partition int32
	Nodes     []int32
}

// Defaults are used for what a client leaves open: num.partitions and
// default.replication.factor. They also have the limits of the cluster.
type Defaults struct {
	Partitions        int32
	ReplicationFactor int16
	Limits            Limits
	// Away reports whether a node is not to be seen at the moment. New replicas go to
	// others if there are enough. nil means that no node is away.
	Away func(node int32) bool
}

// NewCreateTopic makes the command for a client's request. It fills in defaults, places
// the replicas, and validates everything against the image. Errors are those of
// CreateTopics (KIP-4).
func NewCreateTopic(i *Image, id TopicID, timeMs int64, spec TopicSpec, d Defaults) (*CreateTopic, error) {
	if err := nameError(spec.Name); err != nil {
		return nil, err
	}
	if i.Topic(spec.Name) != nil {
		return nil, protocol.Errorf(kerr.TopicAlreadyExists, "Topic '%s' already exists.", spec.Name)
	}
	assignment, err := assign(i, spec, d)
	if err != nil {
		return nil, err
	}
	kept, _, err := configs.WithoutIgnored(spec.Configs)
	if err != nil {
		return nil, invalidConfig(err)
	}
	c := &CreateTopic{
		Name: spec.Name, ID: id, Assignment: assignment, Configs: kept,
		Internal: spec.Internal, TimeMs: timeMs, Limits: d.Limits,
	}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

func assign(i *Image, spec TopicSpec, d Defaults) ([][]int32, error) {
	if len(spec.Assignment) > 0 {
		return manualAssignment(spec)
	}
	partitions, factor := spec.Partitions, spec.ReplicationFactor
	if partitions == -1 {
		partitions = d.Partitions
	}
	if factor == -1 {
		factor = d.ReplicationFactor
	}
	if partitions < 1 {
		return nil, protocol.Errorf(kerr.InvalidPartitions,
			"Number of partitions was set to an invalid non-positive value: %d. -1 stands for the broker's default", partitions)
	}
	if factor < 1 {
		return nil, protocol.Errorf(kerr.InvalidReplicationFactor,
			"Replication factor must be larger than 0, or -1 to use the default value: it is %d", factor)
	}
	if err := i.addedPartitionsError(int(partitions), d.Limits); err != nil {
		return nil, err
	}
	return place(i, kindOf(spec.Configs), nil, int(partitions), int(factor), d.Away)
}

func manualAssignment(spec TopicSpec) ([][]int32, error) {
	if spec.Partitions != -1 || spec.ReplicationFactor != -1 {
		return nil, protocol.Errorf(kerr.InvalidRequest,
			"a topic with an assignment of replicas must leave the number of partitions and the replication factor at -1")
	}
	assignment := make([][]int32, len(spec.Assignment))
	for _, p := range spec.Assignment {
		if p.Partition < 0 || int(p.Partition) >= len(assignment) {
			return nil, protocol.Errorf(kerr.InvalidReplicaAssignment,
				"the assignment names partition %d: its %d partitions must be numbered from 0 without gaps", p.Partition, len(assignment))
		}
		if assignment[p.Partition] != nil {
			return nil, protocol.Errorf(kerr.InvalidReplicaAssignment, "the assignment names partition %d twice", p.Partition)
		}
		assignment[p.Partition] = append([]int32{}, p.Nodes...)
	}
	return assignment, nil
}

// NewCreatePartitions makes the command that gives a topic count partitions. The new ones
// are placed as assignment says, or by Place if it is empty. Of the defaults it uses Away
// and the limits. Errors are those of CreatePartitions (KIP-195).
func NewCreatePartitions(i *Image, topic *Topic, count int32, assignment [][]int32, d Defaults) (*CreatePartitions, error) {
	have := len(topic.Partitions)
	added := int(count) - have
	switch {
	case added < 0:
		return nil, protocol.Errorf(kerr.InvalidPartitions,
			"The topic %s currently has %d partition(s); %d would not be an increase.", topic.Name, have, count)
	case added == 0:
		return nil, protocol.Errorf(kerr.InvalidPartitions, "Topic already has %d partition(s).", have)
	case len(assignment) > 0 && len(assignment) != added:
		return nil, protocol.Errorf(kerr.InvalidReplicaAssignment,
			"%d partitions are added to topic %q, the assignment names %d", added, topic.Name, len(assignment))
	}
	if err := i.addedPartitionsError(added, d.Limits); err != nil {
		return nil, err
	}
	factor := len(topic.Partitions[0].Wanted())
	if len(assignment) == 0 {
		placed, err := place(i, topic.kind(), topic.Partitions, added, factor, d.Away)
		if err != nil {
			return nil, err
		}
		assignment = placed
	} else if err := i.assignmentError(assignment); err != nil {
		return nil, err
	} else if len(assignment[0]) != factor {
		return nil, protocol.Errorf(kerr.InvalidReplicaAssignment,
			"the assignment names %d replicas a partition, topic %q has %d", len(assignment[0]), topic.Name, factor)
	}
	c := &CreatePartitions{ID: topic.ID, From: int32(have), Assignment: assignment, Limits: d.Limits}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

// NewAlterTopicConfigs makes the command that changes a topic's configs, for AlterConfigs
// (replace) and IncrementalAlterConfigs (KIP-339). Lists that are appended to or
// subtracted from begin with the broker's configs. An unknown name or a wrong value is
// INVALID_CONFIG. [configs.Ignored] ones are left out of the command.
func NewAlterTopicConfigs(i *Image, topic *Topic, replace bool, ops []ConfigOp, broker configs.BrokerConfig) (*AlterTopicConfigs, error) {
	kept, err := withoutIgnored(ops)
	if err != nil {
		return nil, invalidConfig(err)
	}
	c := &AlterTopicConfigs{ID: topic.ID, Replace: replace, Ops: kept}
	for n := range c.Ops {
		if d := configs.Lookup(configs.Topic, c.Ops[n].Name); d != nil {
			c.Ops[n].Default = broker.Governing(d).Value
		}
	}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

// withoutIgnored returns a copy of ops without those that set an ignored config. Deleting one needs no
// care, because any unknown name can be deleted.
func withoutIgnored(ops []ConfigOp) (kept []ConfigOp, _ error) {
	for _, op := range ops {
		if d := configs.Ignored(op.Name); d == nil || op.Kind != ConfigSet {
			kept = append(kept, op)
		} else if _, err := configs.Parse(d, op.Value); err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// NewAlterBrokerConfigs makes the command that changes the dynamic configs of a node, or
// with [AllNodes] those of all. An unknown name, a read-only config or a wrong value is
// INVALID_CONFIG.
func NewAlterBrokerConfigs(i *Image, node int32, replace bool, ops []ConfigOp) (*AlterBrokerConfigs, error) {
	c := &AlterBrokerConfigs{Node: node, Replace: replace, Ops: slices.Clone(ops)}
	for n := range c.Ops {
		if d := configs.Lookup(configs.Broker, c.Ops[n].Name); d != nil {
			c.Ops[n].Default = d.Default
		}
	}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

// NewAlterGroupConfigs makes the command that changes a group's configs. An unknown name
// or a wrong value is INVALID_CONFIG.
func NewAlterGroupConfigs(i *Image, group string, replace bool, ops []ConfigOp) (*AlterGroupConfigs, error) {
	c := &AlterGroupConfigs{Group: group, Replace: replace, Ops: slices.Clone(ops)}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

// NewReassignPartitions makes the command for a client's request, with the items that can
// be taken. It returns one error for each item, in their order, which is nil if the item
// is in the command. The command is nil if no item can be taken. Errors are those of
// AlterPartitionReassignments (KIP-455).
func NewReassignPartitions(i *Image, items []Reassignment, keepFactor bool) (*ReassignPartitions, []error) {
	c := &ReassignPartitions{KeepFactor: keepFactor}
	errs := make([]error, len(items))
	for at, item := range items {
		p := i.TopicByID(item.Topic).partition(item.Partition)
		errs[at] = item.check(i, p, keepFactor)
		if errs[at] == nil {
			errs[at] = i.drainingError(item, p)
		}
		if errs[at] == nil {
			c.Items = append(c.Items, item)
		}
	}
	if len(c.Items) == 0 {
		return nil, errs
	}
	return c, errs
}

// drainingError refuses to bring a replica to a node that is being emptied.
func (i *Image) drainingError(item Reassignment, p *PartitionMeta) error {
	for _, id := range item.Nodes {
		if _, there := p.On(id); !there && i.Draining(id) {
			return protocol.Errorf(kerr.InvalidReplicaAssignment,
				"the new replicas of partition %d name node %d, which is being emptied (node.draining=true)", item.Partition, id)
		}
	}
	return nil
}

// finder returns the definition of a config that may be changed.
type finder func(name string) (*configs.Definition, error)

func topicOps(name string) (*configs.Definition, error) { return configs.Find(configs.Topic, name) }

func groupOps(name string) (*configs.Definition, error) { return configs.Find(configs.Group, name) }

func brokerOps(node int32) finder {
	return func(name string) (*configs.Definition, error) {
		d, err := configs.Find(configs.Broker, name)
		if err != nil {
			return nil, err
		}
		if err := d.CanSet(node == AllNodes); err != nil {
			return nil, protocol.Errorf(kerr.InvalidConfig, "Cannot update these configs dynamically: [%s]: %v", name, err)
		}
		return d, nil
	}
}

// opsError returns why the operations cannot be: INVALID_REQUEST for a name
// that comes twice, INVALID_CONFIG for the rest.
func opsError(ops []ConfigOp, find finder) error {
	seen := make(map[string]struct{}, len(ops))
	for _, op := range ops {
		if _, twice := seen[op.Name]; twice {
			return protocol.Errorf(kerr.InvalidRequest, "config %q is named twice", op.Name)
		}
		seen[op.Name] = struct{}{}
		d, err := find(op.Name)
		if unknown := (*configs.UnknownError)(nil); op.Kind == ConfigDelete && errors.As(err, &unknown) {
			continue
		}
		if err != nil {
			return invalidConfig(err)
		}
		if (op.Kind == ConfigAppend || op.Kind == ConfigSubtract) && d.Type != configs.List {
			return protocol.Errorf(kerr.InvalidConfig,
				"config %s is a %s: only lists can be appended to and subtracted from", d.Name, d.Type)
		}
	}
	return nil
}

func configsError(overrides map[string]string) error {
	return invalidConfig(configs.ValidateTopic(overrides))
}

func brokerConfigsError(set map[string]string) error {
	return invalidConfig(configs.ValidateAll(configs.Broker, set))
}

// invalidConfig is INVALID_CONFIG with err's reason.
func invalidConfig(err error) error {
	if err == nil {
		return nil
	}
	if protocolError := (*protocol.Error)(nil); errors.As(err, &protocolError) {
		return err
	}
	text := err.Error()
	var value *configs.ValueError
	var unknown *configs.UnknownError
	switch {
	case errors.As(err, &value):
		text = value.ToClients()
	case errors.As(err, &unknown):
		text = unknown.ToClients()
	}
	return protocol.Errorf(kerr.InvalidConfig, "%s", text)
}
