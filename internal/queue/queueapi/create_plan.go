package queueapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/text/units"
)

// queuePlanner holds one attempt to turn a Declaration into a metadata change. It checks each permission when it
// reaches a step that needs it.
type queuePlanner struct {
	*catalog.Plan
	s           *Service
	caller      Caller
	d           Declaration
	fromGateway bool

	has, wants map[string]string // the queue's explicitly set configs, before and after the change
	layers     setting.Layers    // the configs that AMQP policies apply to an existing queue
	made       queuewire.Made
}

func (m *queuePlanner) allow(q Queue, ops ...Operation) error {
	for _, op := range ops {
		if err := m.s.Allow(m.caller, Need{op, q}); err != nil {
			return err
		}
	}
	return nil
}

func (m *queuePlanner) note(format string, args ...any) {
	m.made.Notes = append(m.made.Notes, fmt.Sprintf(format, args...))
}

func (m *queuePlanner) plan(ctx context.Context) error {
	d := &m.d
	if d.Mode == queuewire.OnlyChange && m.Before.Queue(cluster.QueueKey(d.Queue)) == nil {
		if e, image, err := m.s.queues.Find(ctx, d.Queue); e.Queue == nil {
			if err != nil {
				return err
			}
			return m.s.missing(m.caller, image, d.Queue)
		}
	}
	e, err := m.find(ctx, d.Queue)
	if err != nil {
		return err
	}
	m.made.Existed = e.Works() || d.Mode == queuewire.OnlyChange
	switch {
	case d.Mode == queuewire.OnlyChange && (e.Queue == nil || d.Of.Queue != nil && (d.Of.ID != e.ID || !e.Works())):
		return noQueue(d.Queue)
	case m.needsReset(e):
		if err = cmp.Or(m.planPush(), m.resetConfigs(ctx, e)); m.made.Existed {
			return err
		}
	case e.Works() && (d.Mode == queuewire.OnlyCreate || d.Mode == queuewire.ForWorker):
		m.made.DeadTopic = e.DeadLetterTarget()
		if ops := m.protectiveConfigs(e); e.Closing || ops != nil {
			m.Add(&cluster.ChangeQueue{ID: e.ID, Version: e.Version, Ops: ops})
		}
		return nil
	case m.refusesDeleted():
		return errWasDeleted()
	case d.Mode == queuewire.ForWorker && e.Queue == nil && catalog.HasQueues(m.Before, d.Group):
		if m.s.May(m.caller, Need{OpTake, d.Queue}) {
			m.Join(d.Queue)
		}
		return nil // without that permission, the entry is created when the worker joins
	case d.Mode == queuewire.ForWorker && !m.s.May(m.caller, Need{queue.OpConfigureGroup, d.Queue}):
		return refusal(kerr.GroupAuthorizationFailed, queuewire.OnlyWorker, "set configs of group %q: that needs permission to alter-configs", d.Group)
	case m.made.Existed, d.Mode == queuewire.ForWorker && e.Queue != nil:
		err = cmp.Or(m.planPush(), m.change(ctx, e))
	default:
		m.made.WasDeleted = !m.fromGateway && m.rerunsDeleted()
		err = cmp.Or(m.planPush(), m.create(ctx, e))
	}
	if err != nil || m.Err != nil {
		return err
	}
	if err := m.planResults(); err != nil {
		return err
	}
	if err := m.s.Allow(m.caller, d.Needs...); err != nil {
		return err
	}
	m.Define(ownedBy(catalog.LookUp(m.Image, d.Queue), m.s.Charged(m.caller, d.Definitions...))...)
	return nil
}

// ownedBy returns a copy of changes with the queue added to each definition's owners.
func ownedBy(e Entry, changes []Change) []Change {
	changes = slices.Clone(changes)
	for i := range changes {
		if !changes[i].Remove && e.Works() {
			changes[i].Owners = append(e.Owners(), changes[i].Owners...)
		}
	}
	return changes
}

func (m *queuePlanner) refusesDeleted() bool {
	d := &m.d
	return d.Mode == queuewire.ForWorker && catalog.WasDeleted(m.Before, d.Queue) || d.KeepDeleted && m.rerunsDeleted()
}

