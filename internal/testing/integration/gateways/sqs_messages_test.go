//go:build ci || processes

package gateways_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func attribute(name, dataType, field, value string) string {
	return fmt.Sprintf(`"MessageBody":"x","MessageAttributes":{%q:{"DataType":%q,%q:"%s"}}`, name, dataType, field, value)
}

func TestWhatASendMayHave(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, small := c.create("q"), c.create("small", "MaximumMessageSize", "1024")
		many := func(n int) string {
			var all []string
			for i := range n {
				all = append(all, fmt.Sprintf(`"a%d":{"DataType":"String","StringValue":"v"}`, i))
			}
			return `"MessageBody":"x","MessageAttributes":{` + strings.Join(all, ",") + "}"
		}
		named := func(name string) string { return attribute(name, "String", "StringValue", "v") }
		numeric := func(value string) string { return attribute("n", "Number", "StringValue", value) }
		for code, all := range map[string][]string{
			"": {
				body(1 << 20), `"MessageBody":"\t\n\r \ud7ff\ue000\ufffd\ud83d\ude00"`, many(10), `"MessageBody":"x","DelaySeconds":900`,
				named("ø_1.a-b"), named(strings.Repeat("n", 256)), named("AWSx"), attribute("b", "Binary.gif", "BinaryValue", "AAE="),
				numeric("-1.50e+3"), numeric("0"), numeric(strings.Repeat("9", 38)), `"MessageBody":"x","MessageGroupId":"tenant"`,
			},
			"MissingParameter":       {""},
			"InvalidMessageContents": {`"MessageBody":"\u0000"`, `"MessageBody":"12345678\u001f1234567"`, `"MessageBody":"\ufffe"`, `"MessageBody":"\uffff"`},
			ipv: {
				body(1<<20 + 1), many(11), `"MessageBody":"x","DelaySeconds":901`, `"MessageBody":"x","DelaySeconds":-1`, `"MessageBody":"x","DelaySeconds":"soon"`,
				named(""), named(strings.Repeat("n", 257)), named("aWs.x"), named("AMAZON.x"), named(".a"), named("a."), named("a..b"), named("a b"), named("a§"),
				attribute("a", "", "StringValue", "v"), attribute("a", "Text", "StringValue", "v"), attribute("a", "String.", "StringValue", "v"),
				attribute("a", "String."+strings.Repeat("l", 250), "StringValue", "v"), attribute("a", "String", "StringValue", ""),
				attribute("a", "String", "StringValue", `\u0001`), attribute("a", "String", "BinaryValue", "AAE="), attribute("a", "Binary", "StringValue", "v"),
				attribute("a", "Binary", "BinaryValue", "?"), numeric("x"), numeric("1e127"), numeric("NaN"), numeric(strings.Repeat("9", 39)),
				attribute("fanfold.priority", "Number", "StringValue", "256"),
				`"MessageBody":"x","MessageAttributes":{"a":{"DataType":"String","StringValue":"v","StringListValues":["v"]}}`,
				`"MessageBody":"x","MessageSystemAttributes":{"Other":{"DataType":"String","StringValue":"v"}}`,
				`"MessageBody":"x","MessageDeduplicationId":"d"`, `"MessageBody":"x","MessageGroupId":"a b"`, `"MessageBody":"x","MessageGroupId":""`,
			},
			"RequestEntityTooLarge": {attribute("a", "String", "StringValue", strings.Repeat("v", 10_000_000))},
		} {
			for _, params := range all {
				q.call("SendMessage", "%s", params).fails(code)
			}
		}
		small.call("SendMessage", "%s", attribute("a", "String", "StringValue", strings.Repeat("v", 1016))).has()
		small.call("SendMessage", "%s", attribute("a", "String", "StringValue", strings.Repeat("v", 1017))).fails(ipv, "Message must be shorter than 1024 bytes.")
	})
}

