//go:build ci || processes

package gateways_test

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func TestRedrivePolicies(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, dlq, f := c.create("q"), c.create("dlq"), c.create("f.fifo")
		for _, wrong := range []string{
			"{", `{"maxReceiveCount":1}`, `{"deadLetterTargetArn":"dlq"}`, redrive(dlq, 0), redrive(dlq, 1001), redrive(q, 1), redrive(f, 1), redrive(c.on("none"), 1),
		} {
			q.set("RedrivePolicy", wrong).fails(ipv, "for parameter RedrivePolicy is invalid.")
		}
		elsewhere := "arn:aws:sqs:eu-west-1:123456789012:dlq"
		q.set("RedrivePolicy", `{"maxReceiveCount": "1000", "deadLetterTargetArn": "`+elsewhere+`"}`).has()
		q.shows("RedrivePolicy", `{"deadLetterTargetArn":"`+elsewhere+`","maxReceiveCount":1000}`)
		dlq.call("ListDeadLetterSourceQueues", "").has("queueUrls.#", "1", "queueUrls.0", q.url())
		q.set("RedrivePolicy", "").has()
		q.shows("RedrivePolicy", "")
		dlq.call("ListDeadLetterSourceQueues", "").has("queueUrls.#", "")
		for _, step := range [][2]string{
			{`{"redrivePermission":"denyAll"}`, ipv}, {`{"redrivePermission":"byQueue","sourceQueueArns":["` + f.arn() + `"]}`, ipv},
			{`{"redrivePermission":"byQueue","sourceQueueArns":["` + q.arn() + `"]}`, ""}, {`{"redrivePermission":"allowAll"}`, ""},
		} {
			dlq.set("RedriveAllowPolicy", step[0]).has()
			q.set("RedrivePolicy", redrive(dlq, 1)).fails(step[1])
		}
		dlq.call("DeleteQueue", "").has()
	})
}

func TestDeadLettersOfSQS(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		dlq := c.create("dlq", "MessageRetentionPeriod", "60")
		q := c.create("q", "VisibilityTimeout", "10", "RedrivePolicy", redrive(dlq, 3))
		q.send("slow")
		q.call("SendMessage", "%s", attribute("n", "Number", "StringValue", "1")).has()
		var last *sqsAnswer
		for range 3 {
			last = q.receive("", "slow", "x")
			c.pass(11 * time.Second)
		}
		q.counts(2, 0, 0) // until the next receive
		q.delete(last.handle(0)).has()
		q.receive("")
		dlq.receive(`"VisibilityTimeout":0`, "x").has("Messages.0.MessageId", last.values["Messages.1.MessageId"],
			"Messages.0.MD5OfMessageAttributes", last.values["Messages.1.MD5OfMessageAttributes"],
			"Messages.0.Attributes.SentTimestamp", last.values["Messages.1.Attributes.SentTimestamp"],
			"Messages.0.Attributes.ApproximateReceiveCount", "4", "Messages.0.Attributes.DeadLetterQueueSourceArn", q.arn())
		c.pass(28 * time.Second) // the retention counts from the first send
		dlq.counts(0, 0, 0)

		fifoDLQ := c.create("dlq.fifo")
		f := c.create("f.fifo", "VisibilityTimeout", "0", "RedrivePolicy", redrive(fifoDLQ, 1))
		id := f.send("a1").values["MessageId"]
		f.send("a2", "a3")
		f.receive(`"MaxNumberOfMessages":2`, "a1", "a2")
		f.delete(f.receive(`"VisibilityTimeout":9`, "a3").handle(0)).has()
		fifoDLQ.receive(`"VisibilityTimeout":0`, "a1", "a2").has("Messages.0.MessageId", id, "Messages.0.Attributes.MessageGroupId", "a")
		c.call("StartMessageMoveTask", `"SourceArn":%q`, fifoDLQ.arn()).has()
		c.pass(time.Second)
		f.receive("", "a1", "a2") // although their ids are still taken
	})
}

func TestADeadLetterThatIsSentBackIsNoDuplicate(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		dlq := c.create("dlq.fifo")
		f := c.create("f.fifo", "VisibilityTimeout", "0", "RedrivePolicy", redrive(dlq, 1))
		id := f.send("a1").values["MessageId"]
		f.receive("", "a1")
		f.receive("")
		const field = "Messages.0.Attributes.MessageDeduplicationId"
		dead := dlq.receive("", "a1").has(field, id)
		f.call("SendMessage", `"MessageBody":"a1","MessageGroupId":"a","MessageDeduplicationId":%q`, dead.values[field]).has()
		f.receive("", "a1")
	})
}

