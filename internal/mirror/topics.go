package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// configsInterval is how often the source's configs are read again.
	configsInterval = 10 * time.Second
	// topicsPerRequest is how many topics a request describes or creates.
	topicsPerRequest = 50
)

// topicSet has the chosen topics after one round.
type topicSet struct {
	// mirrors holds the topics that are or were mirrors at the target. A mirror with a Failure receives no changes
	// from the source.
	mirrors map[string]*mirrorwire.Mirror
	// stopped holds the mirrors whose source topic has been deleted, hidden or replaced.
	stopped map[string]bool
	// rejected maps each chosen topic that could not become a mirror to the reason.
	rejected map[string]error
	configs  map[string]admin.CarriedConfigs
	// notChosen has the other mirrors of the source's topics, which another command copies or has promoted.
	notChosen map[string]bool
	// sourceID is the source's cluster id in this round.
	sourceID string
	// restored lists the mirrors that know the source by an earlier cluster id. See findRestored.
	restored []string
	// lifetimes has what the source has confirmed in this round.
	lifetimes map[string]apply.Lifetime
}

// copied returns the topics whose records are copied.
func (f *topicSet) copied() map[pair]int {
	topics := map[pair]int{}
	for name, m := range f.mirrors {
		if !m.Promoted() && !f.stopped[name] {
			topics[pair{name, m.Source.Topic, m.ID}] = m.Partitions
		}
	}
	return topics
}

// linked returns the names of the mirrors, promoted or not, whose source is there.
func (f *topicSet) linked() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f.mirrors)), func(name string) bool { return f.stopped[name] })
}

// checkAnyMirrorable returns an error if all chosen topics are permanently rejected. No mirror would then exist whose report
// could list them.
func (f *topicSet) checkAnyMirrorable() error {
	if len(f.mirrors) > 0 || len(f.rejected) == 0 {
		return nil
	}
	for _, err := range f.rejected {
		if code := admin.CodeOf(err); code != nil && code.Retriable {
			return nil
		}
	}
	first := slices.Min(slices.Collect(maps.Keys(f.rejected)))
	return fmt.Errorf("no topic can be mirrored; %s: %w", first, f.rejected[first])
}

// follower holds the state that the topic loop keeps between rounds.
type follower struct {
	configs     map[string]sourceConfigs
	describedAt time.Time
	lifetimesAt time.Time
	// failure is the error message of the last round, or empty.
	failure string
	// copies marks the new topics that are themselves mirrors at the source, as of its last response.
	copies map[string]bool
	// noMirrors is true if the source does not support mirror calls, as with Apache Kafka.
	noMirrors bool

	// ancestries holds the ancestry of the source's own mirrors, by topic id.
	ancestries map[mirrorwire.ID]mirrorwire.Ancestry
}

// sourceConfigs holds the configs of a source topic, or the error from reading them.
type sourceConfigs struct {
	admin.CarriedConfigs
	id  mirrorwire.ID
	err error
}