func TestAMessageArrivesAsItWasSent(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q := c.create("q")
		const text = "<a href=\"b\">&amp;\r\n\t\\ø😀 +%41"
		began := time.Now().UnixMilli()
		sent := q.with("X-Amzn-Trace-Id", "Root=1").call("SendMessage", `"MessageBody":%q,"MessageAttributes":{
			"Help.Me":{"DataType":"Number.float","StringValue":"1.0"}, "Hello":{"DataType":"String","StringValue":"There"},
			"bytes":{"DataType":"Binary","BinaryValue":"AP8="}, "text":{"DataType":"Binary","BinaryValue":"YQ=="},
			"fanfold.deliver.after":{"DataType":"String","StringValue":"1h"}, "__dlq.errors.topic":{"DataType":"Number","StringValue":"1"}}`, text).
			has("SequenceNumber", "", "MD5OfMessageSystemAttributes", "").values
		c.pass(time.Second)
		const m, a = "Messages.0.", "Messages.0.MessageAttributes."
		got := q.receive(`"VisibilityTimeout":0`, text).has(
			m+"MessageId", sent["MessageId"], m+"MD5OfBody", sent["MD5OfMessageBody"], m+"MD5OfMessageAttributes", sent["MD5OfMessageAttributes"],
			a+"Help.Me.DataType", "Number.float", a+"bytes.BinaryValue", "AP8=", a+"text.BinaryValue", "YQ==", a+"fanfold.deliver.after.StringValue", "1h",
			m+"Attributes.SenderId", "000000000000", m+"Attributes.ApproximateReceiveCount", "1", m+"Attributes.AWSTraceHeader", "Root=1",
			m+"Attributes.MessageGroupId", "", m+"Attributes.SequenceNumber", "", m+"Attributes.DeadLetterQueueSourceArn", "").values
		first := got[m+"Attributes.ApproximateFirstReceiveTimestamp"]
		if at := got[m+"Attributes.SentTimestamp"]; at < fmt.Sprint(began) || at >= fmt.Sprint(began+1000) || first < fmt.Sprint(began+1000) {
			c.t.Errorf("it was sent at %s and received at %s; the test began at %d", at, first, began)
		}
		c.pass(time.Second)
		receive := func(params string) *sqsAnswer { return q.call("ReceiveMessage", `"VisibilityTimeout":0%s`, params) }
		receive("").has(m+"Body", text, m+"Attributes.SenderId", "", m+"MD5OfMessageAttributes", "")
		receive(`,"AttributeNames":["ApproximateFirstReceiveTimestamp","Odd"]`).has(m+"Attributes.ApproximateFirstReceiveTimestamp", first, m+"Attributes.SenderId", "")
		receive(`,"MessageAttributeNames":["Hello"]`).has(m+"MD5OfMessageAttributes", "a311262e065454b75da111d535b8dacd")
		for pattern, want := range map[string]int{"All": 6, "*": 6, ".*": 6, "Hel.*": 2, "Help.*": 1, "hello": 0, "Hel*": 0, "AWS.": 0} {
			if got := strings.Count(fmt.Sprint(receive(`,"MessageAttributeNames":["`+pattern+`"]`).has().values), ".DataType"); got != want {
				c.t.Errorf("%s matches %d attributes; want %d", pattern, got, want)
			}
		}
		q.delete(receive("").handle(0)).has()
		q.with("X-Amzn-Trace-Id", "Root=1").call("SendMessage", `"MessageBody":"x","MessageSystemAttributes":{"AWSTraceHeader":
			{"DataType":"String","StringValue":"Root=1-5759e988-bd862e3fe1be46a994272793;Parent=53995c3f42cd8ad8;Sampled=1"}}`).
			has("MD5OfMessageAttributes", "", "MD5OfMessageSystemAttributes", "5ae4d5d7636402d80f4eb6d213245a88")
		q.receive("", "x").has(m+"Attributes.AWSTraceHeader", "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=53995c3f42cd8ad8;Sampled=1")
	})
}

