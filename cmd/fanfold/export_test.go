//go:build ci || processes

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/acl"
	amqpframe "github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// facts are lines about a cluster. They come from its metadata and its router, and from no code of the export.
type facts map[string]bool

func (f facts) add(parts ...any) { f[fmt.Sprintln(parts...)] = true }

func (f facts) addConfigs(of any, entries []configs.Entry) {
	for _, e := range entries {
		f.add(of, e.Name, text(e.Value))
	}
}

func (n *exportNode) facts() facts {
	f := facts{}
	image, broker := n.Node.Image(), n.Node.Configs()
	f.addConfigs("cluster", configs.DescribeBrokerDefaults(broker.DynamicDefault))
	f.addConfigs("client metrics", configs.DescribeClientMetrics(image.ClientMetrics("apps")))
	f.add(slices.Collect(image.ACLRules()))
	f.add(succeed(n.t, "", "quota", "list", "-o", "json"))
	for t := range image.Topics() {
		// A results topic follows from its queue's configs, at the latest with the first result.
		if !isUsersTopic(t) || setting.IsResultsTopic(t.Name, t.Configs) {
			continue
		}
		f.add(t.Name, "partitions", len(t.Partitions))
		f.addConfigs(t.Name, configs.DescribeTopic(broker, t.Configs))
		f.addConfigs("own "+t.Name, configs.DescribeTopic(broker, catalog.Layers(image, queueapi.Queue{Topic: t.Name}).Own(t.Configs)))
		for q := range image.QueuesOfTopic(t.Name) {
			key := queueapi.Queue(q.QueueKey)
			f.add(key, "owns its topic", q.OwnsTopic)
			f.addConfigs(key, configs.DescribeGroup(broker, catalog.WithImplied(image, key, q.Configs)))
			f.addConfigs("own "+key.String(), configs.DescribeGroup(broker, catalog.Layers(image, key).Own(q.Configs)))
		}
	}
	for group, set := range image.AllGroupConfigs() {
		if !catalog.HasQueues(image, group) {
			f.addConfigs("group "+group, configs.DescribeGroup(broker, set))
		}
	}
	f.addDefinitions(image)
	f.addAMQP(n)
	return f
}

// addDefinitions adds all definitions but those that it names, so a new kind fails the test until it is exported.
func (f facts) addDefinitions(image *cluster.Image) {
	elsewhere := []string{"amqp/q/", "amqp/b/", "policy-configs/", "declared/", "sns/signer"}
	elsewhere = append(elsewhere, "queue/former-targets/", "topic/grown/") // they are about jobs, which no export has
	for key, d := range image.Definitions("") {
		var value fields
		switch {
		case slices.ContainsFunc(elsewhere, func(prefix string) bool { return strings.HasPrefix(key, prefix) }):
		case json.Unmarshal([]byte(d.Value), &value) != nil:
			f.add(key, d.Value)
		case strings.HasPrefix(key, queueapi.SubscriptionPrefix):
			queue := sqs.QueueOf(strings.TrimPrefix(fmt.Sprint(value["endpoint"]), queueARN))
			if catalog.LookUp(image, queue).Works() {
				f.add(key[:strings.LastIndex(key, "/")], queue, value["attributes"])
			}
		case strings.HasPrefix(key, "sqs/queue/"):
			attributes, _ := value["attributes"].(fields)
			delete(attributes, "deadLetterTargetArn") // the configs have it
			if image.Queue(cluster.QueueKey(sqs.QueueOf(key[len("sqs/queue/"):]))).Configs[setting.Visibility] != "1000" {
				delete(attributes, "VisibilityTimeout") // a later config has replaced it
			}
			if len(attributes) > 0 || value["tags"] != nil {
				f.add(key, attributes, value["tags"])
			}
		default:
			for _, ofThisCluster := range []string{"salt", "producer", "partition", "start_ms", "since_ms"} {
				delete(value, ofThisCluster)
			}
			f.add(key, value)
		}
	}
}

