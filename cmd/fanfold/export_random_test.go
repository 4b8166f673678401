//go:build ci || processes

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

// exportNode is a node in the test's process, with a client for each protocol. A call reports whether the node took it.
type exportNode struct {
	servertest.Server
	t     *testing.T
	kafka *kgo.Client
	web   *http.Transport
}

type fields = map[string]any

// startExportNode starts a node, to which the test's commands go.
func startExportNode(t *testing.T, more map[string]string) *exportNode {
	t.Helper()
	static := map[string]string{
		"sqs.listener": "127.0.0.1:0", "amqp.listener": "127.0.0.1:0", "sqs.waits.ms": "0", "push.allowed.hosts": "127.0.0.1",
		"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS",
	}
	maps.Copy(static, more)
	n := &exportNode{Server: servertest.Start(t, servertest.Config(t, static)), t: t, web: &http.Transport{}}
	useBrokers(t, n.Advertised["PLAINTEXT"])
	var err error
	n.kafka, err = kgo.NewClient(kgo.SeedBrokers(n.Advertised["PLAINTEXT"]))
	n.must(err)
	t.Cleanup(n.kafka.Close)
	t.Cleanup(n.web.CloseIdleConnections)
	await(t, "the entries of all queues", func() bool { return n.Node.Image().QueuesComplete() })
	return n
}

func (n *exportNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *exportNode) command(args ...string) bool { return fanfold(n.t, "", args...).status == exitOK }

func (n *exportNode) http(method, path string, body fields) bool {
	text, err := json.Marshal(body)
	n.must(err)
	status, err := httpwire.Call(n.t.Context(), n.web, method, fmt.Sprint("http://", n.Web.Addr(), path), text, nil, "Content-Type", "application/json")
	n.must(err)
	return status < http.StatusMultipleChoices
}

func (n *exportNode) sqs(action string, params fields) bool {
	status, _ := httpwire.CallSQS(n.t.Context(), n.web, fmt.Sprint("http://", n.SQS.Addr()), action, params)
	return status == http.StatusOK
}

func (n *exportNode) sns(action string, params ...string) bool {
	form := url.Values{"Action": {action}, "Version": {"2010-03-31"}}
	for pair := range slices.Chunk(params, 2) {
		form.Set(pair[0], pair[1])
	}
	status, err := httpwire.Call(n.t.Context(), n.web, http.MethodPost, fmt.Sprint("http://", n.SQS.Addr()), []byte(form.Encode()), nil,
		"Content-Type", "application/x-www-form-urlencoded")
	n.must(err)
	return status == http.StatusOK
}

func (n *exportNode) amqp(virtualHost string, do func(*rabbit.Channel) error) bool {
	conn, err := rabbit.Dial(fmt.Sprint("amqp://", n.AMQP.Addr(), "/", url.PathEscape(virtualHost)))
	n.must(err)
	defer conn.Close()
	ch, err := conn.Channel()
	n.must(err)
	return do(ch) == nil
}

// alter sets a config with Kafka's request. nil removes it.
func (n *exportNode) alter(kind kmsg.ConfigResourceType, of, name string, value *string) bool {
	change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value}
	if value == nil {
		change.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kind, ResourceName: of, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{change}}}
	resp, err := req.RequestWith(n.t.Context(), n.kafka)
	n.must(err)
	return resp.Resources[0].ErrorCode == 0
}

// randomCluster makes random calls. All protocols draw from the same few names, so that they meet.
type randomCluster struct {
	*exportNode
	*rand.Rand
}

const (
	queueARN = "arn:aws:sqs:us-east-1:000000000000:"
	topicARN = "arn:aws:sns:us-east-1:000000000000:"
)

var (
	routingKeys  = []string{"", "1", "a.b", "a.*", "#", "="}
	headerValues = []any{
		int8(2), int32(2), int64(1<<53 + 1), "2", 2.0, 1e21, float32(0.1), true, nil, "no", "1:30", []byte("\xff"),
		rabbit.Decimal{Scale: 1, Value: 25}, time.Unix(9, 0), []any{int16(1), "a"}, rabbit.Table{"n": int64(1)},
	}
)

func oneOf[T any](r randomCluster, all ...T) T { return all[r.IntN(len(all))] }

// some returns about a third of a map.
func (r randomCluster) some(all fields) fields {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if r.IntN(3) > 0 {
			delete(all, name)
		}
	}
	return all
}

func (r randomCluster) name() string {
	return oneOf(r, "a", "b", "c", "d", "e", "g", "h", "on", "010", "f.fifo", "x.y", "x_y", "ü =")
}

func (r randomCluster) host() string     { return oneOf(r, "/", "/", "/", "v") }
func (r randomCluster) exchange() string { return oneOf(r, "x1", "x2", "amq.headers", "amq.topic") }
func (r randomCluster) count() string    { return oneOf(r, "1", "2", "3") }