// fill makes n dead letters of a queue whose messages have one receive.
func (c *sqsClient) fill(n int) {
	c.t.Helper()
	for range n / 10 {
		c.call("SendMessageBatch", "%s", entries(slices.Repeat([]string{body(1)}, 10)...)).has()
		c.receive(`"VisibilityTimeout":0`, slices.Repeat([]string{"x"}, 10)...)
	}
	c.receive("")
}

func (c *sqsClient) move(more string) *sqsAnswer {
	c.t.Helper()
	return c.call("StartMessageMoveTask", `"SourceArn":%q%s`, c.arn(), more)
}

func (c *sqsClient) task(fieldsAndValues ...string) *sqsAnswer {
	c.t.Helper()
	for i := 0; i < len(fieldsAndValues); i += 2 {
		fieldsAndValues[i] = "Results.0." + fieldsAndValues[i]
	}
	return c.call("ListMessageMoveTasks", `"SourceArn":%q`, c.arn()).has(append(fieldsAndValues, "Results.#", "1")...)
}

func TestMoveTasks(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		dlq, other, f := c.create("dlq"), c.create("other"), c.create("f.fifo")
		dlq.move("").fails(ipv, "Source queue must be configured as a Dead Letter Queue.")
		one, two := c.create("one", "RedrivePolicy", redrive(dlq, 1)), c.create("two", "RedrivePolicy", redrive(dlq, 1))
		to := func(q *sqsClient) string { return fmt.Sprintf(`,"DestinationArn":%q`, q.arn()) }
		c.on("none").move("").fails("ResourceNotFoundException")
		dlq.move(to(c.on("none"))).fails("ResourceNotFoundException")
		for _, wrong := range []string{to(f), to(dlq), `,"MaxNumberOfMessagesPerSecond":501`, `,"MaxNumberOfMessagesPerSecond":0`, `,"DestinationArn":"other"`} {
			dlq.move(wrong).fails(ipv)
		}
		c.call("ListMessageMoveTasks", `"SourceArn":%q`, dlq.arn()).has("Results.#", "")

		one.fill(10)
		two.fill(20)
		dlq.move("").has()
		c.pass(time.Second)
		dlq.task("Status", "COMPLETED", "ApproximateNumberOfMessagesMoved", "30", "ApproximateNumberOfMessagesToMove", "30", "TaskHandle", "", "DestinationArn", "")
		two.counts(20, 0, 0)
		one.receive(`"VisibilityTimeout":0`, slices.Repeat([]string{"x"}, 10)...).has("Messages.0.Attributes.DeadLetterQueueSourceArn", "")
		one.receive("")

		slowly := to(other) + `,"MaxNumberOfMessagesPerSecond":1`
		handle := dlq.move(slowly).has().values["TaskHandle"]
		if text, _ := base64.StdEncoding.DecodeString(handle); !strings.HasPrefix(string(text), `{"taskId":"`) || !strings.HasSuffix(string(text), `","sourceArn":"`+dlq.arn()+`"}`) {
			c.t.Errorf("the handle is %s", text)
		}
		dlq.move("").fails(ipv, "There is already a task running.")
		c.pass(2500 * time.Millisecond)
		dlq.task("Status", "RUNNING", "TaskHandle", handle, "MaxNumberOfMessagesPerSecond", "1", "DestinationArn", other.arn())
		c.call("CancelMessageMoveTask", `"TaskHandle":"garbage"`).fails(ipv)
		c.call("CancelMessageMoveTask", `"TaskHandle":%q`, base64.StdEncoding.EncodeToString([]byte(quoted("taskId", "x", "sourceArn", dlq.arn())))).fails("ResourceNotFoundException")
		c.call("CancelMessageMoveTask", `"TaskHandle":%q`, handle).has()
		c.pass(2 * time.Second)
		dlq.task("Status", "CANCELLED", "ApproximateNumberOfMessagesMoved", "3")
		c.call("CancelMessageMoveTask", `"TaskHandle":%q`, handle).fails(sqsCode + "UnsupportedOperation")
		other.counts(3, 0, 0)

		dlq.move(slowly).has()
		c.pass(500 * time.Millisecond)
		other.call("DeleteQueue", "").has()
		c.pass(2 * time.Second)
		dlq.task("Status", "FAILED", "FailureReason", noQueue)
		dlq.counts(6, 0, 0)

		dlq.send("from nowhere")
		for range 9 {
			dlq.move("").has()
			c.pass(100 * time.Millisecond)
		}
		dlq.task("Status", "FAILED", "FailureReason", "CouldNotDetermineMessageSource")
		dlq.receive("", "from nowhere")
		c.call("ListMessageMoveTasks", `"SourceArn":%q,"MaxResults":10`, dlq.arn()).has("Results.#", "10", "Results.9.FailureReason", noQueue)
		c.call("ListMessageMoveTasks", `"SourceArn":%q,"MaxResults":11`, dlq.arn()).fails(ipv)
	})
}