// rerunsDeleted reports whether creating the queue could run old jobs again: the queue was deleted, its topic was
// kept, and the call gives no start position.
func (m *queuePlanner) rerunsDeleted() bool {
	d := &m.d
	saysWhere := d.From != nil || d.Configs[setting.Reset] != ""
	return catalog.WasDeleted(m.Before, d.Queue) && m.Before.Topic(d.Topic) != nil && !saysWhere
}

// find returns the entry of a queue. If there is none, it verifies that the queue can be created: the group is not
// of another type, no Kafka consumer has just joined it, and no earlier deletion is still in progress.
func (m *queuePlanner) find(ctx context.Context, q Queue) (Entry, error) {
	if found := m.Before.Queue(cluster.QueueKey(q)); found != nil {
		return catalog.Of(m.Before, found), nil
	}
	if t := m.Before.Topic(q.Topic); t != nil && m.Before.DeletedQueue(q.Group, t.ID) != nil {
		return Entry{}, cmp.Or[error](m.s.queues.AwaitPurged(ctx, q.Group, t), cluster.ErrChangedMeanwhile)
	}
	switch g, err := m.s.queues.SyncGroup(ctx, q.Group); {
	case err != nil:
		return Entry{}, err
	case g.Type != "" && g.Type != "share":
		return Entry{}, refusal(kerr.InvalidRequest, queuewire.NotShareGroup, "group %q exists and is not a share group; its type is %s", q.Group, g.Type)
	}
	return Entry{}, m.s.queues.Image().Validate(m.Before.GroupUnchanged(q.Group))
}

// create plans a new queue. old is the entry of an earlier queue whose topic was deleted, or the zero Entry.
func (m *queuePlanner) create(ctx context.Context, old Entry) error {
	d, t := &m.d, m.Before.Topic(m.d.Topic)
	if t == nil {
		if err := m.allow(d.Queue, OpCreate); err != nil {
			return err
		}
	}
	begins := queue.OpBegin
	if d.Mode == queuewire.ForWorker {
		begins = OpTake
	}
	if err := m.allow(d.Queue, queue.OpConfigureGroup, begins); err != nil {
		return err
	}
	if old.Queue != nil {
		m.Delete(old, false)
	}
	m.has = m.inherited(t)
	if err := m.configure(ctx, m.s.NewConfigs()); err != nil {
		return err
	}
	m.noteInherited()
	if err := m.ensureTopics(ctx); err != nil {
		return err
	}
	ownsTopic := m.fromGateway && d.makesTopic(m.Before)
	if d.Name != (Name{}) && (ownsTopic || d.Name.Name != d.Topic) {
		m.wants[setting.Name] = d.Name.Escaped()
	}
	q := catalog.NewQueue(m.Image, cluster.QueueKey(d.Queue), m.wants)
	q.OwnsTopic = ownsTopic
	if t != nil {
		if err := m.planStartOffsets(ctx, q, t); err != nil {
			return err
		}
	}
	_, ofGroup := m.changes()
	if catalog.HasQueues(m.Image, d.Group) {
		m.changeGroup(ofGroup)
	}
	m.Create(q)
	return nil
}

