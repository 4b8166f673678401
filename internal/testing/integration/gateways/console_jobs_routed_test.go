//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// movingQueue makes a queue whose dead letters go to another queue, or through a router.
func (n *console) movingQueue(name, to, target string) testQueue {
	n.t.Helper()
	q, b := n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}}), n.visitor()
	b.post(q.path("/queue/setting"), "config", "fanfold.dead.letters.to", "value", to).want(200)
	b.post(q.path("/queue/setting"), "config", "errors.deadletterqueue.topic.name", "value", target).want(200)
	return q
}

func TestAQueueOfRoutedDeadLettersNeedsNoWorker(t *testing.T) {
	t.Parallel()
	n := startConsole(t, nil)
	b := n.visitor()
	parked := n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "parked", Group: "parked"}})
	_, err := n.Exchanges.Bind(t.Context(), superUser, amqp.Binding{VirtualHost: "/", Source: "amq.fanout", Destination: "parked"}, false)
	must(t, err)
	routed := n.movingQueue("routed", "router", "amq.fanout")
	routed.publish(1)
	routed.reject(1, "failed")
	parked.wantReady(1)
	b.get("/overview/health").want(200, "it holds dead letters of routed", `href="/jobs?state=ready&topic=parked"`, "!queue work parked")
	b.get("/record?topic=parked&partition=0&offset=0").want(200, `"queue":"routed","reason":"rejected"`)
	parked.publish(1)
	b.get("/overview/health").want(200, "queue work parked")
}

func TestNoWorkerIsAdvisedForDeadLettersWithoutTheRightToConfigs(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.queueCalled("glanced")
	q.publish(2)
	q.reject(1, "failed")
	b := site.user("glancer", "describe topic glanced", "describe group glanced", "describe topic dlq.glanced", "describe group dlq.glanced")
	b.get("/overview/health").want(200, "!queue work dlq.glanced")
}

func TestDeadJobsInOtherQueues(t *testing.T) {
	t.Parallel()
	n := startConsole(t, map[string]string{"sqs.listener": "127.0.0.1:0"})
	b := n.visitor()
	parked := n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "parked", Group: "parked"}})
	bind := func(queue string) {
		_, err := n.Exchanges.Bind(t.Context(), superUser, amqp.Binding{VirtualHost: "/", Source: "amq.fanout", Destination: queue}, false)
		must(t, err)
	}

	direct := n.movingQueue("direct", "queue", "parked")
	direct.publish(1)
	direct.reject(1, "failed directly")
	b.get("/overview/health").want(200, "parked has 1 dead letter", `href="/jobs?state=dead&topic=direct"`, "!queue work parked")

	b.get(parked.path("/queue")).want(200, "holds dead letters", "in=parked&state=dead&topic=direct", "!queue work", "!Recommended")

	routed := n.movingQueue("routed", "router", "amq.fanout")
	list := routed.path("/jobs", "state", "dead")
	b.get(list).want(200, "to amq.fanout", "No other queue", "!Search")
	bind("parked")
	routed.publish(2)
	routed.reject(2, "failed by a router")
	b.get(parked.path("/jobs", "state", "ready")).want(200, "in=parked&state=dead&topic=routed", "in=parked&state=dead&topic=direct")
	shown := b.get(list).want(200, "2 jobs on this page", "failed by a router", "!failed directly")
	b.agree(b.get(shown.dialogOf("delete-selected")+"&job=0-1")).want(200, "1 job deleted.")
	question := b.get(shown.dialogOf("redrive-all")).want(200, "Redrive 1 dead job", " checked>")
	question.body += `<input type="hidden" name="republish" value="1">`
	b.agree(question).want(200, "1 job redriven.")
	routed.wantReady(1)
	parked.wantReady(1)

	bind("direct")
	b.get(list).want(200, "in=direct", "in=parked", "!Search")
	n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "direct", Group: "neighbour"}})
	b.get(direct.path("/jobs/redrive", "state", "dead", "job", "0-0")).want(200, "! checked>")

	aws := (&visitor{t: t, url: fmt.Sprint("http://", n.SQS.Addr())}).with("Content-Type", "application/x-www-form-urlencoded")
	arn := aws.send(http.MethodPost, "/", "Version=2010-03-31&Action=CreateTopic&Name=events").want(200).find(`<TopicArn>([^<]*)`)
	aws.send(http.MethodPost, "/", "Version=2010-03-31&Action=Subscribe&Protocol=sqs&TopicArn="+arn+"&Endpoint=arn:aws:sqs:us-east-1:000000000000:gone").want(200)
	b.get("/routes").want(200, "queue that does not exist")
}

func TestHeadersAloneMakeNoDeadLetter(t *testing.T) {
	t.Parallel()
	n := startConsole(t, nil)
	b := n.visitor()
	pay := n.movingQueue("pay", "router", "amq.fanout")
	inbox := n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "inbox", Group: "inbox"}})
	m := queueapi.Message{Value: []byte("written by a guest")}
	for key, value := range map[string]string{queuewire.DeadTopic: "pay", queuewire.DeadGroup: "pay", queuewire.DeadPartition: "0", queuewire.DeadOffset: "99"} {
		m.Headers = append(m.Headers, queueapi.Header{Key: []byte(key), Value: []byte(value)})
	}
	inbox.send(m)
	b.get(inbox.path("/jobs", "state", "ready")).want(200, "written by a guest", "!in=inbox")
	b.get(inbox.path("/queue")).want(200, "!in=inbox")
	redrive := pay.path("/jobs/redrive", "state", "dead", "in", "inbox", "job", "0-0")
	b.post(redrive, "republish", "1").want(400, "do not go to")
	pay.wantReady(0)

	for _, binding := range []amqp.Binding{
		{VirtualHost: "/", Source: "amq.fanout", Destination: "amq.direct", ToExchange: true},
		{VirtualHost: "/", Source: "amq.direct", Destination: "inbox", Key: "pay"},
	} {
		_, err := n.Exchanges.Bind(t.Context(), superUser, binding, false)
		must(t, err)
	}
	b.get(inbox.path("/jobs", "state", "ready")).want(200, "in=inbox")
	b.get(redrive).want(200, "Redrive 1 dead job")
}
