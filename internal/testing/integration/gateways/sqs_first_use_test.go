//go:build ci || processes

package gateways_test

import (
	"sync"
	"testing"
	"time"
)

// These are the calls at which other implementations of SQS most often differ from it.
func TestWhatProgramsRelyOn(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, f := c.create("a"), c.create("f.fifo") // the URLs have the endpoint's host and port
		c.call("GetQueueUrl", `"QueueName":"none"`).fails(noQueue, "The specified queue does not exist")
		q.receive("").has("Messages.#", "")
		q.call("SendMessage", `"MessageBody":"x","MessageAttributes":{"Hello":{"DataType":"String","StringValue":"There"}}`).
			has("MD5OfMessageAttributes", "a311262e065454b75da111d535b8dacd", "MD5OfMessageBody", "9dd4e461268c8034f5c8564e155c67a6")
		q.call("SendMessage", `"MessageBody":""`).fails("MissingParameter", "The request must contain the parameter MessageBody.")
		q.call("SendMessageBatch", "%s", entries(`"MessageBody":"y"`, `"MessageBody":"\u0001"`)).
			has("Successful.#", "1", "Successful.0.Id", "0", "Failed.#", "1", "Failed.0.Id", "1", "Failed.0.Code", "InvalidMessageContents", "Failed.0.SenderFault", "true")
		q.call("SendMessageBatch", "%s", entries(body(1<<19), body(1<<19+1))).fails(sqsCode + "BatchRequestTooLong")

		q.delete("garbage").fails("ReceiptHandleIsInvalid", `The input receipt handle "garbage" is not a valid receipt handle.`)
		got := q.receive(`"VisibilityTimeout":2`, "x", "y")
		q.delete(got.handle(0)).has()
		q.delete(got.handle(0)).has()
		q.hide(got.handle(0), 9).fails(ipv, "Message does not exist or is not available for visibility timeout change.")

		f.send("z")
		late := f.receive(`"VisibilityTimeout":2`, "z")
		c.pass(3 * time.Second)
		q.delete(got.handle(1)).has()
		q.counts(0, 0, 0)
		f.delete(late.handle(0)).fails(ipv, "The receipt handle has expired.")
		f.delete(f.receive("", "z").handle(0)).has()

		q.send("again")
		first, second := q.receive(`"VisibilityTimeout":0`, "again"), q.receive(`"VisibilityTimeout":0`, "again")
		if second.has("Messages.0.MessageId", first.values["Messages.0.MessageId"]); first.handle(0) == second.handle(0) {
			c.t.Error("two receives have one handle")
		}

		handle, began := q.receive("", "again").handle(0), time.Now()
		var other sync.WaitGroup
		other.Go(func() {
			c.pass(time.Second)
			q.hide(handle, 0).has()
		})
		q.receive(`"WaitTimeSeconds":10`, "again")
		if other.Wait(); time.Since(began) > 1500*time.Millisecond {
			c.t.Errorf("the long poll took %v", time.Since(began))
		}

		f.send("a1", "b1", "a2")
		f.receive(`"MaxNumberOfMessages":2`, "a1", "a2")
		f.receive(`"MaxNumberOfMessages":2`, "b1")
		f.call("SendMessage", `"MessageBody":"same","MessageGroupId":"c"`).has()
		f.call("SendMessage", `"MessageBody":"same","MessageGroupId":"d"`).has()
		f.receive("", "same")
		f.call("SendMessage", `"MessageBody":"later","MessageGroupId":"e","DelaySeconds":2`).fails(ipv, "Value 2 for parameter DelaySeconds is invalid.")

		q.call("PurgeQueue", "").has()
		q.call("PurgeQueue", "").fails(sqsCode + "PurgeQueueInProgress")

		dlq := c.create("dlq")
		source := c.create("source", "VisibilityTimeout", "0", "RedrivePolicy", redrive(dlq, 1))
		id := source.send("poison").values["MessageId"]
		source.receive("", "poison")
		source.receive("")
		dlq.receive(`"VisibilityTimeout":0`, "poison").has("Messages.0.MessageId", id)
		c.call("StartMessageMoveTask", `"SourceArn":%q`, dlq.arn()).has()
		source.receive(`"WaitTimeSeconds":5,"VisibilityTimeout":30`, "poison").has("Messages.0.Attributes.ApproximateReceiveCount", "1")
		c.pass(time.Second)
		dlq.counts(0, 0, 0)
	})
}
