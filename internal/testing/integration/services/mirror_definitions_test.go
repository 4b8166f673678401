//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// startRegion starts a node with all gateways, which allows everything until it has ACLs.
func startRegion(t *testing.T, pushHosts ...string) *simrig.Rig {
	return simrig.Start(t, nil, simtest.Config{Seed: longtest.Seed(t), Nodes: 1, SQS: true, AMQP: true, Adjust: func(cfg *server.Config) {
		cfg.Broker.Authorizer = &acl.Policy{AllowUncovered: true}
		cfg.Gateways.PushAllowedHosts = pushHosts
		cfg.Gateways.SNSAllowedHosts = pushHosts
	}})
}

func withStandby(t *testing.T, test func(*testing.T, *mirrorRig)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		test(t, &mirrorRig{t: t, source: startRegion(t, "127.0.0.1", "127.0.0.2"), target: startRegion(t, "127.0.0.1")})
	})
}

func declareIn(r *simrig.Rig, file string) {
	r.T.Helper()
	wanted, err := declared.Read(strings.NewReader(file), nil)
	r.Must(err)
	planner := apply.To(r.Client)
	plan, err := planner.Plan(r.T.Context(), wanted)
	r.Must(err)
	_, err = planner.Apply(r.T.Context(), wanted, plan)
	r.Must(err)
}

func definitionsText(r *simrig.Rig, d *apply.Definitions) string {
	for _, q := range d.File.Queues { // the export of a copy has them under topics
		q.Partitions = 0
	}
	var text strings.Builder
	r.Must(d.File.WriteYAML(&text, d.Comments...))
	return text.String()
}

func definitionsIn(r *simrig.Rig) string {
	d, err := apply.ExportDefinitions(r.T.Context(), r.Client)
	r.Must(err)
	return definitionsText(r, d)
}

// awaitDefinitions waits until the standby has the source's present definitions, and knows the queues of all its mirrors.
func (r *mirrorRig) awaitDefinitions(topic string) {
	r.t.Helper()
	want := definitionsIn(r.source)
	r.target.Await("the definitions are stored", func() bool {
		d, err := mirror.StoredDefinitions(r.t.Context(), r.target.Client, topic)
		return err == nil && definitionsText(r.target, d) == want
	})
	r.target.Pass(mirrorwire.ReportInterval)
}

// promoteAlone promotes without the source, and returns the notes.
func (r *mirrorRig) promoteAlone(dryRun bool, topics ...string) (notes string) {
	r.t.Helper()
	cfg := r.config()
	cfg.Source = nil
	promoted, err := r.promote(cfg, mirror.PromoteOptions{Force: true, DryRun: dryRun}, topics...)
	must(r.t, err)
	for i := range promoted {
		notes += strings.Join(promoted[i].Notes, "\n") + "\n"
	}
	return notes
}

