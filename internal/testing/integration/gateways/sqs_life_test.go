//go:build ci || processes

package gateways_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// asOperator deletes a group or a topic with Kafka's requests.
func (c *sqsClient) asOperator(kind, name string) {
	c.t.Helper()
	operator, err := c.cluster.Node(1).Admin().Connect(c.t.Context(), anonymous)
	must(c.t, err)
	defer operator.Close()
	if kind == "group" {
		_, failures, err := admin.DeleteGroups(c.t.Context(), operator, []string{name}, false)
		must(c.t, failures.First(err))
		return
	}
	_, failures, err := admin.DeleteTopics(c.t.Context(), operator, []string{name}, false)
	must(c.t, failures.First(err))
}

// queueCreate does what `fanfold queue create` does.
func (c *sqsClient) queueCreate(name string, configs map[string]string) *sqsClient {
	c.t.Helper()
	_, err := c.queues.Create(c.t.Context(), anonymous, queuewire.Spec{Queue: sqs.QueueOf(name), Configs: configs})
	must(c.t, err)
	return c.on(name)
}

func TestLifeOfAQueue(t *testing.T) {
	t.Parallel()
	for name, story := range map[string]func(*sqsClient){
		"group delete takes the queue, and no message is skipped": func(c *sqsClient) {
			q := c.create("q", "VisibilityTimeout", "7")
			q.send("confirmed")
			c.asOperator("group", "q")
			q.call("SendMessage", `"MessageBody":"x"`).fails(noQueue)
			q.call("DeleteQueue", "").fails(noQueue)
			c.create("q").receive("", "confirmed")
			q.shows("VisibilityTimeout", "30")
		},
		"a queue inherits nothing after topic delete": func(c *sqsClient) {
			c.queueCreate("q", map[string]string{setting.MaxJobs: "1", setting.Paused: "true"})
			c.asOperator("topic", "q")
			q := c.create("q")
			q.send("a", "b")
			q.receive("", "a", "b")
		},
		"a contradiction is refused, and changes nothing": func(c *sqsClient) {
			q := c.queueCreate("q", map[string]string{setting.Visibility: "60000"})
			before := q.shows().values
			for _, name := range []string{"VisibilityTimeout", "DelaySeconds", "MessageRetentionPeriod"} {
				c.call("CreateQueue", `"QueueName":"q","Attributes":%s`, quoted(name, "61")).fails("QueueAlreadyExists", name)
			}
			if after := c.create("q", "VisibilityTimeout", "60").shows().values; !maps.Equal(before, after) {
				c.t.Errorf("the attributes were %v, and are %v", before, after)
			}
		},
		"queues of one group are apart": func(c *sqsClient) {
			a, b := c.queueCreate("a~service", nil), c.queueCreate("b~service", nil)
			b.send("kept")
			a.set("MessageRetentionPeriod", "60").has()
			c.pass(61 * time.Second)
			c.on("service").call("DeleteQueue", "").fails(noQueue)
			a.call("DeleteQueue", "").has()
			b.receive("", "kept")
			c.on("dlq.a").call("ListDeadLetterSourceQueues", "").has("queueUrls.#", "1", "queueUrls.0", b.url())
		},
		"dead letters wait for a target whose topic has stayed": func(c *sqsClient) {
			dead := c.queueCreate("dead", nil)
			q := c.create("q", "RedrivePolicy", redrive(dead, 1))
			dead.call("DeleteQueue", "").has()
			q.set("RedrivePolicy", redrive(dead, 2)).fails(ipv, "does not exist")
			q.send("failed")
			q.receive("", "failed")
			c.pass(31 * time.Second)
			q.receive("")
			c.pass(30 * time.Second)
			c.create("dead")
			c.pass(time.Minute) // the source tries again after a backoff
			dead.receive("", "failed")
		},
		"each change is one command": func(c *sqsClient) {
			q := c.create("q", "VisibilityTimeout", "1", "DelaySeconds", "1")
			image := c.cluster.Node(1).Local().Image
			before := image().Index()
			q.set("VisibilityTimeout", "2", "DelaySeconds", "2").has()
			if commands := image().Index() - before; commands != 1 {
				c.t.Errorf("SetQueueAttributes takes %d commands", commands)
			}
			q.shows("VisibilityTimeout", "2", "DelaySeconds", "2")
		},
	} {
		t.Run(name, func(t *testing.T) { withSQS(t, 1, story) })
	}
}

func TestCreatesAtOnceHaveOneWinner(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		var wg sync.WaitGroup
		var winners atomic.Int32
		for id := int32(1); id <= 3; id++ {
			wg.Go(func() {
				attributes := []string{"VisibilityTimeout", fmt.Sprint(id), "DelaySeconds", fmt.Sprint(id)}
				if a := c.at(id).call("CreateQueue", `"QueueName":"q","Attributes":%s`, quoted(attributes...)); a.status != http.StatusOK {
					a.fails("QueueAlreadyExists")
					return
				}
				winners.Add(1)
				c.on("q").shows(attributes...)
			})
		}
		wg.Wait()
		if winners.Load() != 1 {
			c.t.Errorf("%d calls have succeeded", winners.Load())
		}
	})
}