// change plans a change of an existing queue. A queue that exists only because a Kafka consumer joined also gets a
// dead-letter topic, and the configs that keep its jobs from being lost.
func (m *queuePlanner) change(ctx context.Context, e Entry) error {
	d := &m.d
	if d.Mode == queuewire.OnlyChange && !m.fromGateway && !m.s.May(m.caller, Need{queue.OpDescribeConfigs, d.Queue}) {
		if err := m.allow(d.Queue, queue.OpConfigureGroup); err != nil { // the permission to alter configs implies describing them
			return err
		}
	}
	if !m.fromGateway {
		if err := m.allow(d.Queue, queue.OpDescribeConfigs); err != nil {
			return err
		}
	}
	m.layers = catalog.Layers(m.Before, e.Key())
	m.has = m.layers.Own(e.Configs)
	movesIn := e.OnLaterTopic() && !e.OwnsTopic && m.s.May(m.caller, Need{queue.OpConfigureGroup, d.Queue})
	if movesIn && d.Mode == queuewire.CreateOrChange {
		d.Unset = append(m.staleConfigs(e), d.Unset...)
	}
	completes := d.Mode != queuewire.OnlyChange && e.OnlyJoined() && !e.HoldsDeadLetters
	var defaults map[string]string
	if completes {
		defaults = setting.ForNew(setting.KeepsJobs)
	}
	if err := m.configure(ctx, defaults); err != nil {
		return err
	}
	if completes {
		m.noteLostJobs(ctx, e)
	}
	if d.From != nil {
		m.note("the queue has already started, so --from is ignored; move it with: fanfold queue rewind %s --to POSITION", d.Args())
	}
	own, ofGroup := m.changes()
	if len(own)+len(ofGroup) > 0 {
		if err := m.allow(d.Queue, queue.OpConfigureGroup); err != nil {
			return err
		}
	}
	if d.Mode != queuewire.OnlyChange || m.changesTarget() && e.Works() {
		if err := m.ensureTopics(ctx); err != nil {
			return err
		}
	}
	if len(own)+len(ofGroup)+len(d.Definitions)+len(m.Steps()) > 0 || e.Closing || movesIn {
		m.Add(&cluster.ChangeQueue{ID: e.ID, Version: e.Version, Ops: own, MoveIn: movesIn})
	}
	m.changeGroup(ofGroup)
	m.noteFormerTarget(e)
	m.reportPolicies(e, own)
	return nil
}

// reportPolicies adds a note for each changed config that a policy overrides. It also reports effective values
// that change indirectly through a policy.
func (m *queuePlanner) reportPolicies(e Entry, ops []cluster.ConfigOp) {
	inEffect, layers := m.layers.Changed(m.has, m.wants)
	for _, name := range slices.Sorted(maps.Keys(layers.Policy)) {
		_, covered := layers.Covered[name]
		before, after := m.valueWith(e.Configs, name), m.valueWith(inEffect, name)
		if covered && name != setting.DeadLettersTo && slices.ContainsFunc(ops, func(op cluster.ConfigOp) bool { return op.Name == name }) {
			m.note("an AMQP policy sets %s to %s; the value set on the queue applies once that policy is removed", name, after)
		}
		if before != after && !slices.ContainsFunc(m.made.Changes, func(c queuewire.ConfigChange) bool { return c.Name == name }) {
			m.made.Changes = append(m.made.Changes, queuewire.ConfigChange{Name: name, Before: before, After: after})
		}
	}
	m.made.DeadTopic = m.valueWith(inEffect, setting.DeadLetters)
}

// configure computes m.wants. If defaults is not nil, it fills in the unset configs from defaults, and gives the
// queue a dead-letter topic.
func (m *queuePlanner) configure(ctx context.Context, defaults map[string]string) error {
	m.wants = map[string]string{}
	maps.Copy(m.wants, m.has)
	for name, value := range defaults {
		if now, set := m.has[name]; !set || now == setting.ResetDeleted {
			m.wants[name] = value
		}
	}
	for _, name := range m.d.Unset {
		delete(m.wants, name)
	}
	change := setting.Change{Asked: map[string]string{}, Has: func(name string) string {
		return cmp.Or(m.layers.Policy[name], m.wanted(name))
	}}
	for name, value := range m.d.Configs {
		change.Asked[name] = strings.TrimSpace(value)
	}
	replaced := setting.Of(setting.ReplaceWaiting).On(m.has)
	if replaced && change.Asked[setting.Order] == "" && !setting.OrdersByKey(func(name string) string { return cmp.Or(change.Asked[name], change.Has(name)) }) {
		m.note("order by key ends together with replacement; to keep the order, turn it on explicitly")
	}
	notes, err := change.FitBackoff()
	if err != nil {
		return refusal(kerr.InvalidConfig, queuewire.BadBackoff, "%v", err)
	}
	if m.d.RetryForMillis > 0 {
		more, err := change.RetryFor(m.d.RetryForMillis, int(m.s.queues.Settings().Share.MaxDeliveries))
		if err != nil {
			return errorf(Invalid, "%v", err)
		}
		notes = append(notes, more...)
	}
	if !m.fromGateway {
		m.made.Notes = slices.Concat(m.made.Notes, notes, change.Surprises())
	}
	for name, value := range change.Asked {
		m.want(name, value)
	}
	limit := setting.Of(setting.Deliveries)
	beginsToGiveUp := m.has[limit.Config] == limit.Off && m.wants[limit.Config] != limit.Off && m.d.Mode == queuewire.CreateOrChange && !m.fromGateway
	return m.chooseDeadLetters(ctx, defaults != nil || beginsToGiveUp || m.d.SomeDeadLetters)
}

