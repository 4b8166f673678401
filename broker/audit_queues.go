package broker

import (
	"cmp"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// Changed writes a line for each step of a plan. Topics, configs and groups get the names of Kafka's requests
// for them, so that one search finds all such changes.
func (g *gate) Changed(c queue.Caller, p *catalog.Plan, err error) {
	if g.srv.cfg.Audit == nil {
		return
	}
	write := func(request, resource, detail string) { g.auditChange(c, request, resource, detail, err) }
	configured := func(resource string, ops []cluster.ConfigOp) {
		if len(ops) > 0 {
			write("IncrementalAlterConfigs", resource, namesOf(ops, func(op *cluster.ConfigOp) string { return op.Name }))
		}
	}
	for _, step := range p.Steps() {
		switch step := step.(type) {
		case *cluster.CreateTopic:
			write("CreateTopics", topic(step.Name), "")
		case *cluster.CreatePartitions:
			write("CreatePartitions", topic(p.Image.TopicByID(step.ID).Name), "")
		case *cluster.DeleteTopic:
			write("DeleteTopics", topic(p.Before.TopicByID(step.ID).Name), "")
		case *cluster.AlterTopicConfigs:
			configured(topic(p.Before.TopicByID(step.ID).Name), step.Ops)
		case *cluster.AlterGroupConfigs:
			configured("group "+step.Group, step.Ops)
		case *cluster.CreateQueue:
			write("CreateQueue", "group "+step.Queue.Group, topic(step.Queue.Topic))
		case *cluster.ChangeQueue:
			if q := p.Before.QueueByID(step.ID); len(step.Ops) > 0 {
				write("ChangeQueue", "group "+q.Group, topic(q.Topic))
				configured("group "+q.Group, step.Ops)
			}
		case *cluster.DeleteQueue:
			q := p.Before.QueueByID(step.ID)
			write("DeleteQueue", "group "+q.Group, topic(q.Topic))
			if !catalog.HasQueues(p.Image, q.Group) {
				write("DeleteGroups", "group "+q.Group, "")
			}
		case *cluster.Define:
			if err == nil {
				g.Defined(c, step.Changes)
			}
		}
	}
}

// Purged writes the line that Kafka's request for the same purge gets.
func (g *gate) Purged(c queue.Caller, q queuewire.Queue, partitions int, err error) {
	t := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: q.Topic}
	for number := range int32(partitions) {
		p := kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: number}
		queuewire.GiveUp(&p.UnknownTags, math.MaxInt64)
		t.Partitions = append(t.Partitions, p)
	}
	g.auditChange(c, "AlterShareGroupOffsets", "group "+q.Group, shareChangeText(&t), err)
}

// ChangedSchedule writes the action and the schedule's name, and nothing that its jobs say.
func (g *gate) ChangedSchedule(c queue.Caller, call *queuewire.ScheduleCall, topic string, err error) {
	g.auditChange(c, "ChangeSchedule", "topic "+topic, string(call.Action)+" "+call.Name, err)
}

// ChangedJob writes the action and the job's name, and nothing that the job says.
func (g *gate) ChangedJob(c queue.Caller, call *queuewire.JobCall, err error) {
	action := string(call.Action)
	if call.Edit != nil {
		action = "edit and " + action
	}
	g.auditChange(c, "ChangeJob", "group "+call.Group, action+" "+call.Name.String(), err)
}

func (g *gate) auditChange(c queue.Caller, request, resource, detail string, err error) {
	e := audit.Entry{Event: audit.Change, Client: host.Clip(cmp.Or(c.ClientID, c.Listener)), Request: request, Resource: resource, Detail: detail}
	if code, _ := protocol.ErrorOf(err); code != 0 {
		e.Error = kerr.TypedErrorForCode(code).Message
	}
	gatewayClient{g.srv, c}.audit(e)
}
