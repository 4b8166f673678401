package queueapi

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// The parts of a plan that deal with what was there before: configs of the group, and a queue that has outlived its topic.

// protection returns what a group that has only joined lacks to keep the messages of a gateway. It overwrites nothing.
func (m *making) protection(e Entry) (ops []cluster.ConfigOp) {
	if !m.ofGateway || !e.OnlyJoined() || !m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) {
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

// inherited returns the configs that a new queue takes from its group: those that hold for the whole group, and
// those that somebody has set for the group.
func (m *making) inherited(t *cluster.Topic) map[string]string {
	has := maps.Clone(m.Image.GroupConfigs(m.d.Group))
	switch {
	case catalog.HasQueues(m.Image, m.d.Group):
		maps.DeleteFunc(has, func(name, _ string) bool { return !setting.Of(name).Is(setting.WholeGroup) })
		for name, value := range catalog.SetForGroup(m.Image, m.d.Group) {
			if !setting.Of(name).Is(setting.Private) {
				has[name] = value
			}
		}
	case m.ofGateway || t == nil: // nothing of an earlier queue
		return catalog.SetForGroup(m.Image, m.d.Group)
	}
	return has
}

// noteInherited names the configs that a new queue has only because of its group.
func (m *making) noteInherited() {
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

// renews reports whether the call creates a queue whose topic was deleted and has come back, and must not leave it as it is.
func (m *making) renews(e Entry) bool {
	creates := m.d.Mode == queuewire.OnlyCreate && m.ofGateway || m.d.Mode == queuewire.CreateOrChange && e.OnLaterTopic() && e.OwnsTopic
	return creates && e.OnLaterTopic() && !e.OnlyJoined() && m.s.May(m.caller, Need{queue.OpConfigureGroup, m.d.Queue}) && m.s.May(m.caller, Need{OpCreate, m.d.Queue})
}

// renew disturbs no job of such a queue. If a gateway has made it, it gets the configs of a new one, because its
// definitions went with the topic. Any other only loses those that it has outlived.
func (m *making) renew(ctx context.Context, e Entry) error {
	m.has, m.wants = e.Configs, maps.Clone(e.Configs)
	for _, name := range m.outlived(e) {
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

// outlived returns the configs that would remove or hold up the jobs of a later topic, and that the call does not repeat.
func (m *making) outlived(e Entry) (names []string) {
	ofGroup := catalog.SetForGroup(m.Before, e.Group)
	for name, value := range e.Configs {
		if setting.Of(name).Is(setting.Private) && name != setting.Name && m.d.Configs[name] != value && ofGroup[name] != value {
			names = append(names, name)
		}
	}
	return names
}

// noteWoken names the other queues that go on because their topic is created again.
func (m *making) noteWoken() {
	for q := range m.Before.QueuesOfTopic(m.d.Topic) {
		if key := Queue(q.QueueKey); key != m.d.Queue && m.s.May(m.caller, Need{OpCount, key}) {
			m.note("%s had lost this topic, and goes on with its old settings; if you do not need it, run: fanfold queue delete %s", key, key.Args())
		}
	}
}