// chosen returns the names of the source's topics to mirror, in order.
func (m *Mirror) chosen(source *layout) (names []string) {
	for name, t := range source.topics {
		if !t.internal && m.cfg.Topics.Has(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (m *Mirror) followAgain(ctx context.Context) {
	failure := ""
	if err := m.follow(ctx, false); err != nil && ctx.Err() == nil {
		failure = err.Error()
	}
	if failure != m.follower.failure && failure != "" {
		m.cfg.Note("%s; trying again", failure)
	}
	m.follower.failure = failure
}

// follow creates or updates the chosen topics at the target, with the source's partitions and configs.
func (m *Mirror) follow(ctx context.Context, dryRun bool) error {
	states, _, err := admin.ListMirrors(ctx, m.target.Client, "")
	if err != nil {
		return fmt.Errorf("%s: %w", m.target.title, err)
	}
	source := m.source.layout.Load()
	names := m.chosen(source)
	m.describeConfigs(ctx, source, names)
	f := &topicSet{mirrors: map[string]*mirrorwire.Mirror{}, stopped: map[string]bool{}, rejected: map[string]error{}, configs: map[string]admin.CarriedConfigs{}}
	f.notChosen = map[string]bool{}
	for i := range states {
		if state := &states[i]; m.cfg.Topics.Has(state.Topic) {
			m.classifyMirror(f, source, state)
		} else if state.Source.Cluster == source.id {
			f.notChosen[state.Topic] = true
		}
	}
	f.sourceID = source.id
	f.restored = m.findRestored(f, source, states)
	outdated := m.checkRestored(f) != nil
	var changes []mirrorwire.Follow
	copies := m.copiesAtSource(ctx, f, names)
	m.stopReversed(f, source)
	f.lifetimes = m.askLifetimes(ctx, source, f, names)
	if !dryRun {
		m.removeTemporary(ctx, f)
	}
	failedOver := hasFailedOver(states, source.id)
	if failedOver {
		_ = m.target.refresh(ctx) // on failure, the previous layout is used
	}
	for _, name := range names {
		if failedOver && f.mirrors[name] == nil && m.target.layout.Load().topics[name] != nil {
			f.refuse(name, errInUseAfterFailover)
		} else if copies[name] {
			f.refuse(name, errors.New("it is a mirror at the source too, so copying starts once it is promoted there; or copy it from where it is written"))
		} else if change, wanted := m.changeOf(f, source, source.topics[name]); wanted && (!outdated || f.mirrors[name] == nil) {
			changes = append(changes, change)
		}
	}
	for some := range slices.Chunk(changes, topicsPerRequest) {
		if err := m.send(ctx, f, some, dryRun); err != nil {
			return fmt.Errorf("%s: %w", m.target.title, err)
		}
	}
	if len(changes) > 0 {
		_ = m.target.refresh(ctx) // on failure, new partitions wait for the next refresh
	}
	m.topics.Store(f)
	m.copier.copyOnly(f.copied())
	return nil
}

// copiesAtSource returns the new topics that are themselves mirrors at the source. Mirroring such a topic would miss
// its lag, groups and queues. Also, if two clusters mirrored each other's empty topic, neither could write to it.
func (m *Mirror) copiesAtSource(ctx context.Context, f *topicSet, names []string) map[string]bool {
	// The ancestries matter for new mirrors, and for promoted ones that may have been mirrored back.
	if m.follower.noMirrors || !slices.ContainsFunc(names, func(name string) bool { return f.mirrors[name] == nil || f.mirrors[name].Promoted() }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	states, _, err := admin.ListMirrors(ctx, m.source.Client, "")
	m.follower.noMirrors = errors.Is(err, mirrorwire.ErrNotServed)
	if err == nil { // other brokers may fail in any way
		m.follower.copies = map[string]bool{}
		m.follower.ancestries = map[mirrorwire.ID]mirrorwire.Ancestry{}
	}
	for i := range states {
		m.follower.ancestries[states[i].ID] = states[i].Ancestry().Recent()
		m.follower.copies[states[i].Topic] = !states[i].Promoted() && f.mirrors[states[i].Topic] == nil
	}
	return m.follower.copies
}

func (m *Mirror) sourceOf(source *layout, t *topicLayout) mirrorwire.Source {
	return mirrorwire.Source{Cluster: source.id, Topic: t.id, Brokers: m.cfg.From}
}

// classifyMirror adds a chosen mirror of the target, unless it belongs to another source.
func (m *Mirror) classifyMirror(f *topicSet, source *layout, state *mirrorwire.Mirror) {
	t := source.topics[state.Topic]
	isSame := t != nil && t.err == nil && state.Source.Is(m.sourceOf(source, t))
	switch {
	case isSame:
		f.mirrors[state.Topic] = state
	case state.Source.Cluster == source.id:
		f.mirrors[state.Topic] = state
		f.stopped[state.Topic] = true
		if !state.Promoted() {
			f.refuse(state.Topic, errors.New("the source has deleted it, or may not show it, so first check the mirror's permissions there. If it was deleted, keep the copy by promoting it with --force, or else delete it here"))
		} else if t != nil && t.err == nil {
			f.refuse(state.Topic, errReplacedAtSource)
		}
	}
}

// refuse records why a topic cannot follow its source.
func (f *topicSet) refuse(topic string, err error) {
	if state := f.mirrors[topic]; state != nil {
		state.Failure = mirrorwire.FailureOf(err)
		state.Failure.Text = err.Error()
	} else {
		f.rejected[topic] = err
	}
}

// changeOf returns the change that brings the target's topic in line with the source's. wanted is false if there
// is nothing to send.
func (m *Mirror) changeOf(f *topicSet, source *layout, t *topicLayout) (change mirrorwire.Follow, wanted bool) {
	state := f.mirrors[t.name]
	configs := m.follower.configs[t.name]
	lifetime, known := f.lifetimes[t.name]
	switch {
	case state != nil && state.Promoted():
		return change, false
	case known && t.err == nil && lifetime.ID != t.id: // the layout is outdated, and nothing would remove this copy
		return change, false
	case t.err != nil:
		f.refuse(t.name, m.source.responseError(admin.CodeOf(t.err).Code, nil, "read topic "+t.name))
		return change, false
	case configs.err != nil: // with default configs, the copy's retention could differ from the source's
		f.refuse(t.name, configs.err)
		return change, false
	}
	f.configs[t.name] = configs.CarriedConfigs
	change = mirrorwire.Follow{
		Topic: t.name, Source: m.sourceOf(source, t), Starts: make([]int64, len(t.leaders)),
		Configs: configs.Set, Unset: configs.Unset, Replicas: m.cfg.Replicas,
	}
	if wasTemporary := state != nil && state.Temporary; known && lifetime.Temporary != wasTemporary {
		change.Temporary = &lifetime.Temporary
	}
	same := state != nil && change.Temporary == nil && !f.stopped[t.name] && state.Partitions == len(t.leaders) &&
		maps.Equal(state.Configs, configs.Set) && slices.Equal(state.Source.Brokers, m.cfg.From) && state.Source.Cluster == source.id
	return change, !same
}

// send applies the changes at the target.
func (m *Mirror) send(ctx context.Context, f *topicSet, changes []mirrorwire.Follow, dryRun bool) error {
	var added []string
	for i := range changes {
		if f.mirrors[changes[i].Topic] == nil {
			added = append(added, changes[i].Topic)
		}
	}
	starts := m.source.offsets(ctx, logStart, added)
	for i := range changes {
		for number := range changes[i].Starts {
			changes[i].Starts[number] = starts[changes[i].Topic].of(number)
		}
	}
	if err := m.addAncestries(ctx, f, changes); err != nil {
		return err
	}
	a, err := m.target.CallMirrors(ctx, mirrorwire.Call{Follow: changes, DryRun: dryRun})
	if err != nil {
		return err
	}
	for i := range a.Mirrors {
		state := &a.Mirrors[i]
		switch {
		case state.Failure != nil:
			f.refuse(state.Topic, m.explainOriginal(&changes[i], state.Failure))
		case !state.Source.Is(changes[i].Source):
			f.refuse(state.Topic, errors.New("it was promoted here as a copy of another topic: leave it out, or delete it here if its records are not needed"))
		default:
			if !dryRun {
				m.noteChange(f.mirrors[state.Topic], state, f.configs[state.Topic].LeftOut)
			}
			f.mirrors[state.Topic] = state
		}
	}
	return nil
}

// addAncestries gives new mirrors the ancestries of their sources, if the target can store them.
func (m *Mirror) addAncestries(ctx context.Context, f *topicSet, changes []mirrorwire.Follow) error {
	for i := range changes {
		change := &changes[i]
		ancestry := m.follower.ancestries[change.Source.Topic]
		if len(ancestry) == 0 || f.mirrors[change.Topic] != nil {
			continue
		}
		features, err := m.target.features(ctx)
		if err != nil {
			return err
		}
		if features.KeepsAncestry {
			change.SourceAncestry = ancestry
		} else {
			m.logOnce("%s: jobs from before its promotion at the source get new ids here, unless you finish the upgrade of this cluster before you mirror it", change.Topic)
		}
	}
	return nil
}

// noteChange logs how a mirror has changed. was is nil for a new mirror.
func (m *Mirror) noteChange(was, is *mirrorwire.Mirror, leftOut []admin.LeftOutConfig) {
	switch {
	case was == nil:
		m.cfg.Note("%s: is a mirror now, with %s", is.Topic, units.Plural(int64(is.Partitions), "partition"))
		for _, config := range leftOut {
			m.cfg.Note("%s: %s", is.Topic, config)
		}
	case was.Partitions != is.Partitions:
		m.cfg.Note("%s: has %d partitions now, as at the source", is.Topic, is.Partitions)
	case !maps.Equal(was.Configs, is.Configs):
		m.cfg.Note("%s: has the source's new configs", is.Topic)
	}
}

// describeConfigs reads the configs of new topics, and at intervals those of all.
func (m *Mirror) describeConfigs(ctx context.Context, source *layout, names []string) {
	all := time.Since(m.follower.describedAt) >= configsInterval
	if all {
		m.follower.describedAt = time.Now()
	}
	known := make(map[string]sourceConfigs, len(names))
	var wanted []string
	for _, name := range names {
		had, ok := m.follower.configs[name]
		if ok = ok && had.err == nil && had.id == source.topics[name].id; ok {
			known[name] = had
		}
		if all || !ok {
			wanted = append(wanted, name)
		}
	}
	var failure error
	for some := range slices.Chunk(wanted, topicsPerRequest) {
		var described map[string]sourceConfigs
		if failure == nil { // avoid repeated timeouts when the source is down
			described, failure = m.source.configsOf(ctx, some)
		}
		for _, name := range some {
			configs, told := described[name]
			configs.id = source.topics[name].id
			if _, had := known[name]; told {
				known[name] = configs
			} else if !had {
				known[name] = sourceConfigs{err: &codeError{kerr.RequestTimedOut, fmt.Sprint("its configs are not known yet: ", failure)}}
			}
		}
	}
	m.follower.configs = known
}

func (c *cluster) configsOf(ctx context.Context, names []string) (map[string]sourceConfigs, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, c.explain(ctx, err)
	}
	described := map[string]sourceConfigs{}
	for _, r := range resp.Resources {
		configs := sourceConfigs{err: c.responseError(r.ErrorCode, r.ErrorMessage, "describe-configs topic "+r.ResourceName)}
		if configs.err == nil {
			configs.CarriedConfigs, configs.err = admin.CarryConfigs(r.Configs)
		}
		described[r.ResourceName] = configs
	}
	return described, nil
}
