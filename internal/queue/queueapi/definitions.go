package queueapi

import (
	"context"
	"iter"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

type (
	// Definition is a value that a gateway keeps in the metadata.
	Definition = cluster.Definition
	// Change writes or removes one Definition.
	Change = cluster.DefinitionChange
	// Owner is something that takes its definitions along when it goes. Package cluster makes them.
	Owner = cluster.Owner
)

// Definitions is what gateways see of the metadata at one moment. It never changes, and two values
// are equal if nothing has changed between them. It is not filtered by rights: a gateway calls
// [Service.Allow] before it shows any of it.
type Definitions struct{ image *cluster.Image }

// Definitions returns the newest ones that this node has.
func (s *Service) Definitions() Definitions { return Definitions{inner(s).Image()} }

// Ancestry lists the topics from which a mirror's records were copied.
type Ancestry = mirrorwire.Ancestry

// Ancestry is empty for a topic that never was a mirror.
func (d Definitions) Ancestry(topic string) Ancestry { return catalog.Ancestry(d.image, topic) }

// CatchUp returns definitions with all changes that any node had confirmed before the call. In a
// cluster that costs a write to a majority's disks, which callers at the same time share.
func (s *Service) CatchUp(ctx context.Context) (Definitions, error) {
	image, err := inner(s).CurrentImage(ctx)
	return Definitions{image}, classify(err, Unavailable)
}

// Recent returns when Definitions has all changes that Define has confirmed on any node. It mostly costs
// nothing, so a gateway calls it before it routes a message. It fails if the metadata has no leader.
func (s *Service) Recent(ctx context.Context) error {
	return classify(inner(s).Recent(ctx), Unavailable)
}

// Spread makes what this node has now count for Recent on all nodes, as Define does with its changes.
func (s *Service) Spread(ctx context.Context) { inner(s).Spread(ctx) }

// Changed returns a channel that is closed when Definitions may return newer ones. Call it before
// Definitions, so that no change is missed.
func (s *Service) Changed() <-chan struct{} { return inner(s).Changed() }

// ThisRun returns this node's id, and the owner that goes when the node starts again or is removed.
func (s *Service) ThisRun() (int32, Owner) {
	id := inner(s).NodeID()
	if n := inner(s).Image().Node(id); n != nil {
		return id, cluster.RunOwner(n)
	}
	return id, ""
}

// Hold returns what a restored cluster does not do yet.
func (d Definitions) Hold() cluster.Hold { return d.image.Hold() }

// IsMirror reports whether a topic's jobs are still those of another cluster.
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

// Prefix walks the definitions whose keys begin with a text, by ascending key.
func (d Definitions) Prefix(text string) iter.Seq2[string, Definition] {
	return d.image.Definitions(text)
}

// OwnedBy walks the keys of an owner's definitions.
func (d Definitions) OwnedBy(o Owner) iter.Seq[string] { return d.image.DefinitionsOf(o) }

// ChangedSince yields the keys that were written or removed since. The zero value has no definitions.
func (d Definitions) ChangedSince(earlier Definitions) iter.Seq[string] {
	return d.image.DefinitionsChangedSince(earlier.image)
}

// Topic returns a topic, or nil.
func (d Definitions) Topic(name string) *cluster.Topic { return d.image.Topic(name) }

// TopicsFrom walks the topics whose names are not below one, by ascending name.
func (d Definitions) TopicsFrom(name string) iter.Seq[*cluster.Topic] {
	return d.image.TopicsFrom(name)
}

// Config returns all configs of a queue as they count now, with the defaults.
func (s *Service) Config(q Queue) configs.ShareGroupConfig { return inner(s).QueueConfig(q) }

// Operation is a kind of call that needs rights.
type Operation = queue.Operation

// The operations. gatewayNeeds in package broker has the rights for each.
const (
	OpPublish   = queue.OpPublish // also the target of a route
	OpTake      = queue.OpTake
	OpDiscard   = queue.OpDiscard
	OpCount     = queue.OpCount
	OpDescribe  = queue.OpDescribe
	OpCreate    = queue.OpCreate
	OpConfigure = queue.OpConfigure
	OpDelete    = queue.OpDelete
	OpRead      = queue.OpRead // the source of a route

	OpDescribeCluster = queue.OpDescribeCluster
	OpAlterCluster    = queue.OpAlterCluster
)

// Need is an operation on a queue. An exchange or a topic of SNS has the ACLs of the queue that its
// [Name] would have.
type Need struct {
	Op Operation
	Queue
}

// Allow returns why a caller may not do all of the operations, or nil. A refusal is audited.
func (s *Service) Allow(c Caller, needs ...Need) error {
	for _, n := range needs {
		if err := s.gate.Allow(c, n.Op, n.Topic, n.Group); err != nil {
			return classify(err, Denied)
		}
	}
	return nil
}

// May is Allow for the entries of a list, where a refusal is no event.
func (s *Service) May(c Caller, n Need) bool { return s.gate.May(c, n.Op, n.Topic, n.Group) }

// Define applies all changes or none, if the caller may do all that needs names. It returns their
// version when every living node has them. The error is [Outdated] if a version is not as expected, and
// [NotFound] if an owner is missing; this node's Definitions then show why.
//
// needs is empty only for what a gateway does by itself, such as removing an expired queue's entry.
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
	if version, err = inner(s).Define(ctx, changes); err == nil && len(needs) > 0 {
		s.gate.Defined(c, changes)
	}
	return version, classify(err, Unavailable)
}

// Audit notes a caller as the author of definitions that a gateway has changed with a queue of [Itself].
func (s *Service) Audit(c Caller, changes ...Change) { s.gate.Defined(c, changes) }