func TestRecordsOfOtherProtocols(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q := c.create("q")
		q.call("SendMessage", `"MessageBody":"b","MessageGroupId":"g","MessageAttributes":{"s":{"DataType":"String","StringValue":"v"},"n":{"DataType":"Number","StringValue":"7"}}`).has()
		peeked, _, err := c.cluster.Node(1).Queues().Peek(c.t.Context(), anonymous, queueapi.Queue{Topic: "q", Group: "q"}, []string{"ready"}, 1)
		must(c.t, err)
		shown := admin.QueuedRecordsOf(peeked)
		var headers []string
		for _, h := range shown[0].Headers[1:] {
			headers = append(headers, h.Key+"="+*h.Value)
		}
		if r := shown[0]; *r.Key != "g" || *r.Value != "b" || r.Headers[0].Key != "aws.message.id" || !slices.Equal(headers, []string{"n=7", "aws.type.n=Number", "s=v"}) {
			c.t.Errorf("the record is %+v with %q", r, headers)
		}
		q.receive("", "b")

		header := func(key, value string) queueapi.Header {
			return queueapi.Header{Key: []byte(key), Value: []byte(value)}
		}
		_, err = c.queues.Publish(c.t.Context(), anonymous, "q", []queueapi.Message{{Key: []byte("a key"), Value: []byte("\xff\x00"), Headers: []queueapi.Header{
			header("twice", "1"), header("twice", "2"), header("raw", "\x00"), header("no name!", "v"), header("\xff", "v"), header("empty", ""), {Key: []byte("null")},
			header("fanfold.deliver.after", "0"), header("aws.type.twice", "Nonsense"), header("aws.message.id", "\x00"), header("aws.trace", "\x00"),
		}}})
		must(c.t, err)
		const a = "Messages.0.MessageAttributes."
		got := q.receive(`"VisibilityTimeout":0`, "/wA=").has(a+"fanfold.body.encoding.StringValue", "base64",
			a+"twice.StringValue", "2", a+"twice.DataType", "String", a+"raw.BinaryValue", "AA==").values
		if n := strings.Count(fmt.Sprint(got), ".DataType"); n != 3 || len(got["Messages.0.MessageId"]) != 36 || len(got["Messages.0.Attributes.MessageGroupId"]) != 64 {
			c.t.Errorf("the message is %v", got)
		}
		q.call("ReceiveMessage", "").has("Messages.0.MessageId", got["Messages.0.MessageId"], a+"fanfold.body.encoding.StringValue", "base64", a+"twice.DataType", "")
		_, err = c.queues.Publish(c.t.Context(), anonymous, "q", []queueapi.Message{{}})
		must(c.t, err)
		q.receive("", "")
	})
}

func TestBatchesOfSQS(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, f := c.create("q", "MaximumMessageSize", "1024"), c.create("f.fifo", "ContentBasedDeduplication", "false")
		for _, action := range []string{"SendMessageBatch", "DeleteMessageBatch", "ChangeMessageVisibilityBatch"} {
			for params, code := range map[string]string{
				`"Entries":[]`: "EmptyBatchRequest", entries(slices.Repeat([]string{body(1)}, 11)...): "TooManyEntriesInBatchRequest",
				`"Entries":[{"Id":"a"},{"Id":"a"}]`: "BatchEntryIdsNotDistinct", `"Entries":[{"Id":"a.b"}]`: "InvalidBatchEntryId",
				`"Entries":[{"Id":"` + strings.Repeat("i", 81) + `"}]`: "InvalidBatchEntryId",
			} {
				q.call(action, "%s", params).fails(sqsCode + code)
			}
		}
		q.call("SendMessageBatch", "%s", entries(body(1<<19), body(1<<19))).has("Successful.#", "", "Failed.#", "2")
		q.call("SendMessageBatch", "%s", entries(body(1), body(1025), body(2)+`,"DelaySeconds":901`, body(3), body(4))).
			has("Successful.#", "3", "Successful.1.Id", "3", "Successful.1.MD5OfMessageBody", "f561aaf6ef0bf14d4208bb46a4ccb3ad", "Failed.0.Code", ipv, "Failed.1.Id", "2")
		got := q.receive("", "x", "xxx", "xxxx")
		handle := func(i int, more string) string { return fmt.Sprintf(`"ReceiptHandle":%q%s`, got.handle(i), more) }
		q.call("ChangeMessageVisibilityBatch", "%s", entries(handle(0, `,"VisibilityTimeout":0`), handle(1, `,"VisibilityTimeout":43201`), handle(2, `,"VisibilityTimeout":99`))).
			has("Successful.#", "2", "Failed.0.Id", "1", "Failed.0.Code", ipv)
		q.counts(1, 2, 0)
		q.call("DeleteMessageBatch", "%s", entries(handle(0, ""), `"ReceiptHandle":"garbage"`, handle(2, ""), handle(2, ""))).
			has("Successful.#", "3", "Failed.0.Id", "1", "Failed.0.Code", "ReceiptHandleIsInvalid")
		q.counts(0, 1, 0)

		whole := body(1) + `,"MessageGroupId":"g","MessageDeduplicationId":"d"`
		f.call("SendMessageBatch", "%s", entries(whole, body(1)+`,"MessageDeduplicationId":"e"`)).fails(ipv, "MessageGroupId")
		f.call("SendMessageBatch", "%s", entries(whole, body(1)+`,"MessageGroupId":"g"`)).fails(ipv, "ContentBasedDeduplication")
		f.counts(0, 0, 0)
		twice := f.call("SendMessageBatch", "%s", entries(whole, whole))
		twice.has("Successful.1.MessageId", twice.values["Successful.0.MessageId"])
		f.receive("", "x")
	})
}

