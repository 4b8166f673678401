//go:build ci

package amqp_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

type texts = map[string]string

// configure is `fanfold queue create`. It returns the notes.
func (s simulation) configure(name string, configs texts) string {
	s.t.Helper()
	made, err := s.Node(1).Queues().Create(s.t.Context(), queueapi.Itself("test"), queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}, Configs: configs})
	must(s.t, err)
	s.pass(time.Second)
	return strings.Join(made.Notes, "; ")
}

func (s simulation) operator() *admin.Client {
	c := (&simrig.Rig{T: s.t, Cluster: s.Cluster}).Connect()
	s.t.Cleanup(c.Close)
	return c
}

// wantConfigs compares the values that are in effect, also by default.
func (s simulation) wantConfigs(name string, want texts) {
	s.t.Helper()
	d, err := s.Node(2).Queues().Describe(s.t.Context(), queueapi.Itself("test"), queuewire.Describe{Queue: queueapi.Queue{Topic: name, Group: name}, Details: queuewire.Details{Configs: true}})
	must(s.t, err)
	got := texts{}
	for _, c := range d.Configs {
		if _, wanted := want[c.Name]; wanted {
			got[c.Name] = *c.Value
		}
	}
	if !maps.Equal(got, want) {
		s.t.Errorf("%s has %v, want %v", name, got, want)
	}
}

var everySetting = policy("all", "^q", 0, amqp.Table{
	"message-ttl": int64(60_000), "max-length": int64(100), "max-length-bytes": int64(5000), "overflow": "drop-head",
	"delivery-limit": int64(1), "dead-letter-exchange": "", "dead-letter-routing-key": "dead",
})

func TestOwnSettingsComeBackAfterAPolicy(t *testing.T) {
	simulate(t, func(s simulation) {
		own := texts{setting.TTL: "90000", setting.MaxJobs: "7", setting.MaxBytes: "9000", setting.Overflow: "refuse", setting.Deliveries: "5"}
		c, quorum := s.at(1), rabbit.Table{"x-queue-type": "quorum"}
		c.declare("dead", nil)
		c.declare("q-before", quorum)
		s.configure("q-before", own)
		s.set(everySetting)
		c.declare("q-while", quorum)
		if notes := s.configure("q-while", own); !strings.Contains(notes, "an AMQP policy sets "+setting.TTL+" to 60000") {
			s.t.Errorf("the notes do not name the policy: %s", notes)
		}
		both := func(want texts) {
			s.t.Helper()
			s.wantConfigs("q-before", want)
			s.wantConfigs("q-while", want)
		}
		both(texts{setting.TTL: "60000", setting.MaxJobs: "7", setting.MaxBytes: "5000", setting.Overflow: "refuse", setting.Deliveries: "2", setting.DeadLetters: "dead"})

		s.set(policy("higher", "^q", 1, amqp.Table{"max-length": int64(3)}))
		both(texts{setting.TTL: "90000", setting.MaxJobs: "3", setting.Deliveries: "5", setting.DeadLettersTo: "topic"})
		s.unset("all")
		s.set(policy("higher", "^other", 1, amqp.Table{"max-length": int64(3)}))
		both(own)
		s.wantConfigs("q-before", texts{setting.DeadLetters: "dlq.q-before"})
		s.wantConfigs("q-while", texts{setting.DeadLetters: "dlq.q-while"})
	})
}

func TestKafkasConfigsAreAQueuesOwn(t *testing.T) {
	simulate(t, func(s simulation) {
		operator, c := s.operator(), s.at(1)
		setTTL := func(op kmsg.IncrementalAlterConfigOp, value *string) {
			req := kmsg.NewPtrIncrementalAlterConfigsRequest()
			req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "q",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: setting.TTL, Op: op, Value: value}},
			}}
			must(s.t, errOf(req.RequestWith(s.t.Context(), operator.Client)))
			s.pass(time.Second)
		}
		c.declare("q", nil)
		c.declare("q-stream", rabbit.Table{"x-queue-type": "stream"})
		s.set(policy("p", "^q", 0, amqp.Table{"message-ttl": int64(60_000), "max-age": "1h"}))
		setTTL(kmsg.IncrementalAlterConfigOpSet, new("1000"))
		s.wantConfigs("q", texts{setting.TTL: "1000"})
		setTTL(kmsg.IncrementalAlterConfigOpDelete, nil)
		s.wantConfigs("q", texts{setting.TTL: "60000"})
		setTTL(kmsg.IncrementalAlterConfigOpSet, new("60000")) // no config changes by that

		keeps := func(want string) {
			s.t.Helper()
			if got := s.Node(2).Queues().Definitions().Topic("q-stream").Configs["retention.ms"]; got != want {
				s.t.Errorf("the stream keeps %s, want %s", got, want)
			}
		}
		must(s.t, errOf(operator.Admin.AlterTopicConfigs(s.t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("7200000")}}, "q-stream")))
		s.pass(time.Second)
		keeps("3600000")
		s.unset("p")
		keeps("7200000")
		s.wantConfigs("q", texts{setting.TTL: "60000"})
	})
}

