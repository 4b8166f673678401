package queueapi

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Soon is how far WouldRemove looks ahead.
const Soon = sharehub.Soon

// maxListed limits how many queues and topics are listed individually in queuewire.Removals.
const maxListed = 20

// With returns the snapshot that would result from the commands. It does not change the metadata.
func (d Definitions) With(steps ...cluster.Command) (Definitions, error) {
	p := catalog.NewPlan(d.image)
	for _, step := range steps {
		p.Add(step)
	}
	return Definitions{p.Image}, classify(p.Err, Invalid)
}

// Defined is With for changes of definitions.
func (d Definitions) Defined(changes ...Change) (Definitions, error) {
	p := catalog.NewPlan(d.image)
	p.Define(changes...)
	return Definitions{p.Image}, classify(p.Err, Invalid)
}

// WithoutQueue is With for the deletion of a queue. If orTopic is set, the topic is deleted too, unless it has another queue.
func (d Definitions) WithoutQueue(e Entry, orTopic bool) (Definitions, error) {
	if !e.Works() || e.Version == 0 {
		return d, nil
	}
	p := catalog.NewPlan(d.image)
	p.Delete(e, true)
	if orTopic && len(slices.Collect(p.Image.QueuesOfTopic(e.Topic))) == 0 {
		p.Image = p.Image.With(&cluster.DeleteTopic{ID: e.Log.ID})
	}
	return Definitions{p.Image}, classify(p.Err, Invalid)
}

// SameQueues reports whether both snapshots have identical queues and topics.
func (d Definitions) SameQueues(other Definitions) bool {
	for range d.image.QueuesChangedSince(other.image) {
		return false
	}
	for range d.image.TopicsChangedSince(other.image) {
		return false
	}
	return true
}

// Reconfigured is With for a change of [Service.Reconfigure].
func (d Definitions) Reconfigured(change Reconfiguration) Definitions {
	after := draft(d)
	change.addTo(&after)
	return Definitions(after)
}

// draft applies commands to a snapshot without validating them. Validation would multiply the cost for each queue
// that a policy matches.
type draft Definitions

func (d *draft) Add(step cluster.Command) { d.image = d.image.With(step) }

func (d *draft) Define(changes ...Change) {
	d.Add(&cluster.Define{ID: rand.Uint64() | 1, Changes: changes})
}

// WithQueue returns the snapshot that would result from Create. It requires the same permissions.
func (s *Service) WithQueue(ctx context.Context, c Caller, base Definitions, spec queuewire.Spec) (Definitions, error) {
	ctx, end, err := s.beginChange(ctx, spec.Queue)
	if err != nil {
		return base, err
	}
	defer end()
	if err := cmp.Or(checkSpec(&spec), s.Allow(c, Need{OpCount, spec.Queue})); err != nil {
		return base, err
	}
	spec.DryRun = true
	m := &queuePlanner{Plan: catalog.NewPlan(base.image), s: s, caller: c, d: Declaration{Spec: spec}}
	err = m.plan(ctx)
	return Definitions{m.Image}, classify(cmp.Or(m.Err, err), Unavailable)
}

// GatewayRemovals counts what a gateway itself would remove after a change, such as unused queues. It also says
// which dead letters it would drop.
type GatewayRemovals func(ctx context.Context, before, after Definitions) ([]queuewire.Removal, DeadEnds)

// DeadEnds names the queues whose dead letters reach no queue.
type DeadEnds = queue.DeadEnds

// SetGatewayRemovals registers a gateway's function, whose counts WouldRemove then includes.
func (s *Service) SetGatewayRemovals(count GatewayRemovals) { s.gatewayRemovals.Store(&count) }

// WouldRemove is EffectOf for a change that cannot turn delays off. It returns nil if nothing would be removed.
func (s *Service) WouldRemove(ctx context.Context, c Caller, before, after Definitions) *queuewire.Removals {
	return s.EffectOf(ctx, c, before, after).Removes
}

