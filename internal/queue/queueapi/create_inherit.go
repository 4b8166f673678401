package queueapi

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// This file plans for existing state: configs that the group already has, and queues whose topic was deleted.

// protectiveConfigs returns the configs that keep a gateway's messages from being lost, for a queue that exists
// only because a Kafka consumer joined its group. It never overwrites a config that is set.
func (m *queuePlanner) protectiveConfigs(e Entry) (ops []cluster.ConfigOp) {
	if !m.fromGateway || !e.OnlyJoined() || !m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) {
		return nil
	}
	needs := setting.ForNew(setting.KeepsJobs)
	if limit := m.d.Configs[setting.Deliveries]; limit == setting.Of(setting.Deliveries).Off && e.DeadLetterTarget() == "" {
		needs[setting.Deliveries] = limit
	}
	for _, name := range slices.Sorted(maps.Keys(needs)) {
		if _, set := e.Configs[name]; !set {
			ops = append(ops, cluster.ConfigOp{Name: name, Value: needs[name]})
		}
	}
	return ops
}

// inherited returns the configs that a new queue inherits from its group: the group-wide configs, and those that
// were explicitly set on the group.
func (m *queuePlanner) inherited(t *cluster.Topic) map[string]string {
	has := maps.Clone(m.Image.GroupConfigs(m.d.Group))
	switch {
	case catalog.HasQueues(m.Image, m.d.Group):
		maps.DeleteFunc(has, func(name, _ string) bool { return !setting.Of(name).Is(setting.WholeGroup) })
		for name, value := range catalog.SetForGroup(m.Image, m.d.Group) {
			if !setting.Of(name).Is(setting.Private) {
				has[name] = value
			}
		}
	case m.fromGateway || t == nil: // inherit nothing from an earlier queue
		return catalog.SetForGroup(m.Image, m.d.Group)
	}
	return has
}

// noteInherited adds a note that lists the configs which a new queue has inherited from its group.
func (m *queuePlanner) noteInherited() {
	var taken []string
	for _, name := range slices.Sorted(maps.Keys(m.has)) {
		_, named := m.d.Configs[name]
		if value := m.has[name]; !named && value == m.wants[name] && value != setting.Of(name).New && name != setting.DeadLetters {
			taken = append(taken, name+"="+value)
		}
	}
	if taken != nil {
		m.note("the queue takes these configs from its group: %s", strings.Join(taken, ", "))
	}
}

// needsReset reports whether the call must reset an existing queue, because the queue's topic was deleted and created again.
func (m *queuePlanner) needsReset(e Entry) bool {
	creates := m.d.Mode == queuewire.OnlyCreate && m.fromGateway || m.d.Mode == queuewire.CreateOrChange && e.OnLaterTopic() && e.OwnsTopic
	return creates && e.OnLaterTopic() && !e.OnlyJoined() && m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) && m.s.May(m.caller, Need{OpCreate, m.d.Queue})
}

// resetConfigs resets the configs of a queue whose topic was created again, without affecting its jobs. A queue
// that a gateway created gets the configs of a new queue, because its definitions were deleted with the topic. Any
// other queue only loses its stale configs.
func (m *queuePlanner) resetConfigs(ctx context.Context, e Entry) error {
	m.has, m.wants = e.Configs, maps.Clone(e.Configs)
	for _, name := range m.staleConfigs(e) {
		delete(m.wants, name)
	}
	if e.OwnsTopic {
		m.made.Existed, m.has = false, m.inherited(e.Log)
		if err := m.configure(ctx, m.s.NewConfigs()); err != nil {
			return err
		}
		if err := m.ensureTopics(ctx); err != nil {
			return err
		}
		if m.has = e.Configs; m.d.Name != (Name{}) {
			m.wants[setting.Name] = m.d.Name.Escaped()
		}
	}
	own, ofGroup := m.changes()
	m.Add(&cluster.ChangeQueue{ID: e.ID, Version: e.Version, Ops: own, MoveIn: true})
	m.changeGroup(ofGroup)
	return nil
}

// staleConfigs returns the configs that would remove or block jobs in the recreated topic, except those that the
// call sets again.
func (m *queuePlanner) staleConfigs(e Entry) (names []string) {
	ofGroup := catalog.SetForGroup(m.Before, e.Group)
	for name, value := range e.Configs {
		if setting.Of(name).Is(setting.Private) && name != setting.Name && m.d.Configs[name] != value && ofGroup[name] != value {
			names = append(names, name)
		}
	}
	return names
}

// noteResumedQueues adds a note for each other queue that resumes because its topic is being created again.
func (m *queuePlanner) noteResumedQueues() {
	for q := range m.Before.QueuesOfTopic(m.d.Topic) {
		if key := Queue(q.QueueKey); key != m.d.Queue && m.s.May(m.caller, Need{OpCount, key}) {
			m.note("%s had lost this topic, and continues with its old settings; if you do not need it, run: fanfold queue delete %s", key, key.Args())
		}
	}
}