// addAMQP adds the declarations, and where each exchange routes each key with each header that a binding asks for.
func (f facts) addAMQP(n *exportNode) {
	all := queueapi.Itself("")
	for _, q := range n.Exchanges.Queues(all, "") {
		if q.Version != 0 && (!q.Foreign || q.IsStream()) {
			arguments := maps.Clone(q.Arguments)
			delete(arguments, "x-queue-type")
			f.add(q.ID(), q.Topic, q.Type(), q.Durable, q.Foreign, arguments, q.Applied)
		}
	}
	stored := map[string]route.Definition{}
	for key, d := range n.Node.Image().Definitions(route.Prefix) {
		stored[key] = route.Definition{Value: d.Value, Version: d.Version}
	}
	view := route.NewView().With(maps.All(stored))
	exchanges := n.Exchanges.Exchanges(all, "")
	for _, b := range n.Exchanges.Bindings(all, "") {
		f.add(b)
		var properties amqpframe.Properties
		properties[amqpframe.Headers] = b.Arguments.Append(nil)
		if n, ok := amqpframe.Integer(b.Arguments["k"]); ok { // its width does not count
			b.Arguments = amqpframe.Table{"k": n}
		}
		for i, x := range exchanges {
			for _, key := range routingKeys {
				f.add("route", x.VirtualHost, x.Name, key, fmt.Sprintf("%q", b.Arguments.Append(nil)), view.Route(&exchanges[i], []string{key}, &properties).Queues)
			}
		}
	}
}

func wantNoDifference(t *testing.T, file string) {
	t.Helper()
	if r := fanfold(t, file, "apply", "-f", "-", "--check", "--exact"); r.status != exitOK {
		t.Errorf("--check: %q", r.stdout+r.stderr)
	}
}

// wantSameCopy applies the node's export to an empty node, and compares the two.
func (n *exportNode) wantSameCopy() {
	t := n.t
	exported := succeed(t, "", "export")
	t.Log(exported)
	original := n.facts()
	wantNoDifference(t, exported)
	other := startExportNode(t, nil)
	succeed(t, exported, "apply", "-f", "-")
	copied := other.facts()
	for where, pair := range map[string][2]facts{"original": {original, copied}, "copy": {copied, original}} {
		only := slices.DeleteFunc(slices.Sorted(maps.Keys(pair[0])), func(fact string) bool { return pair[1][fact] })
		for _, fact := range only[:min(len(only), 10)] {
			t.Errorf("only the %s has: %s", where, fact)
		}
	}
	wantNoDifference(t, exported)
}

func TestExportOfARandomClusterMakesTheSameCluster(t *testing.T) {
	t.Parallel()
	seed := longtest.Seed(t)
	taken := map[string]int{}
	for i := range longtest.Size[uint64](t, 2, 20, 200) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			r := randomCluster{startExportNode(t, nil), rand.New(rand.NewPCG(seed, i))}
			r.fill(6, taken)
			r.wantSameCopy()
		})
	}
	for step, n := range taken {
		if n == 0 {
			t.Errorf("the step %q was always refused", step)
		}
	}
}

func (n *exportNode) wantTaken(calls ...bool) {
	n.t.Helper()
	if i := slices.Index(calls, false); i >= 0 {
		n.t.Fatalf("call %d was refused", i+1)
	}
}

func (n *exportNode) declareOverAMQP(name string, arguments rabbit.Table) bool {
	return n.amqp("/", func(ch *rabbit.Channel) error {
		q, err := ch.QueueDeclare(name, true, false, false, false, arguments)
		n.must(err)
		return ch.QueueBind(q.Name, "", "amq.fanout", false, nil)
	})
}

func redriveTo(queue string) fields {
	return fields{"RedrivePolicy": `{"maxReceiveCount":2,"deadLetterTargetArn":"` + queueARN + queue + `"}`}
}

func TestExportOfRareShapes(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, nil)
	n.wantTaken(
		n.command("config", "alter", "-c", "log.retention.ms=-1", "-c", "errors.deadletterqueue.topic.name.prefix=dead-"),
		n.command("queue", "create", "x_y"),
		n.declareOverAMQP("x.y", nil),
		n.alter(kmsg.ConfigResourceTypeGroupConfig, "later", setting.DeadLetters, new("dead-x_y")),
		n.sqs("CreateQueue", fields{"QueueName": "ping"}),
		n.sqs("CreateQueue", fields{"QueueName": "pong", "Attributes": redriveTo("ping")}),
		n.sqs("SetQueueAttributes", fields{"QueueUrl": "/ping", "Attributes": redriveTo("pong")}),
		n.declareOverAMQP("log", rabbit.Table{"x-queue-type": "stream"}),
		n.command("topic", "alter", "log", "-c", "retention.ms=9d"),
		n.http(http.MethodPut, "/api/policies/%2F/p", fields{"pattern": "log", "definition": fields{"max-age": "1D"}}),
	)
	n.wantSameCopy()
}

func TestExportCommentsOnWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, map[string]string{"log.retention.hours": "5"})
	n.SetPassword("shop", "hidden")
	key := n.NewAccessKey("shop")
	n.wantTaken(
		n.alter(kmsg.ConfigResourceTypeBroker, "1", "log.retention.bytes", new("5000000")),
		n.sqs("CreateQueue", fields{"QueueName": "gone"}),
		n.sqs("CreateQueue", fields{"QueueName": "source", "Attributes": redriveTo("gone")}),
		n.command("queue", "create", "plain", "--dead-letter-queue", "gone", "--push", fmt.Sprint("http://", n.Web.Addr(), "/?token=hidden")),
		n.sns("CreateTopic", "Name", "news"),
		n.sns("Subscribe", "TopicArn", topicARN+"news", "Protocol", "sqs", "Endpoint", queueARN+"gone"),
		n.sqs("DeleteQueue", fields{"QueueUrl": "/gone"}),
		n.command("queue", "pause", "plain"),
		n.alter(kmsg.ConfigResourceTypeGroupConfig, "plain", setting.MaxBackoff, new("5")),
		n.declareOverAMQP("", nil),
		n.command("queue", "create", "mail"),
		n.alter(kmsg.ConfigResourceTypeTopic, "dlq.mail", setting.TakesDeadLetters, new("false")),
		n.declareOverAMQP("log", rabbit.Table{"x-queue-type": "stream"}),
		n.alter(kmsg.ConfigResourceTypeTopic, "log", "retention.ms", nil),
		n.http(http.MethodPut, "/api/policies/%2F/p", fields{"pattern": "^log", "definition": fields{"max-age": "1Y"}}),
	)
	exported := succeed(t, "", "export")
	want(t, exported, "# log.retention.hours=5 is left out", "# push.allowed.hosts=", "only for node 1", "# subscription news -> gone is left out",
		"# queue source is without its dead letters", "# queue plain gets the usual dead-letter topic", "# queue plain is paused",
		"# queue plain has a push", "backoff: 5ms", "# amqp queue amq.gen", "# binding amq.fanout", "# user shop has a password", "# access keys",
		"# topic log would have the default retention.ms", "# queue mail has a dead-letter topic")
	if strings.Contains(exported, "hidden") || strings.Contains(exported, key.Secret) {
		t.Errorf("a secret is in:\n%s", exported)
	}
	other := startExportNode(t, nil)
	succeed(t, exported, "apply", "-f", "-")
	succeed(t, exported, "apply", "-f", "-", "--check")
	if limit := other.Queues.Config(sqs.QueueOf("source")).DeliveryCountLimit; limit > 0 {
		t.Errorf("jobs are dropped after %d deliveries", limit)
	}
}

func TestExportOfAPartSaysSo(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, map[string]string{"super.users": "User:root", "allow.everyone.if.no.acl.found": "true"})
	n.wantTaken(n.declareOverAMQP("mine", nil), n.declareOverAMQP("payroll", nil))
	n.Allow("other", acl.All, acl.Topic, "payroll")
	n.Allow("ANONYMOUS", acl.Describe, acl.Cluster, "kafka-cluster")
	fail(t, exitFailed, "a partial export could be mistaken for a complete one", "", "export")
	exported, _, _ := strings.Cut(succeed(t, "", "export", "--partial"), "\nusers:") // the ACLs name the topic
	want(t, exported, "name: mine", "# some topics are left out", "# the part cluster is left out", "# the part quotas is left out")
	if strings.Contains(exported, "payroll") {
		t.Errorf("a hidden name is in:\n%s", exported)
	}
}

func TestApplyOfAClusterRetentionCountsWhatItRemoves(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	const short = "cluster: [{configs: {log.retention.ms: 1}}]"
	succeed(t, "{cluster: [{configs: {log.retention.ms: -1}}], topics: [{name: ledger}]}", "apply", "-f", "-")
	succeed(t, "a\nb\nc\n", "produce", "ledger")
	want(t, succeed(t, short, "apply", "-f", "-", "--dry-run"), "3 records")
	fail(t, exitFailed, "--yes", short, "apply", "-f", "-")
	fail(t, exitFailed, "read-only", "cluster: [{configs: {num.partitions: 2}}]", "apply", "-f", "-")
	const gone = "cluster: [{configs: {log.retention.ms: -1}, absent: true}]"
	want(t, succeed(t, gone, "apply", "-f", "-"), "deleted: 1")
	wantNoDifference(t, gone)
}

func TestExportLeavesOutATemporaryQueue(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, nil)
	n.wantTaken(n.amqp("/", func(ch *rabbit.Channel) error {
		_, err := ch.QueueDeclare("replies", true, true, false, false, nil)
		n.must(err)
		want(t, succeed(t, "", "export"), "name: replies")
		_, err = ch.Consume("replies", "", true, false, false, false, nil)
		want(t, succeed(t, "", "export"), "# amqp queue replies is left out, because it is temporary")
		return err
	}))
}