// wantParts checks that a text has some parts, and lacks those that begin with "!".
func wantParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if bare, lacks := strings.CutPrefix(part, "!"); strings.Contains(text, bare) == lacks {
			t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

func channelTo(r *simrig.Rig) *amqp.Channel {
	host, _, _ := strings.Cut(r.Address(1), ":")
	conn, err := amqp.DialConfig("amqp://"+host, amqp.Config{Dial: func(network, address string) (net.Conn, error) {
		return r.ClientHost(3).Dialer()(context.Background(), network, address)
	}})
	r.Must(err)
	r.T.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	r.Must(err)
	return ch
}

func pauseIn(r *simrig.Rig, queue string) {
	_, _, err := admin.PauseQueue(r.T.Context(), r.Client, admin.Queue{Topic: queue, Group: queue}, true)
	r.Must(err)
}

func denyIn(r *simrig.Rig, on *kadm.ACLBuilder, op kadm.ACLOperation) {
	on.ResourcePatternType(kadm.ACLPatternLiteral)
	allowed := *on
	for _, rule := range []*kadm.ACLBuilder{allowed.Allow("User:*").Operations(kadm.OpAll), on.Deny("User:*").Operations(op)} {
		created, err := r.Client.Admin.CreateACLs(r.T.Context(), rule)
		r.Must(err)
		r.Must(created[0].Err)
	}
}

const standbyFile = `
vhosts: [{name: prod}]
policies: [{name: short, vhost: prod, pattern: ^audit, definition: {max-length: 500}}]
exchanges: [{name: events, vhost: prod, type: topic}, {name: unused, type: fanout}]
amqp_queues:
  - {name: audit, vhost: prod, arguments: {x-dead-letter-exchange: events}}
  - {name: billing, vhost: prod}
  - {name: history, vhost: prod, arguments: {x-queue-type: stream}}
bindings:
  - {source: events, vhost: prod, queue: audit, routing_key: "#"}
  - {source: events, vhost: prod, queue: billing, routing_key: paid}
sqs_queues:
  - {name: failed}
  - {name: ledger.fifo}
  - name: uploads
    attributes: {VisibilityTimeout: 61, DelaySeconds: 3, RedrivePolicy: {deadLetterTargetArn: "arn:aws:sqs:us-east-1:000000000000:failed", maxReceiveCount: 4}}
sns_topics: [{name: news}, {name: bookings.fifo}]
sns_subscriptions: [{topic: news, queue: uploads}, {topic: bookings.fifo, queue: ledger.fifo}]
queues:
  - {name: jobs, max_deliveries: 7, ttl: 3h}
  - {name: hooks, push: "http://127.0.0.1:21999/source"}
schedules: [{name: tick, topic: jobs, every: 24h, value: source}]
`

func TestPromotionAppliesTheLatestDefinitions(t *testing.T) {
	for _, lost := range []bool{false, true} {
		t.Run(fmt.Sprint("lost=", lost), func(t *testing.T) {
			withStandby(t, func(t *testing.T, r *mirrorRig) {
				declareIn(r.source, standbyFile)
				declareIn(r.source, "schedules: [{name: old, topic: jobs, every: 24h}]")
				r.run(r.config())
				r.awaitDefinitions("jobs")
				declareIn(r.source, "queues: [{name: jobs, max_deliveries: 9}]\nschedules: [{name: old, absent: true}]")
				pauseIn(r.source, "hooks")
				_, err := admin.CallSchedules(t.Context(), r.source.Client, queuewire.ScheduleCall{Action: queuewire.PauseSchedule, Name: "tick"})
				must(t, err)
				if lost {
					r.awaitDefinitions("jobs")
					wantParts(t, r.promoteAlone(true, "*"), "!not applied")
					wantParts(t, definitionsIn(r.target), "!name:")
					wantParts(t, r.promoteAlone(false, "*"), "!not applied", "a new secret")
				} else {
					_, err = r.promote(r.config(), mirror.PromoteOptions{}, "*")
					must(t, err)
				}
				got := definitionsIn(r.target)
				if want := definitionsIn(r.source); got != want {
					t.Errorf("the standby has\n%s\nwant\n%s", got, want)
				}
			})
		})
	}
}

func TestValuesOfTheStandbyWin(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, standbyFile)
		declareIn(r.source, `queues: [{name: refused, max_deliveries: 11, push: "http://127.0.0.2:21999/"}]`)
		r.run(r.config())
		r.awaitDefinitions("jobs")
		declareIn(r.target, `
queues: [{name: jobs, ttl: 5h}, {name: hooks, push: "http://127.0.0.1:21999/standby?token=1"}]
sqs_queues: [{name: uploads, attributes: {VisibilityTimeout: 62}}]
schedules: [{name: tick, topic: jobs, every: 24h, value: standby}]`)
		wantParts(t, r.promoteAlone(false, "*"), "queue refused: its push is left out", "!not applied")
		wantParts(t, definitionsIn(r.target), "ttl: 5h", "max_deliveries: 7", "62", "DelaySeconds", "value: standby", "!/source", "max_deliveries: 11")
	})
}

func TestPromotingSomeTopicsAppliesTheirDefinitions(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, standbyFile)
		r.run(r.config())
		r.awaitDefinitions("jobs")
		r.promoteAlone(false, "jobs")
		wantParts(t, definitionsIn(r.target), "tick", "!events", "!hooks", "!news")
		declareIn(r.target, "schedules: [{name: tick, absent: true}]")
		r.promoteAlone(false, "v.prod--.audit")
		wantParts(t, definitionsIn(r.target), "routing_key: paid", "short", "!unused", "!news")

		denyIn(r.target, kadm.NewACLs().Clusters(), kadm.OpCreate)
		denyIn(r.target, kadm.NewACLs().Topics("unused"), kadm.OpCreate)
		wantParts(t, r.promoteAlone(false, "*"), "exchange unused is not applied")
		wantParts(t, definitionsIn(r.target), "news", "hooks", "!tick")
	})
}

