package smoke_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// A publisher returns when a node has confirmed a job.
type publisher func(ctx context.Context, n *testNode, queue, job string) error

// A worker waits for one job, and acknowledges it.
type worker func(ctx context.Context, n *testNode, queue string) (job string, err error)

var errNoJob = errors.New("no job has arrived")

func publishKafka(ctx context.Context, n *testNode, queue, job string) error {
	return n.library.Publish(ctx, client.Message{Topic: queue, Value: []byte(job)})
}

func workKafka(ctx context.Context, n *testNode, queue string) (job string, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	err = n.library.Subscribe(ctx, queue, func(_ context.Context, m *client.Message) error {
		job = string(m.Value)
		stop()
		return nil
	}, client.Options{Concurrency: 1})
	return job, err
}

// transport keeps no connection, so that none outlives its node.
var transport = &http.Transport{DisableKeepAlives: true}

func (n *testNode) post(ctx context.Context, path, body string) (answer httpwire.Answer, err error) {
	status, err := httpwire.Call(ctx, transport, http.MethodPost, fmt.Sprintf("http://%s/v1/%s", n.Web.Addr(), path), []byte(body), &answer)
	if err == nil && status >= http.StatusMultipleChoices {
		err = fmt.Errorf("POST %s: status %d: %s", path, status, answer.Detail)
	}
	return answer, err
}

func publishHTTP(ctx context.Context, n *testNode, queue, job string) error {
	_, err := n.post(ctx, "topics/"+queue+"/messages", job)
	return err
}

func workHTTP(ctx context.Context, n *testNode, queue string) (job string, err error) {
	taken, err := n.post(ctx, "queues/"+queue+"/take?wait=20s", "")
	if err != nil {
		return "", err
	}
	if len(taken.Messages) == 0 {
		return "", errNoJob
	}
	m := taken.Messages[0]
	_, err = n.post(ctx, "queues/"+queue+"/ack", fmt.Sprintf(`{"receipts":[%q]}`, m.Receipt))
	return m.Value, err
}

const awsAccount = "000000000000"

func (n *testNode) callSQS(ctx context.Context, action, queue string, params map[string]any) (httpwire.SQSAnswer, error) {
	endpoint := fmt.Sprintf("http://%s/", n.SQS.Addr())
	params["QueueUrl"] = endpoint + awsAccount + "/" + queue
	status, answer := httpwire.CallSQS(ctx, transport, endpoint, action, params)
	if status != http.StatusOK {
		return answer, fmt.Errorf("%s: status %d: %s", action, status, answer.Message)
	}
	return answer, nil
}

func publishSQS(ctx context.Context, n *testNode, queue, job string) error {
	_, err := n.callSQS(ctx, "SendMessage", queue, map[string]any{"MessageBody": job})
	return err
}

func workSQS(ctx context.Context, n *testNode, queue string) (job string, err error) {
	received, err := n.callSQS(ctx, "ReceiveMessage", queue, map[string]any{"WaitTimeSeconds": 20})
	if err != nil {
		return "", err
	}
	if len(received.Messages) == 0 {
		return "", errNoJob
	}
	m := received.Messages[0]
	_, err = n.callSQS(ctx, "DeleteMessage", queue, map[string]any{"ReceiptHandle": m.ReceiptHandle})
	return m.Body, err
}

// publishSNS publishes to an SNS topic to which it first subscribes the queue.
func publishSNS(ctx context.Context, n *testNode, queue, job string) error {
	const inAccount = ":us-east-1:" + awsAccount + ":"
	topic := "arn:aws:sns" + inAccount + "news"
	for _, form := range []url.Values{
		{"Action": {"CreateTopic"}, "Name": {"news"}},
		{
			"Action": {"Subscribe"}, "TopicArn": {topic}, "Protocol": {"sqs"}, "Endpoint": {"arn:aws:sqs" + inAccount + queue},
			"Attributes.entry.1.key": {"RawMessageDelivery"}, "Attributes.entry.1.value": {"true"},
		},
		{"Action": {"Publish"}, "TopicArn": {topic}, "Message": {job}},
	} {
		form.Set("Version", "2010-03-31")
		endpoint := fmt.Sprintf("http://%s/", n.SQS.Addr())
		status, err := httpwire.Call(ctx, transport, http.MethodPost, endpoint, []byte(form.Encode()), nil, "Content-Type", "application/x-www-form-urlencoded")
		if err != nil {
			return err
		}
		if status != http.StatusOK {
			return fmt.Errorf("%s: status %d", form.Get("Action"), status)
		}
	}
	return nil
}

// withChannel calls use with an AMQP channel. Closing the connection waits until the node has read all of it.
func (n *testNode) withChannel(use func(*amqp.Channel) error) error {
	conn, err := amqp.Dial(fmt.Sprintf("amqp://guest:guest@%s/", n.AMQP.Addr()))
	if err != nil {
		return err
	}
	ch, err := conn.Channel()
	if err == nil {
		err = use(ch)
	}
	return errors.Join(err, conn.Close())
}

func publishAMQP(ctx context.Context, n *testNode, queue, job string) error {
	return n.withChannel(func(ch *amqp.Channel) error {
		if err := ch.Confirm(false); err != nil {
			return err
		}
		confirmation, err := ch.PublishWithDeferredConfirmWithContext(ctx, "", queue, true, false, amqp.Publishing{Body: []byte(job)})
		if err != nil {
			return err
		}
		confirmed, err := confirmation.WaitContext(ctx)
		if err == nil && !confirmed {
			return errors.New("the node has refused the message")
		}
		return err
	})
}

func workAMQP(ctx context.Context, n *testNode, queue string) (job string, err error) {
	err = n.withChannel(func(ch *amqp.Channel) error {
		deliveries, err := ch.Consume(queue, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		select {
		case d := <-deliveries:
			job = string(d.Body)
			return d.Ack(false)
		case <-ctx.Done():
			return errNoJob
		}
	})
	return job, err
}

// Each job is published with one protocol at one node, and processed with another protocol at the next node.
func TestJobsRunThroughEveryProtocol(t *testing.T) {
	const queue = "jobs"
	nodes := startCluster(t)
	must(t, nodes[0].library.CreateQueue(t.Context(), queue, client.QueueOptions{}))
	for i, c := range []struct {
		name    string
		publish publisher
		work    worker
	}{
		{"Kafka to HTTP", publishKafka, workHTTP},
		{"HTTP to SQS", publishHTTP, workSQS},
		{"SQS to AMQP", publishSQS, workAMQP},
		{"AMQP to Kafka", publishAMQP, workKafka},
		{"SNS to SQS", publishSNS, workSQS},
	} {
		passed := t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			must(t, c.publish(ctx, nodes[i%3], queue, c.name))
			job, err := c.work(ctx, nodes[(i+1)%3], queue)
			must(t, err)
			if job != c.name {
				t.Errorf("the worker got %q, want %q", job, c.name)
			}
			nodes[(i+2)%3].awaitEmpty(t, queue)
		})
		if !passed {
			return // the next worker could get this case's job
		}
	}
}