// Feature level 10 has written the policy over the queues' configs, and has kept nothing else. The archive is from these steps:
//
//  1. The queues dead and q are declared, and q gets a delivery limit of 2.
//  2. The policy everySetting is set, and then q gets a time to live of 90 seconds.
//  3. The queue q-longer is declared, and gets a maximum length of 500.
func TestUpgradeUnderAPolicyChangesNoSetting(t *testing.T) {
	simulateFrom(t, "testdata/level-10-policy.tar.gz", func(s simulation) {
		s.pass(20 * time.Second)
		if l := s.Node(2).Queues().Definitions().Layers(queueapi.Queue{Topic: "q", Group: "q"}); len(l.Covered) == 0 {
			s.t.Fatal("the queue has got no layers")
		}
		s.wantConfigs("q", texts{setting.TTL: "90000", setting.MaxJobs: "100", setting.Overflow: "drop-oldest", setting.DeadLetters: "dead"})
		s.wantConfigs("q-longer", texts{setting.MaxJobs: "500", setting.Overflow: "drop-oldest"})
		s.unset("all")
		s.wantConfigs("q", texts{setting.TTL: "90000", setting.MaxJobs: "-1", setting.Deliveries: "2", setting.DeadLetters: "dlq.q", setting.DeadLettersTo: "topic"})
	})
}

func TestExportAndDescribeTellOwnSettingsFromAPolicys(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	operator, c := operatorAndClient(t, s)
	c.declare("q", nil)
	c.declare("q-plain", rabbit.Table{"x-message-ttl": 5000, "x-max-length": 5})
	must(t, errOf(s.Exchanges.SetPolicy(t.Context(), queueapi.Caller{}, everySetting, false)))
	queueCreate(t, s, "q", "q", texts{setting.TTL: "120000", setting.Deliveries: "2"})

	file, _, err := apply.Export(t.Context(), operator, false)
	must(t, err)
	if len(file.Queues) != 1 {
		t.Fatalf("want an entry only for q: %+v", file.Queues)
	}
	q := file.Queues[0]
	configs, err := q.AsConfigs()
	must(t, err)
	if !maps.Equal(configs, texts{setting.TTL: "120000", setting.Deliveries: "2"}) || len(q.Configs) > 0 || *q.DeadLetterTopic != "dlq.q" {
		t.Errorf("the export has %v of %+v", configs, q)
	}

	state, err := admin.DescribeQueue(t.Context(), operator, admin.Queue{Topic: "q", Group: "q"}, false)
	must(t, err)
	sources := texts{}
	for _, c := range state.Configs {
		sources[c.Name] = c.Source
	}
	if sources[setting.DeadLetters] != "AMQP policy; without it: dlq.q" || sources[setting.Deliveries] != "group" {
		t.Errorf("the configs come from %v", sources)
	}
}

func TestAPolicyThatComesLaterMeetsOwnSettings(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q-raised", rabbit.Table{"x-max-length": 10})
		s.configure("q-raised", texts{setting.MaxJobs: "1000"})
		c.declare("q-refuses", nil)
		s.configure("q-refuses", texts{setting.Overflow: "refuse"})
		s.set(policy("p", "^q", 0, amqp.Table{"max-length": int64(500)}))
		s.wantConfigs("q-raised", texts{setting.MaxJobs: "500"})
		s.wantConfigs("q-refuses", texts{setting.MaxJobs: "500", setting.Overflow: "refuse"})
	})
}