// wanted returns the value that a config will have.
func (m *queuePlanner) wanted(name string) string { return m.valueWith(m.wants, name) }

// valueWith returns the value that a config would have if own were the queue's explicitly set configs.
func (m *queuePlanner) valueWith(own map[string]string, name string) string {
	return m.s.queues.ConfigValue(catalog.WithImplied(m.Before, m.d.Queue, own), name)
}

// want sets a config, unless value is already its default. A value that another config implies is still set,
// because that other config may change later. The overflow behaviour may also be set despite being the default,
// because a policy would otherwise replace it.
func (m *queuePlanner) want(name, value string) {
	if m.wanted(name) != value || m.s.queues.ConfigValue(m.wants, name) != value || name == setting.Overflow && (m.layers.Policy[name] != "" || m.unlimited()) {
		m.wants[name] = value
	}
}

// unlimited reports whether the queue will have no explicitly set length limit.
func (m *queuePlanner) unlimited() bool {
	has := func(limit string) bool { return setting.Of(limit).On(m.wants) || setting.Of(limit).On(m.d.Configs) }
	return !has(setting.MaxJobs) && !has(setting.MaxBytes)
}

// changes adds the changed configs to m.made. It returns the operations for this queue and for its whole group separately.
func (m *queuePlanner) changes() (own, ofGroup []cluster.ConfigOp) {
	names := slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(m.has)), maps.Keys(m.wants))))
	for _, name := range slices.Compact(names) {
		before, had := m.has[name]
		after, set := m.wants[name]
		if had == set && before == after {
			continue
		}
		if before = m.valueWith(m.has, name); before == setting.ResetDeleted {
			before = m.s.queues.ConfigValue(nil, name)
		}
		if before != m.wanted(name) {
			m.made.Changes = append(m.made.Changes, queuewire.ConfigChange{Name: name, Before: before, After: m.wanted(name)})
		}
		op := cluster.ConfigOp{Name: name, Value: after}
		if !set {
			op.Kind = cluster.ConfigDelete
		}
		if setting.Of(name).Is(setting.WholeGroup) {
			ofGroup = append(ofGroup, op)
		} else {
			own = append(own, op)
		}
	}
	return own, ofGroup
}

// changeGroup changes group-wide configs, and adds a note that lists the other queues affected.
func (m *queuePlanner) changeGroup(ops []cluster.ConfigOp) {
	if len(ops) == 0 {
		return
	}
	m.RestsOnGroup(m.d.Group)
	m.Add(&cluster.AlterGroupConfigs{Group: m.d.Group, Ops: ops})
	var names, others []string
	for _, op := range ops {
		names = append(names, op.Name)
	}
	hidden := int64(0)
	for q := range m.Before.QueuesOfGroup(m.d.Group) {
		switch {
		case q.Topic == m.d.Topic:
		case m.s.May(m.caller, Need{OpDescribe, Queue(q.QueueKey)}):
			others = append(others, q.Topic)
		default:
			hidden++
		}
	}
	if hidden > 0 {
		others = append(others, units.Plural(hidden, "topic")+" that you may not describe")
	}
	if others != nil {
		m.note("all queues of group %s share %s, so this also changes its queues on: %s", m.d.Group, strings.Join(names, " and "), strings.Join(others, ", "))
	}
}
