//go:build ci || processes

package gateways_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestWorkersOfAllProtocolsAreListed(t *testing.T) {
	p := openFourPorts(t)
	p.declare("q")
	for range 6 {
		p.publish("q", message{})
	}
	p.http("POST", "queues/q/take", "", nil)
	p.sqs("ReceiveMessage", "q", `"MaxNumberOfMessages":1`, nil)
	must(t, p.amqp.Qos(1, 0, false))
	for _, tag := range []string{"first", "second"} {
		deliveries, err := p.amqp.Consume("q", tag, false, false, false, false, nil)
		must(t, err)
		next(t, deliveries)
	}
	_, _, err := p.amqp.Get("q", false)
	must(t, err)
	member := p.kafkaClient(kgo.ClientID("mailer"), kgo.ShareGroup("q"), kgo.ConsumeTopics("q"), kgo.FetchMaxWait(50*time.Millisecond))
	defer member.Close()
	must(t, member.PollRecords(p.ctx, 1).Err())

	var described queuewire.Workers
	p.http("GET", "queues/q", "", &described)
	var managed []struct{ Held int }
	p.call("GET", fmt.Sprint("http://", p.Web.Addr(), "/api/consumers"), "", nil, &managed)
	c, err := admin.Connect(p.ctx, admin.Options{Brokers: []string{p.Broker.Addr("PLAINTEXT").String()}, Timeout: time.Minute, Version: "test"})
	must(t, err)
	defer c.Close()
	locked, _, err := admin.PeekRecords(p.ctx, c, admin.Queue{Topic: "q", Group: "q"}, []string{"locked"}, 10)
	if must(t, err); len(described.Listed) != 6 || len(managed) != 6 || len(locked) != 6 {
		t.Fatalf("the workers are %v and %v, and %d jobs are locked", described.Listed, managed, len(locked))
	}
	for i, name := range []string{"Go-http-client/1.1 (HTTP", "Go-http-client/1.1 (SQS", "first (AMQP", "second (AMQP", "amqp-", "mailer (Kafka"} {
		wantText(t, locked[i].Worker, name, "ANONYMOUS at 127.0.0.1")
		wantText(t, described.Listed, locked[i].Worker)
		if w := described.Listed[i]; w.Held != 1 || w.HeldSince < w.Since || w.Prefetch == 0 || managed[i].Held != 1 {
			t.Errorf("a worker is %#v", w)
		}
	}

	member.Close()
	must(t, p.amqp.Close())
	eventually(t, "only the callers are left", func() bool {
		p.http("GET", "queues/q", "", &described)
		return described.Total == 2
	})
}

func TestAQuotaHoldsUpOnlyItsUser(t *testing.T) {
	s := openSecured(t, slog.DiscardHandler)
	limited, _ := openChannel(t, s.user("limited").amqpURL())
	free, _ := openChannel(t, s.user("free").amqpURL())
	s.Propose(&cluster.AlterQuotas{Changes: []cluster.QuotaChange{{Of: quota.Entity{User: quota.One("limited")}, Kind: quota.ConsumerBytes, Value: 100}}})
	must(t, errOf(free.QueueDeclare("q", true, false, false, false, nil)))
	first, err := limited.Consume("q", "", true, false, false, false, nil)
	must(t, err)
	must(t, free.Publish("", "q", false, false, amqp.Publishing{Body: make([]byte, 100_000)}))
	next(t, first)
	rest, err := free.Consume("q", "", true, false, false, false, nil)
	must(t, err)
	for range 20 {
		must(t, free.Publish("", "q", false, false, amqp.Publishing{}))
		next(t, rest)
	}
}
