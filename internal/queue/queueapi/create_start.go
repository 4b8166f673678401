package queueapi

import (
	"cmp"
	"context"
	"maps"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/text/units"
)

// This file plans where a new queue starts in an existing topic.

// planStartOffsets sets the start offsets of a new queue in an existing topic. It adds notes about skipped records
// and weak replication.
func (m *queuePlanner) planStartOffsets(ctx context.Context, q *cluster.Queue, t *cluster.Topic) error {
	m.noteRisk(t)
	from := m.from()
	if m.d.DryRun && from.Kind == queuewire.AtBeginning {
		m.noteRecords(ctx, t)
	}
	if from.Kind == queuewire.AtBeginning { // this needs no leader
		q.Start = []int64{0}
		if ends := catalog.NotedEnds(m.Before, t.Name); ends != nil && m.fromGateway {
			q.Start = ends
		}
		return nil
	}
	asking, cancel := m.s.queues.WhileExists(ctx, Entry{Log: t})
	defer cancel()
	offsets, skipped, err := m.s.queues.Offsets(asking, t, from)
	if err != nil && m.s.queues.Image().TopicByID(t.ID) == nil {
		return cluster.ErrChangedMeanwhile
	}
	if q.Start, q.StartEpochs = offsets, m.s.queues.LeaderEpochs(t); skipped > 0 {
		m.note("the queue skips %s that topic %s has already; to get them, run: fanfold queue rewind %s --to beginning", units.Plural(skipped, "record"), t.Name, m.d.Args())
	}
	return err
}

// noteRisk adds a note if the loss of one node or rack would stop a topic, and a better placement is possible.
func (m *queuePlanner) noteRisk(t *cluster.Topic) {
	var nodes []risk.Node
	for _, n := range m.Before.Nodes() {
		nodes = append(nodes, risk.Node{ID: n.ID, Rack: n.Rack})
	}
	const remedy = "to fix that, run: fanfold cluster protect"
	for _, p := range t.Partitions {
		var replicas []int32
		for _, r := range p.Wanted() {
			replicas = append(replicas, r.Node)
		}
		switch risk.Placement(replicas, nodes) {
		case risk.FewReplicas:
			m.note("topic %s has only %s, so the loss of one node can stop its jobs; %s", t.Name, units.Plural(int64(len(replicas)), "replica"), remedy)
			return
		case risk.OneRack:
			m.note("topic %s has too many replicas in one rack, so the loss of that rack stops its jobs; %s", t.Name, remedy)
			return
		}
	}
	if has, usual := describeTopic(t).Replicas, m.s.queues.UsualReplicas(m.Before); has < usual && m.d.Replicas == 0 {
		m.note("topic %s has %s of each partition, and that of a new queue would have %d; its jobs are less safe against the loss of a node", t.Name, units.Plural(int64(has), "replica"), usual)
	}
}

// from returns where a new queue begins on a topic that exists.
func (m *queuePlanner) from() queuewire.Position {
	d := &m.d
	if d.From != nil {
		return *d.From
	}
	if m.fromGateway {
		return d.from(m.Before)
	}
	reset := d.Configs[setting.Reset]
	if d.Mode == queuewire.ForWorker {
		reset = m.wants[setting.Reset]
	}
	switch c, _ := configs.EffectiveGroup(configs.BrokerConfig{}, map[string]string{setting.Reset: cmp.Or(reset, "earliest")}); { // an invalid value is refused when the plan is validated
	case c.Share.Earliest:
		return queuewire.Position{Kind: queuewire.AtBeginning}
	case c.Share.RecentMillis > 0:
		return queuewire.Position{Kind: queuewire.AtTime, N: m.s.Now().UnixMilli() - c.Share.RecentMillis}
	}
	return queuewire.Position{Kind: queuewire.AtEnd}
}

// makesTopic reports whether the topic of a gateway's new queue is new, or was created for an earlier queue of the same kind.
func (d *Declaration) makesTopic(image *cluster.Image) bool {
	t := image.Topic(d.Topic)
	return t == nil || len(t.Configs) > 0 && maps.Equal(t.Configs, d.TopicConfigs) || catalog.MirrorsGatewayTopic(image, t)
}

// from returns where a gateway's new queue begins on a topic that exists. Dead letters are never skipped.
func (d *Declaration) from(image *cluster.Image) queuewire.Position {
	deleted := catalog.WasDeleted(image, d.Queue)
	skips := deleted || d.Empty && catalog.Configs(image, d.Queue)[setting.Reset] == ""
	for source := range image.QueuesWithTarget(d.Topic) {
		if catalog.OwnDeadTopic(source.Configs) != "" || source.Configs[setting.DeadLettersTo] == setting.ToQueue && !deleted { // while a target queue is deleted, its dead letters wait at their source
			skips = false
		}
	}
	if skips && !image.IsMirror(d.Topic) { // the records of a mirror are the jobs of its source
		return queuewire.Position{Kind: queuewire.AtEnd}
	}
	return queuewire.Position{Kind: queuewire.AtBeginning}
}

// noteRecords adds a note to a dry run with the number of existing records that would become jobs, if the leaders
// respond in time.
func (m *queuePlanner) noteRecords(ctx context.Context, t *cluster.Topic) {
	ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
	defer cancel()
	if _, records, _ := m.s.queues.Offsets(ctx, t, queuewire.Position{Kind: queuewire.AtEnd}); records > 0 {
		m.note("%s of topic %s would become jobs; to begin without them, add: --from end", units.Plural(records, "record"), t.Name)
	}
}

// noteLostJobs warns that a share group may have lost jobs before it was configured as a queue, unless its topic
// is known to be empty.
func (m *queuePlanner) noteLostJobs(ctx context.Context, e Entry) {
	lost := setting.LostBeforeCreation(func(config string) string { return m.valueWith(m.has, config) }, m.d.Args())
	if lost == "" || e.Log == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
	defer cancel()
	if _, records, err := m.s.queues.Offsets(ctx, e.Log, queuewire.Position{Kind: queuewire.AtEnd}); records > 0 || err != nil {
		m.note("%s", lost)
	}
}
