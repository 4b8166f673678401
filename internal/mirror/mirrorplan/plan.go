// Package mirrorplan turns mirror calls into metadata commands. It checks no permissions and does no I/O.
package mirrorplan

import (
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// Plan collects the changes of some mirrors for one command. If a topic is refused, the plan stays as it was.
type Plan struct {
	*catalog.Plan
	Host      *host.Host
	Configs   configs.BrokerConfig
	NowMillis int64
}

// Find returns the state of a topic. found is false if it never was a mirror.
func Find(image *cluster.Image, t *cluster.Topic) (m mirrorwire.Mirror, found bool) {
	state, found := catalog.MirrorState(image, t.Name)
	return mirrorwire.Mirror{Topic: t.Name, ID: t.ID, Partitions: len(t.Partitions), State: state}, found
}

// ReplacesJobs reports whether a cluster may have queues that replace waiting jobs.
func ReplacesJobs(image *cluster.Image) bool {
	return image.FeatureLevel() >= cluster.ReplacementLevel
}

// KeepsAncestry reports whether a cluster may store the ancestry of a mirror's source.
func KeepsAncestry(image *cluster.Image) bool {
	return image.FeatureLevel() >= mirrorwire.AncestryLevel
}

// KeepsExports reports whether a cluster may store the exports of sources, and which mirrors are temporary.
func KeepsExports(image *cluster.Image) bool {
	return image.FeatureLevel() >= mirrorwire.ExportLevel
}

// KeepsApplied reports whether a cluster may store which definitions promotions have applied.
func KeepsApplied(image *cluster.Image) bool {
	return image.FeatureLevel() >= mirrorwire.AppliedLevel
}

// add adds all steps, or none.
func (p *Plan) add(steps ...cluster.Command) error {
	if err := p.Image.Validate(&cluster.Together{ID: 1, Steps: steps}); err != nil {
		return err
	}
	for _, step := range steps {
		p.Add(step)
	}
	return p.Err
}

// store returns the step that writes a mirror's state and any further definitions. The step fails if another call
// changes the state first.
func (p *Plan) store(t *cluster.Topic, s *mirrorwire.State, more ...cluster.DefinitionChange) cluster.Command {
	key := mirrorwire.StatePrefix + t.Name
	was, _ := p.Image.Definition(key)
	change := cluster.DefinitionChange{Key: key, Value: s.Value(), Owners: []cluster.Owner{cluster.TopicOwner(t.ID)}, Checked: true, Version: was.Version}
	return &cluster.Define{ID: catalog.NewID(), Changes: append(more, change)}
}

// Follow plans the creation or update of a mirror. If the topic exists and is not a mirror, the caller must have
// checked that it never had a record.
func (p *Plan) Follow(f *mirrorwire.Follow) error {
	state := mirrorwire.State{Source: f.Source, CreatedMillis: p.NowMillis, Configs: f.Configs, Starts: f.Starts, SourceAncestry: f.SourceAncestry.Recent()}
	if len(f.SourceAncestry) > 0 && !KeepsAncestry(p.Image) {
		return protocol.Errorf(kerr.UnsupportedVersion, "the ancestry of a mirror needs feature level %d: finish the upgrade of this cluster", mirrorwire.AncestryLevel)
	}
	state.Temporary = f.Temporary != nil && *f.Temporary
	if state.Temporary && !KeepsExports(p.Image) {
		return errNoExports
	}
	t := p.Image.Topic(f.Topic)
	if t == nil {
		return p.create(f, &state)
	}
	m, found := Find(p.Image, t)
	switch {
	case t.Internal:
		return protocol.Errorf(kerr.InvalidTopicException, "it belongs to the broker")
	case found && m.Promoted():
		return nil
	case found && !m.Source.Is(f.Source):
		return protocol.Errorf(kerr.InconsistentTopicID, "it is a copy of another topic with this name, which was at %s. That one was deleted, or this is another source. "+
			"To keep the copy, promote it with --force; to copy the new topic, delete it here", host.Clip(strings.Join(m.Source.Brokers, ",")))
	case len(t.Partitions) > len(f.Starts):
		return protocol.Errorf(kerr.InvalidPartitions, "it has %d partitions here, and %d at the source: delete it here", len(t.Partitions), len(f.Starts))
	}
	steps, err := p.alter(t, f, m.Configs)
	if err != nil {
		return err
	}
	if !found {
		return p.add(append(steps, p.store(t, &state, cluster.MirrorChange(t, true)))...)
	}
	if f.Temporary != nil {
		m.Temporary = *f.Temporary
	} else if len(steps) == 0 && maps.Equal(m.Configs, f.Configs) && slices.Equal(m.Source.Brokers, f.Source.Brokers) && m.Source.Cluster == f.Source.Cluster {
		return nil
	}
	m.Source = f.Source
	m.Configs = f.Configs
	return p.add(append(steps, p.store(t, &m.State))...)
}

func (p *Plan) create(f *mirrorwire.Follow, state *mirrorwire.State) error {
	spec := cluster.TopicSpec{Name: f.Topic, Partitions: int32(len(f.Starts)), ReplicationFactor: f.Replicas, Configs: f.Configs}
	if f.Replicas == 0 {
		spec.ReplicationFactor = -1
	}
	create, err := p.Host.NewCreateTopic(p.Image, spec)
	if err != nil {
		return err
	}
	if err := p.Image.Validate(create); err != nil {
		return err
	}
	// Queues outlive their topic. Delete them, or after a failback their old settings would override the source's.
	for _, q := range slices.Collect(p.Image.QueuesOfTopic(f.Topic)) {
		p.Delete(catalog.Of(p.Image, q), false)
	}
	t := &cluster.Topic{Name: create.Name, ID: create.ID}
	return p.add(create, p.store(t, state, cluster.MirrorChange(t, true)))
}

// alter returns the steps that apply the source's partition count and changed configs to a topic. followed is nil if
// the topic is not yet a mirror.
func (p *Plan) alter(t *cluster.Topic, f *mirrorwire.Follow, followed map[string]string) (steps []cluster.Command, _ error) {
	if len(t.Partitions) < len(f.Starts) {
		grow, err := cluster.NewCreatePartitions(p.Image, t, int32(len(f.Starts)), nil, p.Host.Defaults())
		if err != nil {
			return nil, err
		}
		steps = append(steps, grow)
	}
	var ops []cluster.ConfigOp
	for _, name := range slices.Sorted(maps.Keys(f.Configs)) {
		if was, had := followed[name]; !had || was != f.Configs[name] {
			ops = append(ops, cluster.ConfigOp{Name: name, Value: f.Configs[name]})
		}
	}
	for _, name := range f.Unset {
		_, had := followed[name]
		_, isSet := t.Configs[name]
		if isSet && (had || followed == nil) {
			ops = append(ops, cluster.ConfigOp{Kind: cluster.ConfigDelete, Name: name})
		}
	}
	if len(ops) == 0 {
		return steps, nil
	}
	configure, err := cluster.NewAlterTopicConfigs(p.Image, t, false, ops, p.Configs)
	if err != nil {
		return nil, err
	}
	return append(steps, configure), p.Host.CheckTiering(t, p.Image.With(configure).TopicByID(t.ID).Configs)
}

// keptLosses is the maximum number of lost offset ranges stored in a mirror's state.
const keptLosses = 10

// Report plans the update of a mirror's stored state from a progress report.
func (p *Plan) Report(t *cluster.Topic, r *mirrorwire.Report) error {
	m, found := Find(p.Image, t)
	if !found {
		return errNoMirror(t)
	}
	if r.Progress != nil {
		m.Progress = *r.Progress
		m.ReportedMillis = p.NowMillis
	}
	if r.SourceSeen {
		m.SeenMillis = p.NowMillis
	}
	if r.CompleteAgo != nil && !m.Promoted() {
		m.CompleteMillis = p.NowMillis - r.CompleteAgo.Milliseconds()
	}
	m.MissedTombstones = m.MissedTombstones || r.MissedTombstones
	m.Starts = append(m.Starts, make([]int64, max(0, len(t.Partitions)-len(m.Starts)))...) // later partitions began at 0
	for _, loss := range r.Losses {
		if err := host.CheckPartition(t, loss.Partition); err != nil {
			return err
		}
		if m.Starts[loss.Partition] < 0 && loss.From == 0 { // now it is known where the source began
			m.Starts[loss.Partition] = loss.To
		}
		if loss.From = max(loss.From, m.Starts[loss.Partition]); loss.From < loss.To {
			m.Starts[loss.Partition] = loss.To
			m.Lost += loss.To - loss.From
			m.Losses = append(m.Losses[max(0, len(m.Losses)+1-keptLosses):], loss)
		}
	}
	return p.add(p.store(t, &m.State))
}

// Promote plans the promotion of a mirror to an ordinary topic. It is idempotent.
func (p *Plan) Promote(t *cluster.Topic, asked *mirrorwire.Promote) error {
	ends := asked.Ends
	m, found := Find(p.Image, t)
	switch {
	case !found:
		return errNoMirror(t)
	case m.Promoted():
		return nil
	case len(ends) != len(t.Partitions):
		return protocol.Errorf(kerr.InvalidPartitions, "topic %q has %d partitions now, no longer %d: try again", t.Name, len(t.Partitions), len(ends))
	case len(asked.Ticks) > mirrorwire.MaxTicks, len(asked.Ticks) > 0 && !KeepsApplied(p.Image):
		return protocol.Errorf(kerr.InvalidRequest, "a promotion carries the ticks of at most %d schedules per topic, and needs feature level %d for that", mirrorwire.MaxTicks, mirrorwire.AppliedLevel)
	}
	m.Ticks = asked.Ticks
	m.PromotedMillis = p.NowMillis
	m.PromotedAt = ends
	if asked.Complete {
		m.CompleteMillis = p.NowMillis
	}
	m.Progress.Queues = nil
	return p.add(p.store(t, &m.State, cluster.MirrorChange(t, false)))
}

// Remove plans the deletion of a temporary queue's copy. It is refused if a promotion comes first.
func (p *Plan) Remove(t *cluster.Topic) error {
	m, _ := Find(p.Image, t)
	if !m.Temporary || m.Promoted() {
		return protocol.Errorf(kerr.InvalidTopicException, "topic %q is not the mirror of a temporary queue", t.Name)
	}
	p.Add(p.store(t, &m.State)) // added only for its version check
	if q := p.Image.Queue(cluster.QueueKey{Topic: t.Name, Group: t.Name}); q != nil {
		p.Delete(catalog.Of(p.Image, q), false)
	}
	p.Add(&cluster.DeleteTopic{ID: t.ID, TimeMs: p.NowMillis})
	return p.Err
}

func errNoMirror(t *cluster.Topic) error {
	return protocol.Errorf(kerr.InvalidTopicException, "topic %q is not a mirror", t.Name)
}