// topic returns one that exists, and that the broker does not keep for itself.
func (r randomCluster) topic() string {
	names := []string{"a"}
	for t := range r.Node.Image().Topics() {
		if isUsersTopic(t) {
			names = append(names, t.Name)
		}
	}
	return oneOf(r, names...)
}

func isUsersTopic(t *cluster.Topic) bool {
	return !t.Internal && !strings.HasPrefix(t.Name, "v.fanfold.")
}

// config draws from the table of all configs, so that a new one takes part.
func (r randomCluster) config(kind configs.Kind) (name, value string) {
	for {
		d := oneOf(r, configs.All(kind)...)
		values := append(strings.FieldsFunc(d.Valid.Text, func(c rune) bool { return c == ' ' || c == ',' }), "true", "false", "-1", "3", "0.25", "20500", "90000000", "5/1s")
		values = slices.DeleteFunc(values, func(v string) bool { return configs.Validate(kind, d.Name, v) != nil })
		switch {
		case len(values) == 0, d.CanSet(true) != nil:
		case slices.Contains([]string{setting.Paused, setting.MaxBackoff, setting.Backoff, setting.TakesDeadLetters}, d.Name): // see TestExportCommentsOnWhatItLeavesOut
		case d.Name == setting.Name, strings.Contains(d.Name, setting.DeadLetters): // not any text
		case d.Name == "min.insync.replicas", d.Name == "message.max.bytes", strings.HasPrefix(d.Name, "log.message.timestamp"): // they would stop the node's own topics
		default:
			return d.Name, oneOf(r, values...)
		}
	}
}

func (r randomCluster) setConfig(resource kmsg.ConfigResourceType, kind configs.Kind, of string) bool {
	name, value := r.config(kind)
	return r.alter(resource, of, name, &value)
}

func (r randomCluster) kafkaSteps() map[string]func() bool {
	return map[string]func() bool{
		"cluster config": func() bool { return r.setConfig(kmsg.ConfigResourceTypeBroker, configs.Broker, "") },
		"topic config":   func() bool { return r.setConfig(kmsg.ConfigResourceTypeTopic, configs.Topic, r.topic()) },
		"group config": func() bool {
			return r.setConfig(kmsg.ConfigResourceTypeGroupConfig, configs.Group, oneOf(r, r.topic(), "readers"))
		},
		"client metrics": func() bool { return r.setConfig(kmsg.ConfigResourceTypeClientMetrics, configs.ClientMetrics, "apps") },
		"topic default": func() bool {
			return r.alter(kmsg.ConfigResourceTypeTopic, r.topic(), oneOf(r, setting.DeleteFinished, "segment.bytes", "retention.bytes"), nil)
		},
		"queue default": func() bool {
			return r.alter(kmsg.ConfigResourceTypeGroupConfig, r.topic(), oneOf(r, setting.Delays, setting.Deliveries, setting.TTL, setting.Isolation, setting.Spare), nil)
		},
	}
}

func (r randomCluster) commandSteps() map[string]func() bool {
	return map[string]func() bool{
		"topic": func() bool { return r.command("topic", "create", r.name(), "--partitions", r.count()) },
		"partitions": func() bool {
			topic := r.topic()
			for _, q := range r.Exchanges.Queues(queueapi.Itself(""), "") {
				if q.Topic == topic && q.IsStream() { // that would end it
					return false
				}
			}
			return r.command("topic", "alter", topic, "--partitions", r.count())
		},
		"queue config": func() bool {
			name, value := r.config(configs.Group)
			return r.command("queue", "create", r.topic(), "--config", name+"="+value)
		},
		"second queue": func() bool {
			return r.command("queue", "create", r.topic(), "--group", "team", "--concurrency", r.count())
		},
		"dead letters": func() bool {
			return r.command("queue", "create", r.topic(), oneOf(r, "--dead-letter-queue="+r.topic(), "--dead-letters=dlq.all"))
		},
		"schedule": func() bool {
			return r.command("schedule", "create", "s"+r.count(), "--topic", r.topic(), "--every", "24h", "--value", oneOf(r, "=", "\xff", "a\nb"))
		},
		"quota": func() bool {
			return r.command("quota", "set", "--user", r.name(), oneOf(r, "produce=1234567", "requests=12.5"))
		},
		"acl": func() bool { return r.command("acl", "add", r.name(), "--worker", r.topic()) },
		"HTTP": func() bool {
			return r.http(http.MethodPut, "/v1/queues/"+url.PathEscape(oneOf(r, r.name(), r.topic())), r.some(fields{
				"max_deliveries": 3, "order_by_key": true, "ttl": oneOf(r, "0s", "1500ms", "2h"), "max_length": oneOf(r, "7", "1MiB", "none"),
				"backoff": "3s", "max_backoff": "1m", "visibility": "2500ms",
			}))
		},
	}
}

