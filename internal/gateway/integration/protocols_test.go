package integration_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/server"
)

// job is what all four protocols can say of a message: its body, and the value of its header "from".
type job struct{ body, from string }

// fourPorts is a node with all protocols, and a client of each. Its methods end the test at an error.
type fourPorts struct {
	*server.Server
	t     *testing.T
	ctx   context.Context
	kafka *kgo.Client
	amqp  *amqp.Channel
}

// TestOneMessageFourProtocols makes a queue by each protocol that can, and fills it by all four. Then
// each protocol takes such a set of four messages.
func TestOneMessageFourProtocols(t *testing.T) {
	p := openFourPorts(t)
	publishers := map[string]func(queue string, j job){"kafka": p.produce, "http": p.post, "sqs": p.send, "amqp": p.publish}
	for queue, c := range map[string]struct {
		create func(queue string)
		take   func(queue string) job
	}{
		"to-kafka": {p.declare, p.poll},
		"to-http":  {p.createQueue, p.take},
		"to-sqs":   {p.declare, p.receive},
		"to-amqp":  {p.put, p.get},
	} {
		c.create(queue)
		missing := map[job]bool{}
		for from, publish := range publishers {
			j := job{"Grüße from " + from, from}
			publish(queue, j)
			missing[j] = true
		}
		for len(missing) > 0 {
			got := c.take(queue)
			if !missing[got] {
				t.Fatalf("%s has %q, and not one of %v", queue, got, missing)
			}
			delete(missing, got)
		}
		if q, err := p.amqp.QueueDeclarePassive(queue, false, false, false, false, nil); err != nil || q.Messages > 0 {
			t.Errorf("%s is left as %+v, %v", queue, q, err)
		}
	}
}

func openFourPorts(t *testing.T) *fourPorts {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	p := &fourPorts{t: t, ctx: ctx}
	static := map[string]string{
		"listeners": "PLAINTEXT://127.0.0.1:0", "sqs.listener": "127.0.0.1:0", "amqp.listener": "127.0.0.1:0",
		"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1",
	}
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: static})
	p.must(err)
	settings.DataDir, settings.NodeID, settings.HTTPListen, settings.MemoryLimitBytes = t.TempDir(), 1, "127.0.0.1:0", 0
	p.Server, err = server.Open(ctx, server.ConfigOf(settings, static, "test", slog.New(slog.DiscardHandler)))
	p.must(err)
	t.Cleanup(func() { p.must(p.Close(context.Background())) })
	p.must(p.WaitReady(ctx))
	conn, err := amqp.Dial(fmt.Sprint("amqp://guest:guest@", p.AMQP.Addr()))
	p.must(err)
	t.Cleanup(func() { p.must(conn.Close()) })
	p.amqp, err = conn.Channel()
	p.must(err)
	p.must(p.amqp.Confirm(false))
	return p
}

func (p *fourPorts) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *fourPorts) kafkaClient(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(p.Broker.Addr("PLAINTEXT").String()), kgo.ProducerLinger(0), kgo.DisableClientMetrics())...)
	p.must(err)
	return cl
}

func (p *fourPorts) produce(queue string, j job) {
	cl := p.kafkaClient()
	defer cl.Close()
	p.must(cl.ProduceSync(p.ctx, &kgo.Record{Topic: queue, Value: []byte(j.body), Headers: []kgo.RecordHeader{{Key: "from", Value: []byte(j.from)}}}).FirstErr())
}

func (p *fourPorts) poll(queue string) (j job) {
	if p.kafka == nil {
		p.kafka = p.kafkaClient(kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.FetchMaxWait(50*time.Millisecond))
		p.t.Cleanup(p.kafka.Close)
	}
	fetches := p.kafka.PollRecords(p.ctx, 1)
	p.must(fetches.Err())
	r := fetches.Records()[0]
	r.Ack(kgo.AckAccept)
	for _, h := range r.Headers {
		if h.Key == "from" {
			j = job{string(r.Value), string(h.Value)}
		}
	}
	return j
}

