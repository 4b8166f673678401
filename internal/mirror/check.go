package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// Checked describes what a mirror would copy.
type Checked struct {
	Topics []CheckedTopic `json:"topics"`
	Groups []CheckedGroup `json:"groups"`
	// Problems lists the reasons why some groups cannot be copied.
	Problems []string `json:"problems"`
	// Definitions says whether the source's schedules, pushes, and SQS, SNS and AMQP definitions are copied.
	Definitions bool `json:"definitions"`
	// Notes explains why definitions or job states are not copied, and which definitions are omitted.
	Notes []string `json:"notes"`
}

// CheckedTopic is a chosen topic of the source.
type CheckedTopic struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`
	// Offsets is the total number of offsets between the start and the end of each partition, without failover gaps.
	Offsets int64 `json:"offsets"`
	// Result is one of: new, empty here, mirror, promoted, refused.
	Result string `json:"result"`
	// Why is the reason if Result is "refused".
	Why     string                `json:"why,omitempty"`
	LeftOut []admin.LeftOutConfig `json:"configs_left_out"`
}

// CheckedGroup is a group of the source that reads chosen topics.
type CheckedGroup struct {
	Group  string   `json:"group"`
	Queue  bool     `json:"queue"`
	Topics []string `json:"topics"`
	// Others are the topics that it reads too, and that are not mirrored.
	Others []string `json:"other_topics,omitempty"`
}

// Refused is the Result of a topic that cannot be mirrored.
const Refused = "refused"

// Check finds out what Run would do. It changes nothing in either cluster.
func (m *Mirror) Check(ctx context.Context) (*Checked, error) {
	if err := m.checkChoice(); err != nil {
		return nil, err
	}
	before, _, err := admin.ListMirrors(ctx, m.target.Client, "")
	if err != nil {
		return nil, err
	}
	if err := m.follow(ctx, true); err != nil {
		return nil, err
	}
	isMirror := map[string]bool{}
	for i := range before {
		isMirror[before[i].Topic] = true
	}
	names := m.chosen(m.source.layout.Load())
	starts := m.source.offsets(ctx, logStart, names)
	ends := m.source.offsets(ctx, highWatermark, names)
	c := &Checked{Topics: make([]CheckedTopic, len(names)), Groups: []CheckedGroup{}, Problems: []string{}}
	jobs := make([]func(), len(names))
	for i, name := range names {
		jobs[i] = func() { c.Topics[i] = m.checkTopic(ctx, name, isMirror[name], starts[name], ends[name]) }
	}
	wait.Parallel(jobs, anchorsInParallel)
	m.syncReaders(ctx, true)
	m.checkReaders(c)
	m.checkDefinitions(ctx, c)
	m.checkJobStates(ctx, c)
	return c, ctx.Err()
}

func (m *Mirror) checkTopic(ctx context.Context, name string, isMirror bool, starts, ends topicOffsets) CheckedTopic {
	f := m.topics.Load()
	t := CheckedTopic{Topic: name, Partitions: len(ends.at), LeftOut: append([]admin.LeftOutConfig{}, f.configs[name].LeftOut...)}
	t.Offsets = m.source.countBetween(ctx, name, starts.at, ends.at)
	state := f.mirrors[name]
	err := f.rejected[name]
	switch {
	case state == nil:
	case state.Failure != nil:
		err = state.Failure
	case ends.err != nil:
		err = ends.err
	default:
		// Only a fetch proves that the user has permission to read the topic.
		_, err = m.source.fetchOne(ctx, m.source.layout.Load().topics[name].leaders[0].node, topicPartition{name, 0}, ends.at[0])
	}
	switch {
	case state != nil && state.Promoted() && state.Failure == nil:
		t.Result = admin.MirrorPromoted
	case err != nil:
		t.Result = Refused
		t.Why = err.Error()
	case isMirror:
		t.Result = "mirror"
	case m.target.layout.Load().topics[name] != nil:
		t.Result = "empty here"
	default:
		t.Result = "new"
	}
	return t
}

func (m *Mirror) checkReaders(c *Checked) {
	r := m.groups.Load()
	groups := map[string]*CheckedGroup{}
	add := func(g CheckedGroup, topic string) {
		if groups[g.Group] == nil {
			groups[g.Group] = &g
		}
		groups[g.Group].Topics = append(groups[g.Group].Topics, topic)
	}
	for _, topic := range slices.Sorted(maps.Keys(r.topics)) {
		for _, g := range r.groups[topic] {
			if synced := m.syncer.groups[g.Name]; synced != nil {
				add(CheckedGroup{Group: g.Name, Others: synced.others}, topic)
			}
		}
		for _, q := range r.queues[topic] {
			add(CheckedGroup{Group: q.Group, Queue: true}, topic)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		c.Groups = append(c.Groups, *groups[name])
		if g := m.syncer.groups[name]; g != nil && (g.State == mirrorwire.Failing || g.moved && g.Why != "") {
			c.Problems = append(c.Problems, "group "+name+": "+g.Why)
		}
	}
	if len(c.Topics) == 0 {
		c.Problems = append(c.Problems, "there is no topic to mirror")
	}
	if r.failure != nil {
		c.Problems = append(c.Problems, r.failure.Error())
	}
	if len(r.hidden) > 0 {
		c.Problems = append(c.Problems, r.hiddenText())
	}
}

// checkDefinitions queries both clusters, so that one check shows all missing permissions. Copying definitions is
// optional, so failures are not listed in Problems.
func (m *Mirror) checkDefinitions(ctx context.Context, c *Checked) {
	c.Notes = []string{}
	d, atSource := m.source.export(ctx)
	if errors.Is(atSource, admin.ErrNoFileCalls) {
		return
	}
	if atSource != nil {
		d = &apply.Definitions{}
	}
	for _, err := range []error{atSource, m.target.storeExport(ctx, m.source.layout.Load().id, d, true)} {
		if err != nil {
			c.Notes = append(c.Notes, "definitions are not copied: "+err.Error())
		}
	}
	c.Definitions = len(c.Notes) == 0
	c.Notes = append(c.Notes, leftOutOf(d)...)
}