func TestInterruptedPromotionAppliesTheRest(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, standbyFile)
		r.run(r.config())
		r.awaitDefinitions("jobs")
		d, err := mirror.StoredDefinitions(t.Context(), r.target.Client, "jobs")
		must(t, err)
		var done apply.Definitions
		for _, e := range d.File.Wanted().Entries { // each run gets one entry further
			done.File.Add(e.Thing)
			report, err := apply.Adopt(t.Context(), r.target.Client, &done, false)
			must(t, err)
			must(t, report.Err())
		}
		wantParts(t, r.promoteAlone(false, "*"), "!not applied")
		wantParts(t, definitionsIn(r.target), definitionsIn(r.source))
	})
}

func TestPauseIsCopiedWithoutPermissionsForDefinitions(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]\nschedules: [{name: tick, topic: jobs, every: 24h}]")
		declareIn(r.target, "queues: [{name: jobs}]")
		pauseIn(r.source, "jobs")
		denyIn(r.source, kadm.NewACLs().Clusters(), kadm.OpDescribe)
		denyIn(r.target, kadm.NewACLs().Clusters(), kadm.OpAlter)
		m, err := mirror.New(t.Context(), r.config())
		must(t, err)
		checked, err := m.Check(t.Context())
		must(t, err)
		wantParts(t, fmt.Sprint(checked.Definitions, checked.Problems, checked.Notes), "false []", "USER describe cluster", "USER alter cluster")
		r.run(r.config())
		r.awaitGroup("jobs", mirror.IsQueue)
		r.promoteAlone(false, "*")
		wantParts(t, definitionsIn(r.target), "queue jobs is paused", "!tick")
	})
}

func TestPromotionDoesNotSkipStoredDefinitionsInSilence(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]")
		r.run(r.config())
		r.awaitDefinitions("jobs")
		denyIn(r.target, kadm.NewACLs().Clusters(), kadm.OpAlter)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		wantError(t, err, "USER alter cluster")
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{Force: true}, "*")
		wantError(t, err, "export --source-of")
		if len(promoted) != 2 {
			t.Errorf("promoted: %+v", promoted)
		}
	})
}

func TestSubscriptionStaysConfirmed(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]\nsns_topics: [{name: news}]")
		addConfirmed := func(path string) error {
			d := &apply.Definitions{Confirmed: true}
			d.File.Add(&declared.Subscription{Topic: "news", URL: "http://127.0.0.1:21999/" + path})
			report, err := apply.Adopt(t.Context(), r.source.Client, d, false)
			must(t, err)
			return report.Err()
		}
		must(t, addConfirmed("first"))
		denyIn(r.source, kadm.NewACLs().Clusters(), kadm.OpAlter)
		wantError(t, addConfirmed("second"), "alter")
		r.run(r.config())
		r.awaitDefinitions("jobs")
		wantParts(t, r.promoteAlone(false, "*"), "!not applied")
		wantParts(t, definitionsIn(r.target), "/first", "!not confirmed", "!/second")
		// The queue with its undelivered notifications is named after the subscription's id.
		if here, there := r.target.Node(1).Local().Image().NumQueues(), r.source.Node(1).Local().Image().NumQueues(); here != there {
			t.Errorf("the standby has %d queues, and the source %d", here, there)
		}
	})
}

func TestLargeExportIsReplacedAsAWhole(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]")
		random := rand.NewChaCha8([32]byte{})
		value := make([]byte, 8<<10)
		for i := range 36 {
			_, _ = random.Read(value) // it cannot fail
			declareIn(r.source, fmt.Sprintf("schedules: [{name: s%d, topic: jobs, every: 24h, value: v%x}]", i, value))
		}
		r.run(r.config())
		r.run(r.config())
		r.awaitDefinitions("jobs")
		declareIn(r.source, "schedules: [{name: s0, absent: true}]")
		r.awaitDefinitions("jobs")
		var keys []string
		for key := range r.target.Node(1).Local().Image().Definitions("mirror/export/") {
			keys = append(keys, key)
		}
		if len(keys) != 3 {
			t.Errorf("want one export with two parts, got %q", keys)
		}
	})
}

func TestDelayedExchangeIsPromoted(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, `
exchanges: [{name: later, type: x-delayed-message, arguments: {x-delayed-type: fanout}}]
amqp_queues: [{name: work}]
bindings: [{source: later, queue: work}]`)
		publish := func(to *simrig.Rig, body string) {
			must(t, channelTo(to).Publish("later", "", false, false, amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"x-delay": 60_000}}))
		}
		publish(r.source, "copied")
		r.run(r.config())
		r.awaitDefinitions("work")
		r.promoteAlone(false, "*")
		publish(r.target, "new")
		r.target.WantJobs("work", "")
		r.target.Pass(70 * time.Second)
		r.target.WantJobs("work", "copied:1 new:1 ")
	})
}