func (r randomCluster) awsSteps() map[string]func() bool {
	attributes := func() fields {
		return r.some(fields{"DelaySeconds": "4", "VisibilityTimeout": oneOf(r, "0", "45"), "MessageRetentionPeriod": "600", "KmsMasterKeyId": "k"})
	}
	return map[string]func() bool{
		"SQS queue": func() bool {
			name, all := r.name(), attributes()
			all["FifoQueue"] = fmt.Sprint(strings.HasSuffix(name, ".fifo"))
			return r.sqs("CreateQueue", fields{"QueueName": name, "Attributes": all, "tags": r.some(fields{"<<": "="})})
		},
		"SQS attributes": func() bool {
			redrive := fields{"RedrivePolicy": `{"maxReceiveCount":2,"deadLetterTargetArn":"` + queueARN + r.topic() + `"}`}
			closed := fields{"RedriveAllowPolicy": `{"redrivePermission":"denyAll"}`}
			name := r.topic()
			return !strings.Contains(name, ".") && r.sqs("SetQueueAttributes", fields{"QueueUrl": "/" + name, "Attributes": oneOf(r, redrive, redrive, closed, attributes())})
		},
		"SNS": func() bool {
			name := "n" + r.count()
			return r.sns("CreateTopic", "Name", name, "Tags.member.1.Key", "on", "Tags.member.1.Value", "2026-01-01") &&
				r.sns("Subscribe", "TopicArn", topicARN+name, "Protocol", "sqs", "Endpoint", queueARN+r.topic(),
					"Attributes.entry.1.key", "FilterPolicy", "Attributes.entry.1.value", `{"n":[`+r.count()+`]}`)
		},
	}
}

func (r randomCluster) amqpSteps() map[string]func() bool {
	declare := func(arguments fields) bool {
		return r.amqp(r.host(), func(ch *rabbit.Channel) error {
			_, err := ch.QueueDeclare(r.name(), true, false, false, false, arguments)
			return err
		})
	}
	return map[string]func() bool{
		"AMQP queue": func() bool {
			return declare(r.some(fields{
				"x-message-ttl": int32(70000), "x-max-length": int8(9), "x-max-length-bytes": 5000, "x-dead-letter-exchange": r.exchange(),
				"x-queue-type": "quorum", "note": oneOf(r, headerValues...),
			}))
		},
		"AMQP stream": func() bool { return r.IntN(2) == 0 && declare(fields{"x-queue-type": "stream"}) },
		"AMQP exchange": func() bool {
			return r.amqp(r.host(), func(ch *rabbit.Channel) error {
				kind := oneOf(r, "direct", "fanout", "headers", "x-consistent-hash", "x-delayed-message")
				arguments := rabbit.Table{"x-delayed-type": "topic", "alternate-exchange": r.exchange()}
				_ = ch.ExchangeBind(r.exchange(), "1", "amq.fanout", true, nil) // the next call fails if this has
				return ch.ExchangeDeclare(oneOf(r, "x1", "x2"), kind, r.IntN(2) == 0, false, false, false, arguments)
			})
		},
		"binding": func() bool {
			queues := r.Exchanges.Queues(queueapi.Itself(""), "")
			if len(queues) == 0 {
				return false
			}
			q := oneOf(r, queues...)
			return r.amqp(q.VirtualHost, func(ch *rabbit.Channel) error {
				for range 3 {
					r.must(ch.QueueBind(q.Name, "", "amq.headers", false, rabbit.Table{"k": oneOf(r, headerValues...)}))
				}
				return ch.QueueBind(q.Name, oneOf(r, routingKeys...), r.exchange(), false, nil)
			})
		},
		"policy": func() bool {
			return r.http(http.MethodPut, fmt.Sprintf("/api/%s/%s/p%s", oneOf(r, "policies", "policies", "operator-policies"), url.PathEscape(r.host()), r.count()), fields{
				"pattern": oneOf(r, "", "^[a-d]"), "priority": r.IntN(3),
				"definition": r.some(fields{"message-ttl": 60000, "max-length": 8, "max-age": "2D", "dead-letter-exchange": "x1", "delivery-limit": 4}),
			})
		},
		"virtual host": func() bool {
			return r.http(http.MethodPut, "/api/vhosts/"+url.PathEscape(r.host()), r.some(fields{"default_queue_type": oneOf(r, "classic", "quorum"), "description": "yes", "tags": "a,1"}))
		},
	}
}

// fill tries every kind of step in each round, and counts those that the node has taken.
func (r randomCluster) fill(rounds int, taken map[string]int) {
	r.http(http.MethodPut, "/api/vhosts/v", fields{})
	steps := r.kafkaSteps()
	maps.Copy(steps, r.commandSteps())
	maps.Copy(steps, r.awsSteps())
	maps.Copy(steps, r.amqpSteps())
	names := slices.Sorted(maps.Keys(steps))
	for range rounds {
		for _, i := range r.Perm(len(names)) {
			taken[names[i]] += 0
			for range 2 { // the first random choice may be refused
				if steps[names[i]]() {
					taken[names[i]]++
					break
				}
			}
		}
	}
}