func TestHandlesAndVisibility(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, other := c.create("q", "VisibilityTimeout", "5"), c.create("other")
		for _, wrong := range []string{`"MaxNumberOfMessages":0`, `"MaxNumberOfMessages":11`, `"WaitTimeSeconds":-1`, `"WaitTimeSeconds":21`, `"VisibilityTimeout":-1`, `"VisibilityTimeout":43201`} {
			q.call("ReceiveMessage", "%s", wrong).fails(ipv)
		}
		q.send("a", "b")
		q.call("ReceiveMessage", `"VisibilityTimeout":0,"ReceiveRequestAttemptId":"is ignored"`).has("Messages.#", "1")
		first := q.receive("", "a", "b")
		q.delete(first.handle(1)).has()
		q.call("DeleteMessage", "").fails("MissingParameter")
		q.call("ChangeMessageVisibility", `"ReceiptHandle":%q`, first.handle(0)).fails("MissingParameter")
		other.delete(first.handle(0)).fails("ReceiptHandleIsInvalid")
		for i := 0; i < len(first.handle(0)); i += 7 {
			forged := []byte(first.handle(0))
			forged[i] = map[bool]byte{true: 'B', false: 'A'}[forged[i] == 'A']
			q.delete(string(forged)).fails("ReceiptHandleIsInvalid")
			q.hide(string(forged), 1).fails("ReceiptHandleIsInvalid")
		}
		c.pass(6 * time.Second)
		q.counts(1, 0, 0)
		q.hide(first.handle(0), 10).has() // after its time
		q.receive(`"WaitTimeSeconds":9`)
		second := q.receive(`"WaitTimeSeconds":2`, "a").has("Messages.0.Attributes.ApproximateReceiveCount", "3")
		q.hide(first.handle(0), 0).has() // somebody else has it, and keeps it
		q.delete(first.handle(0)).has()
		q.counts(0, 1, 0)
		c.pass(3 * time.Second)
		q.hide(second.handle(0), 43200).fails(ipv, "43200 seconds")
		q.hide(second.handle(0), 43190).has()
		q.delete(second.handle(0)).has()
		q.counts(0, 0, 0)
	})
}

// The waits end a second before and after the time at which the message must be back.
func TestAnEarlierHandleOnlyHidesForLonger(t *testing.T) {
	withSQS(t, 3, func(c *sqsClient) {
		q := c.create("q")
		q.send("a")
		earlier := q.receive(`"VisibilityTimeout":1`, "a").handle(0)
		present := q.at(2).receive(`"WaitTimeSeconds":5,"VisibilityTimeout":10`, "a").handle(0)
		both := entries(fmt.Sprintf(`"ReceiptHandle":%q,"VisibilityTimeout":0`, earlier), fmt.Sprintf(`"ReceiptHandle":%q,"VisibilityTimeout":2`, earlier))
		q.at(3).call("ChangeMessageVisibilityBatch", "%s", both).has("Successful.#", "2")
		q.receive(`"WaitTimeSeconds":9`)
		q.hide(earlier, 43200).fails(ipv, "43200 seconds")
		q.at(2).hide(earlier, 15).has()
		q.receive(`"WaitTimeSeconds":14`)
		q.counts(0, 1, 0)

		q.hide(present, 0).has() // it is still that receiver's
		q.counts(1, 0, 0)
		q.at(3).hide(earlier, 10).has()
		q.hide(earlier, 0).has()
		q.receive(`"WaitTimeSeconds":9`)
		last := q.receive(`"WaitTimeSeconds":2`, "a").has("Messages.0.Attributes.ApproximateReceiveCount", "3")
		q.delete(last.handle(0)).has()
		q.hide(earlier, 10).fails(ipv, "Message does not exist")

		f := c.create("f.fifo", "FifoQueue", "true")
		f.call("SendMessage", `"MessageBody":"a","MessageGroupId":"g","MessageDeduplicationId":"a"`).has()
		earlier = f.receive(`"VisibilityTimeout":1`, "a").handle(0)
		f.receive(`"WaitTimeSeconds":5`, "a")
		f.hide(earlier, 60).fails(ipv, "The receipt handle has expired.")
	})
}