// call sends a request that must succeed. target is for SQS.
func (p *fourPorts) call(method, url, target string, body []byte, into any) {
	p.t.Helper()
	req, err := http.NewRequestWithContext(p.ctx, method, url, bytes.NewReader(body))
	p.must(err)
	if target != "" {
		req.Header = http.Header{"X-Amz-Target": {"AmazonSQS." + target}, "Content-Type": {"application/x-amz-json-1.0"}}
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	p.must(err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode > http.StatusCreated {
		p.t.Fatalf("%s %s %s: %s, %s, %v", method, url, target, resp.Status, answer, err)
	}
	if into != nil {
		p.must(json.Unmarshal(answer, into))
	}
}

func (p *fourPorts) http(method, path, body string, into any) {
	p.t.Helper()
	p.call(method, fmt.Sprint("http://", p.Web.Addr(), "/v1/", path), "", []byte(body), into)
}

func (p *fourPorts) put(queue string) { p.http("PUT", "queues/"+queue, "", nil) }

func (p *fourPorts) post(queue string, j job) {
	p.http("POST", "topics/"+queue+"/messages?header=from:"+j.from, j.body, nil)
}

func (p *fourPorts) take(queue string) (j job) {
	var got struct {
		Messages [1]struct {
			Receipt, Value string
			Headers        []struct{ Key, Value string }
		}
	}
	p.http("POST", "queues/"+queue+"/take?wait=20s", "", &got)
	m := got.Messages[0]
	p.http("POST", "queues/"+queue+"/ack", fmt.Sprintf(`{"receipts":[%q]}`, m.Receipt), nil)
	for _, h := range m.Headers {
		if h.Key == "from" {
			j = job{m.Value, h.Value}
		}
	}
	return j
}

func (p *fourPorts) sqs(action, queue, fields string, into any) {
	p.t.Helper()
	port := fmt.Sprint("http://", p.SQS.Addr(), "/")
	if queue != "" {
		fields = fmt.Sprintf(`"QueueUrl":"%s000000000000/%s",%s`, port, queue, fields)
	}
	p.call("POST", port, action, []byte("{"+fields+"}"), into)
}

func (p *fourPorts) createQueue(queue string) {
	p.sqs("CreateQueue", "", fmt.Sprintf(`"QueueName":%q`, queue), nil)
}

func (p *fourPorts) send(queue string, j job) {
	p.sqs("SendMessage", queue, fmt.Sprintf(`"MessageBody":%q,"MessageAttributes":{"from":{"DataType":"String","StringValue":%q}}`, j.body, j.from), nil)
}

func (p *fourPorts) receive(queue string) job {
	var got struct {
		Messages [1]struct {
			ReceiptHandle, Body string
			MessageAttributes   map[string]struct{ StringValue string }
		}
	}
	p.sqs("ReceiveMessage", queue, `"WaitTimeSeconds":20,"MessageAttributeNames":["All"]`, &got)
	m := got.Messages[0]
	p.sqs("DeleteMessage", queue, fmt.Sprintf(`"ReceiptHandle":%q`, m.ReceiptHandle), nil)
	return job{m.Body, m.MessageAttributes["from"].StringValue}
}

func (p *fourPorts) declare(queue string) {
	_, err := p.amqp.QueueDeclare(queue, true, false, false, false, nil)
	p.must(err)
}

func (p *fourPorts) publish(queue string, j job) {
	sent, err := p.amqp.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{Body: []byte(j.body), Headers: amqp.Table{"from": j.from}})
	p.must(err)
	if !sent.Wait() {
		p.t.Fatalf("%s does not take a message by AMQP", queue)
	}
}

func (p *fourPorts) get(queue string) job {
	d, _, err := p.amqp.Get(queue, true)
	p.must(err)
	from, _ := d.Headers["from"].(string)
	return job{string(d.Body), from}
}
