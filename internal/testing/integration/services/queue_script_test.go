package services_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// upgradingScript takes the steps of a deletion, and upgrades the last old node after the first one.
type upgradingScript struct {
	queueapi.Script
	g *queueRig
}

func (s upgradingScript) Delete(ctx context.Context, _ queueapi.Caller, d queuewire.Delete) (*queuewire.Deleted, error) {
	g, local := s.g, s.g.Node(1).Local()
	g.withClient(func(ctx context.Context, c *admin.Client) error {
		_, err := c.Admin.DeleteGroup(ctx, d.Group)
		return err
	})
	g.upgrade(3)
	for local.Image().Queue(cluster.QueueKey(d.Queue)) == nil {
		g.Must(ctx.Err())
		g.Pass(10 * time.Millisecond)
	}
	if d.Topics != queuewire.KeepTopics {
		_, err := local.Propose(ctx, &cluster.DeleteTopic{ID: local.Image().Topic(d.Topic).ID})
		g.Must(err)
	}
	_, err := local.Propose(ctx, &cluster.AlterGroupConfigs{Group: d.Group, Replace: true})
	return &queuewire.Deleted{}, err
}

func (g *queueRig) upgrade(id int32) {
	g.T.Helper()
	g.Must(g.Node(id).Stop())
	g.Node(id).MaxFeatureLevel = 0
	g.Must(g.Heal())
	g.Must(g.AwaitHealthy(g.T.Context()))
}

func TestBackfillRevivesNoQueueThatIsBeingDeleted(t *testing.T) {
	t.Parallel()
	ofSQS := queuewire.Spec{
		NoDeadLetters: true,
		Configs:       map[string]string{setting.LimitAt: "take"},
		TopicConfigs:  map[string]string{setting.DeleteFinished: "true"},
	}
	for _, topics := range []queuewire.TopicFate{queuewire.DeleteTopics, queuewire.KeepTopics} {
		withQueueAt(t, 3, node.QueueEntriesLevel-1, ofSQS, func(g *queueRig) {
			g.upgrade(1)
			g.upgrade(2)
			g.service().SetScript(upgradingScript{g: g})
			_, err := g.service().Delete(g.T.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: g.queue, Topics: topics}})
			g.Must(err)
			g.Pass(time.Second)
			g.withClient(func(ctx context.Context, c *admin.Client) error {
				groups, err := c.Admin.ListGroups(ctx)
				if queues := g.Node(1).Local().Image().NumQueues(); queues > 0 || len(groups) > 0 {
					g.T.Errorf("topics %q: %d queues and the groups %v are left", topics, queues, groups.Groups())
				}
				return err
			})
		})
	}
}

// crossingScript upgrades the last old node before a request of a creation. With 0 it does so before the node's own script.
type crossingScript struct {
	queueapi.Script
	g      *queueRig
	client *admin.Client
	before int
}

func (s *crossingScript) step() {
	if s.before--; s.before != -1 {
		return
	}
	s.g.upgrade(3)
	for !s.g.service().HasEntries() {
		s.g.Pass(time.Millisecond)
	}
}

func (s *crossingScript) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	s.step()
	return s.client.Request(ctx, req)
}

func (s *crossingScript) Create(ctx context.Context, c queueapi.Caller, spec queuewire.Spec) (made *queuewire.Made, err error) {
	if s.step(); s.before < 0 {
		return s.Script.Create(ctx, c, spec)
	}
	s.g.withClient(func(ctx context.Context, client *admin.Client) error {
		s.client = client
		made, err = queuemake.InSteps(ctx, s, spec)
		return nil
	})
	return made, err
}

func TestQueueOwnsItsTopicIfLevelRisesDuringItsCreation(t *testing.T) {
	longtest.FromCI(t, "it upgrades a cluster for each request of a creation")
	t.Parallel()
	for before, reached := 0, true; reached; before++ {
		reached = false
		withQueueAt(t, 3, node.QueueEntriesLevel-1, queuewire.Spec{}, func(g *queueRig) {
			g.upgrade(1)
			g.upgrade(2)
			script, q := &crossingScript{Script: g.Node(1).Admin().Script(), g: g, before: before}, queueapi.Queue{Topic: "new", Group: "new"}
			g.service().SetScript(script)
			d := queueapi.Declaration{Name: queueapi.Name{VirtualHost: "/", Name: "new"}, Spec: queuewire.Spec{
				Queue: q, Mode: queuewire.OnlyCreate, Partitions: 1, NoDeadLetters: true, TopicConfigs: map[string]string{setting.DeleteFinished: "true"},
			}}
			if _, _, err := g.service().Declare(g.T.Context(), anybody, d); err != nil { // the restart has moved a coordinator
				_, _, err = g.service().Declare(g.T.Context(), anybody, d)
				g.Must(err)
			}
			g.Pass(5 * time.Second)
			if reached = script.before < 0; !g.service().Definitions().Queue(q).HasOwnTopic() {
				g.T.Errorf("before request %d: the topic would stay after the queue", before)
			}
		})
	}
}
