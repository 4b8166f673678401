//go:build ci || processes

package gateways_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// risks expects a risk with these words in the plan of a file. If it expects none, it applies the file.
func (c snsClient) risks(want, file string, args ...any) {
	c.Helper()
	wanted, err := declared.Read(strings.NewReader(fmt.Sprintf(file, args...)), nil)
	must(c.T, err)
	planner := apply.To(c.node.admin)
	plan, err := planner.Plan(c.Context(), wanted)
	must(c.T, cmp.Or(err, plan.Err()))
	if got := strings.Join(plan.Risks(), "; "); (got == "") != (want == "") || !strings.Contains(got, want) {
		c.Errorf("%s has the risks %q, want %q", file, got, want)
	}
	if want == "" {
		must(c.T, errOf(planner.Apply(c.Context(), wanted, plan)))
	}
}

func TestApplyCountsWhatSNSHasNotDelivered(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	h := c.hook(topic)
	h.confirm("SubscriptionConfirmation")
	c.call("Publish", topic, "Message=a")
	c.risks("undelivered message", "sns_topics: [{name: %q, absent: true}]", nameOf(topic))
	c.risks("undelivered message", "sns_subscriptions: [{topic: %q, url: %q, absent: true}]", nameOf(topic), h.url)
	c.risks("", "sns_topics: [{name: %q, absent: true}]", nameOf(c.topic(".fifo")))
}

func TestApplyCountsForNewQueuesOfSQS(t *testing.T) {
	c := startSNS(t)
	c.risks("", "topics: [{name: q}]")
	must(t, errOf(c.node.queues.Publish(c.Context(), queueapi.Itself(""), "q", []queueapi.Message{{Value: []byte("a")}})))
	c.risks("1 job", "sqs_queues: [{name: q, attributes: {MessageRetentionPeriod: 60}}]")

	topic, queue := c.topic(""), c.queue("")
	c.subscribe(topic, queue)
	c.call("Publish", topic, "Message=a")
	c.receive(queue, "WaitTimeSeconds=20")
	const redrive = "{deadLetterTargetArn: 'arn:aws:sqs:us-east-1:000000000000:dead', maxReceiveCount: 1}"
	c.risks("delivery limit", "sqs_queues: [{name: dead}, {name: %q, attributes: {RedrivePolicy: %s}}]", queue, redrive)
}

func TestApplyCountsTheJobsOfADeletedSQSQueue(t *testing.T) {
	c := startSNS(t)
	c.risks("", "sqs_queues: [{name: doomed}]")
	must(t, errOf(c.node.queues.Publish(c.Context(), queueapi.Itself(""), "doomed", []queueapi.Message{{}, {Delay: time.Minute}})))
	wanted, err := declared.Read(strings.NewReader("sqs_queues: [{name: doomed, absent: true}]"), nil)
	must(t, err)
	planner := apply.To(c.node.admin)
	plan, err := planner.Plan(c.Context(), wanted)
	must(t, err)
	done, err := planner.Apply(c.Context(), wanted, plan)
	must(t, err)
	if want := "with 2 jobs"; plan[0].Detail != want || done[0].Detail != want {
		t.Errorf("the plan says %q and the result %q, want %q", plan[0].Detail, done[0].Detail, want)
	}
}