func TestCopiesOfTemporaryQueuesGoWithTheirSource(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		const tasks = "amqp_queues: [{name: tasks, auto_delete: true}]"
		declareIn(r.source, tasks)
		declareIn(r.source, `
policies: [{name: expiry, pattern: ^pod, definition: {expires: 3600000}}]
amqp_queues: [{name: pod}, {name: hidden, auto_delete: true}, {name: promoted, auto_delete: true}, {name: durable}]`)
		stop := r.run(r.config())
		r.awaitDefinitions("tasks")
		r.promoteAlone(false, "promoted") // which also declares the other queues here
		stop()

		empty := &mirrorRig{t: t, source: startRegion(t, "127.0.0.1"), target: r.target}
		stop = empty.run(empty.config())
		r.target.Pass(15 * time.Second)
		stop()
		r.awaitDefinitions("pod")

		denyIn(r.source, kadm.NewACLs().Topics("hidden"), kadm.OpDescribe)
		for _, name := range []string{"tasks", "pod", "promoted", "durable"} {
			declareIn(r.source, "amqp_queues: [{absent: true, name: "+name+"}]")
		}
		declareIn(r.source, tasks)
		must(t, write(r.source.Connect(), t, "tasks", 0, "job"))
		r.run(r.config())
		r.awaitSame("tasks", 1)
		r.awaitText("hidden", "may not show it")
		r.awaitText("durable", "the source has deleted it")
		image := r.target.Node(1).Local().Image()
		if image.Topic("pod") != nil || image.Topic("promoted") == nil {
			t.Fatalf("pod is %+v, and promoted is %+v", r.statusOf("pod"), r.statusOf("promoted"))
		}
		for _, name := range []string{"durable", "promoted"} {
			_, err := r.target.Client.CallMirrors(t.Context(), mirrorwire.Call{Remove: new(mirrorwire.ID(image.Topic(name).ID))})
			wantError(t, err, "not the mirror of a temporary queue")
		}
	})
}

func TestAutoDeleteQueueInUseIsPromotedWithoutBindings(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "amqp_queues: [{name: pod, auto_delete: true}]\nbindings: [{source: amq.fanout, queue: pod}]")
		_, err := channelTo(r.source).Consume("pod", "", false, false, false, false, nil)
		must(t, err)
		r.run(r.config())
		r.awaitDefinitions("pod")
		r.promoteAlone(false, "*")
		wantParts(t, definitionsIn(r.target), "auto_delete: true", "!amq.fanout")
		declareIn(r.target, "amqp_queues: [{name: pod, absent: true}]")
		if r.target.Node(1).Local().Image().Topic("pod") != nil {
			t.Error("the deleted queue has left its topic behind")
		}
	})
}

func TestPromotionDoesNotRestartStoppedWork(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, standbyFile)
		denyIn(r.source, kadm.NewACLs().Topics("jobs"), kadm.OpWrite)
		denyIn(r.source, kadm.NewACLs().Groups("hooks"), kadm.OpRead)
		r.run(r.config())
		r.awaitDefinitions("jobs")
		r.promoteAlone(false, "*")
		wantParts(t, definitionsIn(r.target), "hooks", "!tick", "!/source")
	})
}

func TestAdoptedPolicyRemovesNoJobOfTheStandby(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.target, "amqp_queues: [{name: local}]")
		must(t, write(r.target.Connect(), t, "local", 0, "a", "b"))
		declareIn(r.source, "amqp_queues: [{name: work}]")
		declareIn(r.source, `
policies:
  - {name: harmful, pattern: ^local, definition: {max-length: 1}}
  - {name: harmless, pattern: ^work, definition: {max-length: 1}}`)
		must(t, write(r.source.Connect(), t, "work", 0, "dropped", "kept"))
		r.run(r.config())
		r.awaitDefinitions("work")
		declareIn(r.target, "amqp_queues: [{name: work}]") // as a waiting consumer does
		wantParts(t, r.promoteAlone(false, "*"), "harmful is not applied", "!harmless")
		r.target.WantJobs("local", "a:1 b:1 ")
		r.target.WantJobs("work", "kept:1 ")
	})
}

func TestExportedQueueKeepsBrokerWideSettings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := simtest.Config{Seed: longtest.Seed(t), Nodes: 1, Static: map[string]string{"group.share.record.lock.duration.ms": "55000"}}
		r := &mirrorRig{t: t, source: simrig.Start(t, nil, source), target: startRegion(t)}
		declareIn(r.source, "queues: [{name: jobs}]")
		r.run(r.config("jobs"))
		r.awaitDefinitions("jobs")
		r.promoteAlone(false, "jobs")
		wantParts(t, definitionsIn(r.target), "visibility: 55s")
	})
}