func TestASlowReceiverCanDeleteAfterItsHeartbeats(t *testing.T) {
	withSQS(t, 1, func(c *sqsClient) {
		q := c.create("q")
		q.send("a")
		slow := q.receive(`"VisibilityTimeout":1`, "a").handle(0)
		q.receive(`"WaitTimeSeconds":5,"VisibilityTimeout":10`, "a") // and crashes
		q.hide(slow, 60).has()
		q.delete(slow).has()
		q.counts(0, 1, 0)
		q.hide(slow, 120).has()
		c.pass(11 * time.Second)
		q.delete(slow).has()
		q.counts(0, 0, 0)
	})
}

func TestDelaysPollsAndRetention(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q := c.create("q", "DelaySeconds", "10", "ReceiveMessageWaitTimeSeconds", "3", "MessageRetentionPeriod", "60")
		q.send("the queue's")
		q.call("SendMessage", `"MessageBody":"its own","DelaySeconds":5`).has()
		q.call("SendMessage", `"MessageBody":"none","DelaySeconds":0`).has()
		q.counts(1, 0, 2)
		began := time.Now()
		for _, step := range []struct {
			params string
			bodies []string
			at     time.Duration
		}{
			{`"VisibilityTimeout":70`, []string{"none"}, 0}, {`"WaitTimeSeconds":0`, nil, 0}, {"", nil, 3 * time.Second},
			{`"WaitTimeSeconds":20`, []string{"its own"}, 5 * time.Second}, {`"WaitTimeSeconds":20`, []string{"the queue's"}, 10 * time.Second},
		} {
			if q.receive(step.params, step.bodies...); time.Since(began).Round(time.Second) != step.at {
				c.t.Errorf("%q came after %v; want %v", step.bodies, time.Since(began), step.at)
			}
		}
		c.pass(51 * time.Second) // the delays count for the retention
		q.counts(0, 1, 0)
		q.receive(`"WaitTimeSeconds":20`)
		q.counts(0, 0, 0)
	})
}

func TestLimitOfMessagesInFlight(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		for name, code := range map[string]string{"q": "OverLimit", "f.fifo": ""} {
			q := c.create(name)
			if most := c.queues.Config(queueapi.Queue{Topic: name, Group: name}).MaxAcquired; most != 120_000 {
				c.t.Errorf("%d messages may be in flight", most)
			}
			_, err := c.queues.Create(c.t.Context(), anonymous, queuewire.Spec{
				Queue: queueapi.Queue{Topic: name, Group: name}, Configs: map[string]string{setting.MaxLocks: "2"},
			})
			must(c.t, err)
			q.send("a", "b", "c")
			q.receive("", "a", "b")
			q.call("ReceiveMessage", "").fails(code)
			q.receive(`"WaitTimeSeconds":1`)
		}
	})
}

func TestDeletedMessagesLeaveTheDisk(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		q := c.create("q")
		q.send("a", "b")
		q.delete(q.receive("", "a", "b").handle(0)).has()
		c.pass(21 * time.Second)
		replica, err := c.cluster.Node(1).Local().Replica(c.queues.Definitions().Topic("q").ID, 0)
		if must(c.t, err); replica.LogStartOffset() != 1 {
			c.t.Errorf("the log starts at %d", replica.LogStartOffset())
		}
	})
}

func TestAQuietTenantPassesANoisyOne(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q := c.create("q")
		for range 5 {
			q.call("SendMessageBatch", "%s", entries(slices.Repeat([]string{`"MessageBody":"noise","MessageGroupId":"noisy"`}, 10)...)).has("Successful.#", "10")
		}
		q.receive("", slices.Repeat([]string{"noise"}, 10)...) // a group has no order here
		q.call("SendMessage", `"MessageBody":"quiet","MessageGroupId":"quiet"`).has()
		q.receive(`"MaxNumberOfMessages":1`, "quiet").has("Messages.0.Attributes.MessageGroupId", "quiet")
	})
}

func TestAFailingMessageGoesBehindOnlyInAStandardQueue(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		for _, queue := range [][2]string{{"q", "a0 a0 a0 a1 a2 a0"}, {"q.fifo", "a0 a0 a0 a0 a0"}} {
			q := c.create(queue[0], "VisibilityTimeout", "5")
			q.send("a0", "a1", "a2")
			for want := range strings.FieldsSeq(queue[1]) {
				a := q.call("ReceiveMessage", "").has("Messages.0.Body", want)
				if want != "a0" {
					q.delete(a.handle(0)).has()
				}
				c.pass(6 * time.Second)
			}
			q.shows("ApproximateNumberOfMessagesNotVisible", "0")
		}
	})
}
