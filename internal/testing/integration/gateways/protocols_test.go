//go:build ci || processes

package gateways_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// message is what all four protocols can say of a message: its body, and the value of its header "from".
type message struct{ body, from string }

// fourPorts is a node with all protocols, and a client of each. Its methods end the test at an error.
type fourPorts struct {
	*testNode
	ctx   context.Context
	kafka *kgo.Client
	amqp  *amqp.Channel
}

// TestOneMessageFourProtocols makes a queue by each protocol that can, and fills it by all four. Then
// each protocol takes such a set of four messages.
func TestOneMessageFourProtocols(t *testing.T) {
	p := openFourPorts(t)
	publishers := map[string]func(queue string, j message){"kafka": p.produce, "http": p.post, "sqs": p.send, "amqp": p.publish}
	for queue, c := range map[string]struct {
		create func(queue string)
		take   func(queue string) message
	}{
		"to-kafka": {p.declare, p.poll},
		"to-http":  {p.createQueue, p.take},
		"to-sqs":   {p.declare, p.receive},
		"to-amqp":  {p.put, p.get},
	} {
		c.create(queue)
		missing := map[message]bool{}
		for from, publish := range publishers {
			j := message{"Grüße from " + from, from}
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
	p := &fourPorts{testNode: startNode(t, with(nil, "sqs.listener", "127.0.0.1:0", "amqp.listener", "127.0.0.1:0"), nil), ctx: ctx}
	conn, err := amqp.Dial(fmt.Sprint("amqp://guest:guest@", p.AMQP.Addr()))
	must(p.t, err)
	t.Cleanup(func() { must(p.t, conn.Close()) })
	p.amqp, err = conn.Channel()
	must(p.t, err)
	must(p.t, p.amqp.Confirm(false))
	return p
}

func (p *fourPorts) kafkaClient(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(p.Broker.Addr("PLAINTEXT").String()), kgo.ProducerLinger(0), kgo.DisableClientMetrics())...)
	must(p.t, err)
	return cl
}

func (p *fourPorts) produce(queue string, j message) {
	cl := p.kafkaClient()
	defer cl.Close()
	must(p.t, cl.ProduceSync(p.ctx, &kgo.Record{Topic: queue, Value: []byte(j.body), Headers: []kgo.RecordHeader{{Key: "from", Value: []byte(j.from)}}}).FirstErr())
}

func (p *fourPorts) poll(queue string) (j message) {
	if p.kafka == nil {
		p.kafka = p.kafkaClient(kgo.ShareGroup(queue), kgo.ConsumeTopics(queue), kgo.FetchMaxWait(50*time.Millisecond))
		p.t.Cleanup(p.kafka.Close)
	}
	fetches := p.kafka.PollRecords(p.ctx, 1)
	must(p.t, fetches.Err())
	r := fetches.Records()[0]
	r.Ack(kgo.AckAccept)
	for _, h := range r.Headers {
		if h.Key == "from" {
			j = message{string(r.Value), string(h.Value)}
		}
	}
	return j
}

// call sends a request that must succeed. target is for SQS.
func (p *fourPorts) call(method, url, target string, body []byte, into any) {
	p.t.Helper()
	req := newRequest(p.t, method, url, string(body)).WithContext(p.ctx)
	if target != "" {
		req.Header = http.Header{"X-Amz-Target": {"AmazonSQS." + target}, "Content-Type": {"application/x-amz-json-1.0"}}
	}
	resp, answer := sendRequest(p.t, req)
	if resp.StatusCode > http.StatusCreated {
		p.t.Fatalf("%s %s %s: %s, %s", method, url, target, resp.Status, answer)
	}
	if into != nil {
		must(p.t, json.Unmarshal([]byte(answer), into))
	}
}

func (p *fourPorts) http(method, path, body string, into any) {
	p.t.Helper()
	p.call(method, fmt.Sprint("http://", p.Web.Addr(), "/v1/", path), "", []byte(body), into)
}

func (p *fourPorts) put(queue string) { p.http("PUT", "queues/"+queue, "", nil) }

func (p *fourPorts) post(queue string, j message) {
	p.http("POST", "topics/"+queue+"/messages?header=from:"+j.from, j.body, nil)
}

func (p *fourPorts) take(queue string) (j message) {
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
			j = message{m.Value, h.Value}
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

func (p *fourPorts) send(queue string, j message) {
	p.sqs("SendMessage", queue, fmt.Sprintf(`"MessageBody":%q,"MessageAttributes":{"from":{"DataType":"String","StringValue":%q}}`, j.body, j.from), nil)
}

func (p *fourPorts) receive(queue string) message {
	var got struct {
		Messages [1]struct {
			ReceiptHandle, Body string
			MessageAttributes   map[string]struct{ StringValue string }
		}
	}
	p.sqs("ReceiveMessage", queue, `"WaitTimeSeconds":20,"MessageAttributeNames":["All"]`, &got)
	m := got.Messages[0]
	p.sqs("DeleteMessage", queue, fmt.Sprintf(`"ReceiptHandle":%q`, m.ReceiptHandle), nil)
	return message{m.Body, m.MessageAttributes["from"].StringValue}
}

func (p *fourPorts) declare(queue string) {
	_, err := p.amqp.QueueDeclare(queue, true, false, false, false, nil)
	must(p.t, err)
}

func (p *fourPorts) publish(queue string, j message) {
	sent, err := p.amqp.PublishWithDeferredConfirm("", queue, true, false, amqp.Publishing{Body: []byte(j.body), Headers: amqp.Table{"from": j.from}})
	must(p.t, err)
	if !sent.Wait() {
		p.t.Fatalf("%s does not take a message by AMQP", queue)
	}
}

func (p *fourPorts) get(queue string) message {
	d, _, err := p.amqp.Get(queue, true)
	must(p.t, err)
	from, _ := d.Headers["from"].(string)
	return message{string(d.Body), from}
}