func TestACallerThatHangsUpLeavesAWholeQueueOrNone(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		made := 0
		for i := range 10 {
			q := c.on(fmt.Sprint("q", i))
			ctx, cancel := context.WithTimeout(c.t.Context(), 100*time.Microsecond<<i)
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.base, strings.NewReader(
				"Action=CreateQueue&Version=2012-11-05&Attribute.1.Name=MaximumMessageSize&Attribute.1.Value=2000&QueueName="+q.queue))
			must(c.t, err)
			if resp, err := c.transport.RoundTrip(req); err == nil {
				_ = resp.Body.Close()
			}
			cancel()
			c.pass(time.Second)
			if c.queues.Definitions().Topic(q.queue) != nil {
				made++
				q.shows("MaximumMessageSize", "2000")
				q.send("a")
				q.receive("", "a")
			}
		}
		if made == 0 {
			c.t.Error("no call has come far enough")
		}
	})
}

// level7Archive was written at feature level 7. It has:
//
//   - the queues dead and f.fifo, and the topic t.fifo, to which f.fifo is subscribed;
//   - the queue q, created again after an interrupted deletion, whose message is in flight with level7Receipt;
//   - the queue half, whose creation was interrupted, with the message h;
//   - the queue late, whose message is in flight for 30 seconds with level7LateReceipt;
//   - what is left of the queue gone and the topic gone.fifo, which were just deleted.
const (
	level7Archive     = "testdata/level-7-sqs.tar.gz"
	level7Receipt     = "ASUDz208DUyNjpOs4WbrE-4AAAAAAAAAAAAAAAAAAXHDVWB3aFGmQCUAlN5SKm3HBH32RolM"
	level7LateReceipt = "ARj_wpKKHUtHtVeOVUqqzPUAAAAAAAAAAAAAAAAAAXHDVadJ5OEsuZYu9qZrNWMkdtA5IEJu"
)

func TestQueuesAndReceiptsOutlastTheRiseToEntries(t *testing.T) {
	t.Parallel()
	withSQSFrom(t, 1, level7Archive, func(c *sqsClient) {
		const topic = "TopicArn=arn:aws:sns:us-east-1:000000000000:"
		sns := func(action, params string) { c.post("/", action, "Version=2010-03-31&Action="+action+"&"+params).has() }
		q, dead, fifo := c.on("q"), c.on("dead"), c.on("f.fifo")
		c.pass(10 * time.Second)
		if !c.cluster.Node(1).Local().Image().QueuesComplete() {
			c.t.Fatal("the queues have no entries")
		}
		dead.call("ListDeadLetterSourceQueues", "").has("queueUrls.0", q.url())
		q.counts(0, 1, 0)
		q.delete(level7Receipt).has()
		c.create("q", "VisibilityTimeout", "600", "MaximumMessageSize", "2000", "RedrivePolicy", redrive(dead, 3)).counts(0, 0, 0)
		c.create("half", "DelaySeconds", "5").receive("", "h")
		c.call("CreateQueue", `"QueueName":"gone"`).fails(sqsCode + "QueueDeletedRecently")
		sns("Publish", topic+"t.fifo&Message=m&MessageGroupId=g&MessageDeduplicationId=d")
		fifo.counts(1, 0, 0)
		c.call("ListQueues", "").has("QueueUrls.#", "5")
	})
}

// After the restore, a new message gets the offset that the old receipt names.
func TestAReceiptFromBeforeARestoreTouchesNoOtherMessage(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		q := c.create("q", "VisibilityTimeout", "60")
		q.send("kept")
		kept := q.receive("", "kept").handle(0)
		restore := c.cluster.Node(1).Backup()
		q.send("lost")
		lost := q.receive("", "lost").handle(0)
		restore()
		c.cluster.Mend()
		q = q.at(1)
		q.send("new")
		for _, state := range []string{"locked", "ready"} {
			if state == "locked" {
				q.receive("", "new")
			} else {
				c.pass(61 * time.Second)
			}
			q.hide(lost, 5).fails(ipv)
			q.delete(lost).has()
			errs, err := q.queues.Settle(c.t.Context(), anonymous, queueapi.Queue{Topic: "q", Group: "q"}, []string{lost}, queueapi.Outcome{Verdict: queueapi.Ack})
			if must(c.t, err); errs[0] == nil { // as over HTTP
				c.t.Errorf("the old receipt acknowledges a new message that is %s", state)
			}
		}
		q.delete(kept).has()
		q.receive("", "new")
	})
}

func TestALateReceiptOutlastsTheRiseToFingerprints(t *testing.T) {
	t.Parallel()
	withSQSFrom(t, 1, level7Archive, func(c *sqsClient) {
		q := c.on("late")
		q.counts(0, 1, 0)
		c.pass(time.Minute)
		q.counts(1, 0, 0)
		q.delete(level7LateReceipt).has()
		q.counts(0, 0, 0)
	})
}