// EffectOf counts the jobs and records that a metadata change would remove or run early. Call it only for a caller
// who may make the change, because the totals cover all queues. Only the queues and topics that the caller may
// describe are listed by name.
func (s *Service) EffectOf(ctx context.Context, c Caller, before, after Definitions) queuewire.Effect {
	if before == after {
		return queuewire.Effect{}
	}
	var fromGateway []queuewire.Removal
	var ends DeadEnds
	if count := s.gatewayRemovals.Load(); count != nil {
		fromGateway, ends = (*count)(ctx, before, after)
	}
	effect := s.queues.EffectOf(ctx, before.image, after.image, ends)
	return queuewire.Effect{Removes: s.sumRemovals(c, append(effect.Removed, fromGateway...)), RunsEarly: s.sumRemovals(c, effect.Early)}
}

func (s *Service) sumRemovals(c Caller, all []queuewire.Removal) *queuewire.Removals {
	if len(all) == 0 {
		return nil
	}
	slices.SortStableFunc(all, func(a, b queuewire.Removal) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	sum, seen := &queuewire.Removals{From: []queuewire.Removal{}}, map[Queue]bool{}
	for _, r := range all {
		need := Need{OpCount, Queue{Topic: r.Topic, Group: r.Group}}
		sum.Unknown = sum.Unknown || r.Unknown
		switch {
		case seen[need.Queue]: // a gateway has counted the same jobs
			continue
		case r.Group == "":
			need.Op = OpDescribe
			sum.Records += r.Count
		default:
			sum.Jobs += r.Count
		}
		seen[need.Queue] = true
		sum.DeadLetters += r.DeadLetters
		sum.UpTo = sum.UpTo || r.UpTo
		if len(sum.From) < maxListed && s.May(c, need) {
			sum.From = append(sum.From, r)
		} else {
			sum.Unlisted++
		}
	}
	return sum
}

// Preview is WouldRemove for changes that have no dry run of their own. It requires the same permissions as the change.
func (s *Service) Preview(ctx context.Context, c Caller, p queuewire.Preview) (*queuewire.Removals, error) {
	need := Need{OpConfigure, Queue{Topic: p.Topic}}
	switch {
	case p.Rewind != nil:
		need = Need{queue.OpBegin, p.Rewind.Queue}
	case p.Resume:
		need = Need{Op: OpAlterCluster}
	case p.TopicConfigs == nil:
		need.Op = queue.OpAddPartitions
	}
	if err := s.Allow(c, need); err != nil {
		return nil, err
	}
	ctx, end, err := s.Turn(ctx, c, need.Topic)
	if err != nil {
		return nil, err
	}
	defer end()
	before, err := s.CatchUp(ctx)
	if err != nil {
		return nil, err
	}
	if p.Rewind != nil {
		return s.sumRemovals(c, s.queues.RewindWouldRemove(ctx, p.Rewind)), nil
	}
	after, err := before.Previewed(p)
	if err != nil {
		return nil, err
	}
	return s.WouldRemove(ctx, c, before, after), nil
}

// maxPreviewPartitions limits the partition count in a preview.
const maxPreviewPartitions = queue.MaxPartitions

// Previewed is With for the change of a preview.
func (d Definitions) Previewed(p queuewire.Preview) (Definitions, error) {
	t := d.Topic(p.Topic)
	switch {
	case p.Resume:
		return d.Defined(cluster.NoHold.Change()...)
	case t == nil:
		return d, errorf(NotFound, "there is no topic %.255q", p.Topic)
	case p.Partitions > maxPreviewPartitions, p.Partitions != 0 && p.TopicConfigs != nil:
		return d, errorf(Invalid, "a preview is for configs, or for up to %d partitions", maxPreviewPartitions)
	case p.TopicConfigs == nil && int(p.Partitions) <= len(t.Partitions):
		return d, nil
	case p.TopicConfigs == nil:
		more, err := cluster.NewCreatePartitions(d.image, t, p.Partitions, nil, cluster.Defaults{})
		if err != nil {
			return d, classify(err, Invalid)
		}
		return d.With(more)
	}
	step := &cluster.AlterTopicConfigs{ID: t.ID}
	for _, name := range slices.Sorted(maps.Keys(p.TopicConfigs)) {
		op := cluster.ConfigOp{Name: name, Kind: cluster.ConfigDelete}
		if value := p.TopicConfigs[name]; value != nil {
			op = cluster.ConfigOp{Name: name, Value: *value}
		}
		step.Ops = append(step.Ops, op)
	}
	return d.With(step)
}
