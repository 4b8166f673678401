package queueapi

import (
	"context"
	"iter"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

type (
	// Definition is a value that a gateway keeps in the metadata.
	Definition = cluster.Definition
	// Change writes or removes one Definition.
	Change = cluster.DefinitionChange
	// Owner is an object, such as a queue or a topic, whose deletion also deletes its definitions. Package cluster has
	// the constructors.
	Owner = cluster.Owner
)

// Definitions is an immutable snapshot of the metadata, for gateways. Two values are equal if nothing has changed
// between them. It is not filtered by permissions, so a gateway must call [Service.Allow] before it shows any of
// it.
type Definitions struct{ image *cluster.Image }

// Definitions returns this node's latest snapshot, which may lag behind other nodes.
func (s *Service) Definitions() Definitions { return Definitions{s.queues.Image()} }

// Ancestry lists the topics from which a mirror's records were copied.
type Ancestry = mirrorwire.Ancestry

// Ancestry is empty for a topic that never was a mirror.
func (d Definitions) Ancestry(topic string) Ancestry { return catalog.Ancestry(d.image, topic) }

// CatchUp returns a snapshot with every change that any node had confirmed before the call. In a cluster this
// costs one replicated write, which concurrent callers share.
func (s *Service) CatchUp(ctx context.Context) (Definitions, error) {
	image, err := s.queues.CurrentImage(ctx)
	return Definitions{image}, classify(err, Unavailable)
}

// Recent waits until Definitions includes every change that Define has confirmed on any node. It usually returns
// at once, so a gateway can call it before it routes each message. It fails if the metadata has no leader.
func (s *Service) Recent(ctx context.Context) error {
	return classify(s.queues.Recent(ctx), Unavailable)
}

// Spread extends the guarantee of Recent, on all nodes, to the metadata that this node has now. Define does this
// for its own changes.
func (s *Service) Spread(ctx context.Context) { s.queues.Spread(ctx) }

// Changed returns a channel that is closed when a newer snapshot may be available. Call it before Definitions, so
// that no change is missed.
func (s *Service) Changed() <-chan struct{} { return s.queues.Changed() }

// ThisRun returns this node's id, and an Owner whose definitions are deleted when the node restarts or is removed.
func (s *Service) ThisRun() (int32, Owner) {
	id := s.queues.NodeID()
	if n := s.queues.Image().Node(id); n != nil {
		return id, cluster.RunOwner(n)
	}
	return id, ""
}

// Hold returns the cluster's hold, which suspends some activities after a restore.
func (d Definitions) Hold() cluster.Hold { return d.image.Hold() }

// IsMirror reports whether a topic is a mirror, whose jobs still belong to another cluster.
func (d Definitions) IsMirror(topic string) bool { return d.image.IsMirror(topic) }

// AwaitResume waits until the cluster has no hold. It returns false if ctx ends first. A new hold can begin
// at any time.
func (s *Service) AwaitResume(ctx context.Context) bool {
	for {
		changed := s.Changed()
		if s.Definitions().Hold() == cluster.NoHold {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// Get returns the definition with a key. If there is none, its Version is 0.
func (d Definitions) Get(key string) (Definition, bool) { return d.image.Definition(key) }

// Prefix yields the definitions whose keys begin with text, in key order.
func (d Definitions) Prefix(text string) iter.Seq2[string, Definition] {
	return d.image.Definitions(text)
}

// OwnedBy yields the keys of an owner's definitions.
func (d Definitions) OwnedBy(o Owner) iter.Seq[string] { return d.image.DefinitionsOf(o) }

// ChangedSince yields the keys that were written or removed after the snapshot earlier. A zero snapshot counts as empty.
func (d Definitions) ChangedSince(earlier Definitions) iter.Seq[string] {
	return d.image.DefinitionsChangedSince(earlier.image)
}

// Topic returns a topic, or nil.
func (d Definitions) Topic(name string) *cluster.Topic { return d.image.Topic(name) }

// TopicsFrom yields the topics in name order, starting at name.
func (d Definitions) TopicsFrom(name string) iter.Seq[*cluster.Topic] {
	return d.image.TopicsFrom(name)
}

// Config returns a queue's effective configs, including the defaults.
func (s *Service) Config(q Queue) configs.ShareGroupConfig { return s.queues.QueueConfig(q) }

// Operation is a kind of call that needs permissions.
type Operation = queue.Operation

// The operations. gatewayNeeds in package broker has the permissions for each.
const (
	OpPublish   = queue.OpPublish // also required on the target of a route
	OpTake      = queue.OpTake
	OpDiscard   = queue.OpDiscard
	OpCount     = queue.OpCount
	OpDescribe  = queue.OpDescribe
	OpCreate    = queue.OpCreate
	OpConfigure = queue.OpConfigure
	OpDelete    = queue.OpDelete
	OpRead      = queue.OpRead // required on the source of a route

	OpDescribeCluster = queue.OpDescribeCluster
	OpAlterCluster    = queue.OpAlterCluster
)

// Need is an operation on a queue that must be authorized. An AMQP exchange or an SNS topic uses the ACLs of a
// queue with the same [Name].
type Need struct {
	Op Operation
	Queue
}

// Allow returns an error unless the caller may perform all of the operations. A denial is written to the audit log.
func (s *Service) Allow(c Caller, needs ...Need) error {
	for _, n := range needs {
		if err := s.gate.Allow(c, n.Op, n.Topic, n.Group); err != nil {
			return classify(err, Denied)
		}
	}
	return nil
}

// May is like Allow, but does not audit a denial. Use it to filter lists.
func (s *Service) May(c Caller, n Need) bool { return s.gate.May(c, n.Op, n.Topic, n.Group) }

// Define authorizes needs, and applies the changes atomically. It returns their version once every live node has
// them. The error is [Outdated] if a version is not the expected one, and [NotFound] if an owner is missing. In
// both cases this node's Definitions already include the conflicting change.
//
// needs may be empty only for a gateway's own housekeeping, such as removing an expired queue's entry.
func (s *Service) Define(ctx context.Context, c Caller, needs []Need, changes ...Change) (version uint64, err error) {
	if err := s.begin(); err != nil {
		return 0, err
	}
	defer s.calls.Done()
	if err := s.Allow(c, needs...); err != nil {
		return 0, err
	}
	if len(needs) > 0 {
		changes = s.Charged(c, changes...)
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	if version, err = s.queues.Define(ctx, changes); err == nil && len(needs) > 0 {
		s.gate.Defined(c, changes)
	}
	return version, classify(err, Unavailable)
}

// Audit records c in the audit log as the author of changes that a gateway has made as [Itself].
func (s *Service) Audit(c Caller, changes ...Change) { s.gate.Defined(c, changes) }