func TestAMoveTaskFailsWithItsNode(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		dlq := c.create("dlq")
		q := c.create("q", "RedrivePolicy", redrive(dlq, 1))
		q.fill(20)
		const slowly = `,"MaxNumberOfMessagesPerSecond":2`
		dlq.at(2).move(slowly).has()
		c.pass(1200 * time.Millisecond)
		must(c.t, c.cluster.Node(2).Stop())
		c.cluster.Mend()
		dlq.task("Status", "FAILED", "FailureReason", "NodeStopped")
		dlq.at(3).move(slowly).has()
		c.pass(1200 * time.Millisecond)
		c.cluster.Node(3).Kill(crashfs.DropAll, true)
		c.pass(31 * time.Second)
		dlq.task("Status", "FAILED", "FailureReason", "NodeStopped")
		dlq.move("").has()
		c.pass(time.Second)
		dlq.task("Status", "COMPLETED")
		dlq.counts(0, 0, 0)
		q.counts(20, 0, 0)
	})
}

func TestAMoveTaskWaitsForABlockedGroup(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		dlq := c.create("dlq.fifo")
		q := c.create("q.fifo", "RedrivePolicy", redrive(dlq, 1))
		for _, id := range []string{"a", "b"} {
			dlq.call("SendMessage", `"MessageBody":"x","MessageGroupId":"g","MessageDeduplicationId":%q`, id).has()
		}
		handle := dlq.call("ReceiveMessage", `"VisibilityTimeout":600`).has().handle(0)
		to := fmt.Sprintf(`,"DestinationArn":%q`, q.arn())
		dlq.move(to).has()
		c.pass(65 * time.Second)
		dlq.task("Status", "FAILED", "FailureReason", "MessagesNotAvailable")
		dlq.move(to).has()
		c.pass(3 * time.Second)
		dlq.delete(handle).has()
		c.pass(3 * time.Second)
		dlq.task("Status", "COMPLETED", "ApproximateNumberOfMessagesMoved", "1")
	})
}

func TestAMoveTaskPushesNoMessageOut(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		dlq := c.create("dlq")
		q := c.create("q", "RedrivePolicy", redrive(dlq, 1))
		q.fill(10)
		limited := queuewire.Spec{Queue: queuewire.Queue{Topic: "q", Group: "q"}, Configs: map[string]string{setting.MaxJobs: "2", setting.Overflow: "drop-oldest"}}
		_, err := c.cluster.Node(1).Queues().Create(c.t.Context(), queueapi.Itself("test"), limited)
		must(c.t, err)
		dlq.move("").has()
		c.pass(65 * time.Second)
		dlq.task("Status", "FAILED", "ApproximateNumberOfMessagesMoved", "2")
		q.counts(2, 0, 0)
		dlq.counts(8, 0, 0)
	})
}

func TestMoveTaskKeepsTheHistory(t *testing.T) {
	withSQS(t, 3, func(c *sqsClient) {
		dlq := c.create("dlq")
		c.create("one", "RedrivePolicy", redrive(dlq, 1)).fill(10)
		dlq.move("").has()
		c.pass(time.Second)
		firstMoved := queuewire.JobName{Topic: "one", Offset: 10}
		moved, err := c.queues.Job(c.t.Context(), queueapi.Itself("test"), queuewire.JobCall{Name: firstMoved, Group: "one"})
		if err != nil || moved.History == nil || !moved.History.Attempts[0].Redriven {
			c.t.Errorf("the moved job is %+v, %v", moved, err)
		}
	})
}