// Promoting one subscriber declares the other, whose settings must still follow the source.
func TestLaterPromotionGetsLaterSettings(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		const file = `
sqs_queues: [{name: first}, {name: second, attributes: {MessageRetentionPeriod: "%d"}}]
sns_topics: [{name: events}]
sns_subscriptions: [{topic: events, queue: first}, {topic: events, queue: second}]`
		r.run(r.config())
		for i, queue := range []string{"first", "second"} {
			declareIn(r.source, fmt.Sprintf(file, []int{60, 777777}[i]))
			r.awaitSame(queue, 0)
			r.awaitDefinitions(queue)
			_, err := r.promote(r.config(), mirror.PromoteOptions{}, queue)
			must(t, err)
		}
		if got := definitionsIn(r.target); !strings.Contains(got, "777777") {
			t.Errorf("the standby has:\n%s", got)
		}
	})
}

func TestStandbyConfirmsNoUnroutableMessage(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "amqp_queues: [{name: work}]")
		r.run(r.config())
		r.awaitDefinitions("work")
		confirmed := func(key string) bool {
			ch := channelTo(r.target)
			must(t, ch.Confirm(false))
			confirmation, err := ch.PublishWithDeferredConfirm("", key, false, false, amqp.Publishing{})
			must(t, err)
			return confirmation.Wait()
		}
		if confirmed("work") {
			t.Error("the standby has confirmed a message that it dropped")
		}
		declareIn(r.target, "amqp_queues: [{name: work}]")
		if confirmed("nowhere") {
			t.Error("the standby has confirmed a message whose route may come with the promotion")
		}
		r.promoteAlone(false, "*")
		if !confirmed("work") || !confirmed("nowhere") {
			t.Error("a message is refused after the promotion")
		}
	})
}

// A binding in the standby decides whether a message is meant for a mirrored queue. The source's bindings cannot,
// because two active clusters may each bind their own queues to the same exchange.
func TestStandbyRefusesMessagesForABoundMirror(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		bind := func(cluster *simrig.Rig, queue string) {
			declareIn(cluster, "amqp_queues: [{name: "+queue+"}]")
			must(t, channelTo(cluster).QueueBind(queue, "", "amq.fanout", false, nil))
		}
		confirmed := func() bool {
			ch := channelTo(r.target)
			must(t, ch.Confirm(false))
			confirmation, err := ch.PublishWithDeferredConfirm("amq.fanout", "", false, false, amqp.Publishing{})
			must(t, err)
			return confirmation.Wait()
		}
		bind(r.source, "work")
		bind(r.target, "local")
		r.run(r.config())
		r.awaitDefinitions("work")
		if !confirmed() {
			t.Error("a message for the cluster's own queue is refused")
		}
		bind(r.target, "work")
		if confirmed() {
			t.Error("the standby has confirmed a message that a bound mirror did not receive")
		}
		r.promoteAlone(false, "*")
		if !confirmed() {
			t.Error("a message is refused after the promotion")
		}
	})
}

func TestOutdatedDefinitionsAreReported(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "amqp_queues: [{name: work}]")
		r.run(r.config())
		r.awaitDefinitions("work")
		denyIn(r.source, kadm.NewACLs().Clusters(), kadm.OpDescribe)
		r.awaitText("work", "the stored definitions are no longer updated")
	})
}

// A bare CreateQueue sets no value in the standby, whichever attributes an export lists for it.
func TestBareSQSQueueGetsTheAttributesOfTheSource(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, `
sqs_queues:
  - name: ledger.fifo
    attributes: {VisibilityTimeout: 900, MessageRetentionPeriod: 777777, DelaySeconds: 3, MaximumMessageSize: 2048, ReceiveMessageWaitTimeSeconds: 7,
      ContentBasedDeduplication: true, DeduplicationScope: messageGroup, FifoThroughputLimit: perMessageGroupId}`)
		r.run(r.config())
		r.awaitDefinitions("ledger.fifo")
		declareIn(r.target, "sqs_queues: [{name: ledger.fifo}]")
		r.promoteAlone(false, "*")
		if got, want := definitionsIn(r.target), definitionsIn(r.source); got != want {
			t.Errorf("the standby has\n%s\nwant\n%s", got, want)
		}
	})
}
