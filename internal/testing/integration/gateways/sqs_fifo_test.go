//go:build ci || processes

package gateways_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func TestOrderOfGroups(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		f := c.create("f.fifo")
		f.send("a1", "a2", "a3", "a4")
		got := f.receive(`"MaxNumberOfMessages":3`, "a1", "a2", "a3")
		if one, two := got.values["Messages.0.Attributes.SequenceNumber"], got.values["Messages.1.Attributes.SequenceNumber"]; len(one) != 20 || one >= two {
			c.t.Errorf("the sequence numbers are %s and %s", one, two)
		}
		f.counts(1, 3, 0)
		f.delete(got.handle(0)).has()
		f.delete(got.handle(0)).has()
		f.hide(got.handle(0), 5).fails(ipv, "Message does not exist")
		f.hide(got.handle(2), 0).has()
		f.receive("") // a2 hides those behind it
		f.hide(got.handle(2), 5).fails(ipv, "The receipt handle has expired.")
		f.hide(got.handle(1), 0).has()
		f.receive("", "a2", "a3", "a4")
		f.receive(`"WaitTimeSeconds":20`)
		c.pass(15 * time.Second)
		f.receive("", "a2", "a3", "a4")

		f.send("b1", "b2", "c1")
		f.delete(f.receive(`"MaxNumberOfMessages":1`, "b1").handle(0)).has()
		f.receive(`"MaxNumberOfMessages":1`, "c1") // the group that is ready again stands behind it
	})
}

func TestWhatAFIFOSendMayHave(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		f, long := c.create("f.fifo", "ContentBasedDeduplication", "false", "DelaySeconds", "5"), strings.Repeat("~", 128)
		for params, code := range map[string]string{
			`"MessageDeduplicationId":"d"`: "MissingParameter", `"MessageGroupId":"g"`: ipv,
			`"MessageGroupId":"` + long + `","MessageDeduplicationId":"` + long + `","DelaySeconds":0`: "",
			`"MessageGroupId":"` + long + `!","MessageDeduplicationId":"d"`:                            ipv,
			`"MessageGroupId":"g","MessageDeduplicationId":"` + long + `!"`:                            ipv,
			`"MessageGroupId":"g","MessageDeduplicationId":"d d"`:                                      ipv,
			`"MessageGroupId":"ø","MessageDeduplicationId":"d"`:                                        ipv,
		} {
			f.call("SendMessage", `"MessageBody":"x",%s`, params).fails(code)
		}
		f.counts(0, 0, 1)
		f.receive(`"WaitTimeSeconds":6`, "x").has("Messages.0.Attributes.MessageGroupId", long, "Messages.0.Attributes.MessageDeduplicationId", long)
		f.call("ReceiveMessage", `"ReceiveRequestAttemptId":"a b"`).fails(ipv)
	})
}

func TestDeduplicationOfSQS(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		const hashOfX = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
		f, byGroup := c.create("f.fifo"), c.create("g.fifo", "DeduplicationScope", "messageGroup")
		first := f.send("x").values
		f.delete(f.receive("", "x").has("Messages.0.MessageId", first["MessageId"], "Messages.0.Attributes.MessageDeduplicationId", hashOfX,
			"Messages.0.Attributes.SequenceNumber", first["SequenceNumber"]).handle(0)).has()
		for _, group := range []string{"a", "b", "a"} {
			byGroup.call("SendMessage", `"MessageBody":"same","MessageGroupId":%q`, group).has()
		}
		byGroup.receive("", "same", "same")
		c.pass(290 * time.Second)
		f.call("SendMessage", `"MessageBody":"y","MessageGroupId":"g","MessageDeduplicationId":%q`, hashOfX).
			has("MessageId", first["MessageId"], "SequenceNumber", first["SequenceNumber"], "MD5OfMessageBody", "415290769594460e2e485922904f345d")
		f.counts(0, 0, 0)
		c.pass(10 * time.Second)
		f.send("x")
		f.receive("", "x")
	})
}

// The same attempt gets the same messages at any node, also after their leader has died.
func TestReceiveRequestAttemptID(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		spec := sqs.Spec(sqs.QueueOf("f.fifo"), true)
		spec.Partitions = 3
		_, err := c.queues.Create(c.t.Context(), anonymous, spec)
		must(c.t, err)
		c.on("f.fifo").set("ContentBasedDeduplication", "true").has()
		f := c.create("f.fifo", "VisibilityTimeout", "30")
		const attempt = `"ReceiveRequestAttemptId":"one","MaxNumberOfMessages":2`
		f.send("a1", "a2")
		first := f.receive(attempt, "a1", "a2")
		f.send("b1", "c1", "d1", "e1")
		c.pass(20 * time.Second)
		topic := c.queues.Definitions().Topic("f.fifo")
		for node := range int32(3) {
			f.query = node == 1
			f.at(node+1).receive(attempt, "a1", "a2").has("Messages.1.ReceiptHandle", first.handle(1), "Messages.1.Attributes.ApproximateReceiveCount", "1")
		}
		number := first.values["Messages.0.Attributes.SequenceNumber"] // it ends in the partition
		leader := c.cluster.Node(1).Local().Leader(topic.ID, int32(number[19]-'0')).Node
		c.cluster.Node(leader).Kill(crashfs.DropAll, false)
		c.pass(15 * time.Second) // the repeated receive has begun the time-out anew
		f = f.at(leader%3 + 1)
		f.receive(attempt, "a1", "a2").has("Messages.0.ReceiptHandle", first.handle(0))
		f.delete(first.handle(0)).has()
		f.delete(first.handle(1)).has()
		f.counts(4, 0, 0)
	})
}
