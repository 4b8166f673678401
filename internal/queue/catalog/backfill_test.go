package catalog

import (
	"maps"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
)

// upgraded returns metadata with some topics that has just reached feature level 8. The group g has the configs.
func upgraded(topics string, configs map[string]string) *cluster.Image {
	image := cluster.NewMachine().Image().With(&cluster.BootstrapCluster{ClusterID: "c", FeatureLevel: cluster.QueueEntriesLevel - 1})
	for i, name := range append(strings.Fields(topics), node.OffsetsTopic) {
		image = image.With(&cluster.CreateTopic{Name: name, ID: cluster.TopicID{byte(1 + i)}, Assignment: [][]int32{{1}}, Configs: map[string]string{setting.DeleteFinished: "true"}})
	}
	for name, value := range configs {
		image = image.With(&cluster.AlterGroupConfigs{Group: "g", Ops: []cluster.ConfigOp{{Name: name, Value: value}}})
	}
	return image.With(&cluster.RaiseFeatureLevel{Level: cluster.QueueEntriesLevel})
}

func made(name, value string) map[string]string {
	configs := setting.ForNew(0)
	configs[name] = value
	return configs
}

func TestBackfill(t *testing.T) {
	for name, c := range map[string]struct {
		topics, read string
		configs      map[string]string
		want         string
	}{
		"a group that has joined":            {"a b", "a b", nil, "a b"},
		"a topic that was deleted":           {"", "a", nil, "a"},
		"a topic with the name of the group": {"a g", "a", made(setting.DeadLetters, "dlq.a"), "a"},
		"half made by SQS":                   {"g", "", made(setting.LimitAt, "take"), "g"},
		"a group that was deleted":           {"g", "", made(setting.DeadLetters, "dlq.g"), ""},
		"the same, with a name of its own":   {"a", "", made(setting.DeadLetters, "dlq.a"), ""},
		"group and topic deleted":            {"", "", made(setting.LimitAt, "take"), ""},
		"deleted":                            {"g", "", map[string]string{setting.Reset: setting.ResetDeleted}, ""},
		"configured in advance":              {"g", "", map[string]string{setting.Reset: "earliest"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := NewPlan(upgraded(c.topics, c.configs))
			p.Adopt("g", strings.Fields(c.read))
			var got []string
			for q := range p.Image.QueuesOfGroup("g") {
				got = append(got, q.Topic)
				guessed := LookUp(p.Before, queuewire.Queue(q.QueueKey))
				if !maps.Equal(q.Configs, c.configs) || guessed.Works() && guessed.ID != q.ID || Of(p.Image, q).ReceiptID() != 0 {
					t.Errorf("%+v has become %+v", guessed.Queue, q)
				}
			}
			if strings.Join(got, " ") != c.want || p.Err != nil {
				t.Errorf("there are queues on %q (%v), want %q", got, p.Err, c.want)
			}
			again := NewPlan(p.Image)
			if again.Adopt("g", strings.Fields(c.read)); len(again.Steps()) > 0 {
				t.Errorf("a second backfill has %d steps", len(again.Steps()))
			}
		})
	}
}

func TestJoiningInheritsNothingThatRemovesJobs(t *testing.T) {
	p := NewPlan(upgraded("a b", nil).With(&cluster.QueuesBackfilled{}))
	p.Create(NewQueue(p.Image, cluster.QueueKey{Topic: "a", Group: "g"}, made(setting.TTL, "1000")))
	b := queuewire.Queue{Topic: "b", Group: "g"}
	if got := Configs(p.Image, b); !maps.Equal(got, setting.ForNew(0)) {
		t.Errorf("a second topic would get %v", got)
	}
	p.Add(&cluster.AlterGroupConfigs{Group: "g", Ops: []cluster.ConfigOp{{Name: setting.TTL, Value: "2000"}}})
	if got := Configs(p.Image, b); !maps.Equal(got, made(setting.TTL, "2000")) {
		t.Errorf("with a time to live for the whole group it would get %v", got)
	}
	p.DeleteOfGroup("g", "")
	if got := Configs(p.Image, b); !maps.Equal(got, made(setting.TTL, "2000")) {
		t.Errorf("the deleted group leaves %v, and not what was set for it", got)
	}
	p = NewPlan(p.Before)
	own := made(setting.TTL, "1000")
	own[setting.Reset], own[setting.DeadLetters], own[setting.DeadLettersTo] = "latest", "x", setting.ToRouter
	p.Create(NewQueue(p.Image, cluster.QueueKey{Topic: "a", Group: "g"}, own))
	p.DeleteOfGroup("g", "")
	if got := Configs(p.Image, b); !maps.Equal(got, setting.ForNew(0)) || p.Err != nil {
		t.Errorf("the deleted group leaves %v (%v)", got, p.Err)
	}
}

func TestAWorkersFurtherTopicTakesNoLimitOfAnUpgradedQueue(t *testing.T) {
	p, b := NewPlan(upgraded("a b", made(setting.TTL, "1000"))), queuewire.Queue{Topic: "b", Group: "g"}
	p.Adopt("g", []string{"a"})
	if p.Join(b); !maps.Equal(Configs(p.Image, b), setting.ForNew(0)) || p.Err != nil {
		t.Errorf("it has %v (%v)", Configs(p.Image, b), p.Err)
	}
}

func TestAQueueStaysDeletedWhenItsGroupGetsAnother(t *testing.T) {
	p, a := NewPlan(upgraded("a b", nil).With(&cluster.QueuesBackfilled{})), queuewire.Queue{Topic: "a", Group: "g"}
	p.Create(NewQueue(p.Image, cluster.QueueKey(a), setting.ForNew(0)))
	p.Delete(LookUp(p.Image, a), true)
	if p.Create(NewQueue(p.Image, cluster.QueueKey{Topic: "b", Group: "g"}, setting.ForNew(0))); !WasDeleted(p.Image, a) || p.Err != nil {
		t.Errorf("a worker would run its finished jobs again (%v)", p.Err)
	}
}
