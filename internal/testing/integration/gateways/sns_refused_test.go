//go:build ci || processes

package gateways_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestWhatSQSWouldRefuseIsKept(t *testing.T) {
	c := startSNS(t)
	eleven := []string{"Message=eleven"}
	for i := range 11 {
		entry := fmt.Sprint("MessageAttributes.entry.", i+1)
		eleven = append(eleven, fmt.Sprint(entry, ".Name=a", i), entry+".Value.DataType=String", entry+".Value.StringValue=v")
	}
	long := strings.Repeat("x", 1025)
	for _, suffix := range []string{"", ".fifo"} {
		topic, plain, lostPolicy, guarded, dead := c.topic(suffix), c.queue(suffix), c.queue(suffix), c.queue(suffix), c.queue(suffix)
		for _, queue := range []string{plain, lostPolicy, guarded, dead} {
			c.call("SetQueueAttributes", ofSQS, "QueueUrl="+queue, "Attribute.1.Name=MaximumMessageSize", "Attribute.1.Value=1024")
		}
		c.subscribe(topic, plain, raw)
		c.subscribe(topic, lostPolicy, raw, redriveTo("absent"+suffix))
		c.subscribe(topic, guarded, raw, redriveTo(dead))
		for i, message := range [][]string{{"Message=\x1b"}, eleven, {"Message=" + long}} {
			c.call("Publish", append(message, topic, "MessageGroupId=g", "MessageDeduplicationId="+strings.Repeat(suffix, i+1))...)
		}
		for _, queue := range []string{plain, lostPolicy, dead} {
			c.equal(c.bodies(queue, 3), []string{"Gw==", "eleven", long})
		}
		c.equal(c.receive(guarded).all("Body"), "[]")
	}
}

func TestAnOversizedEnvelopeFailsThePublish(t *testing.T) {
	c := startSNS(t)
	for _, suffix := range []string{"", ".fifo"} {
		topic, wrapped, plain := c.topic(suffix), c.queue(""), c.queue("")
		c.subscribe(topic, wrapped)
		c.subscribe(topic, plain, raw)
		id := "MessageDeduplicationId=" + suffix
		c.refused("400 InvalidParameter: Invalid parameter: Message too long: subscription", "Publish",
			topic, "MessageGroupId=g", id, "Message="+strings.Repeat("\x01", 200_000))
		c.call("Publish", topic, "MessageGroupId=g", id, "Message=next")
		c.equal(c.bodies(plain, 1), "[next]")
	}
}

func TestAQueueThatCannotStoreAMessageFailsThePublish(t *testing.T) {
	c := startSNS(t)
	topic, small := c.topic(""), unique("")
	must(t, errOf(admin.CreateQueue(t.Context(), c.node.admin, queuewire.Spec{
		Queue: admin.Queue{Topic: small, Group: small}, TopicConfigs: map[string]string{"max.message.bytes": "1000"},
	})))
	c.subscribe(topic, small, raw, redriveTo("absent"))
	c.refused("cannot store it", "Publish", topic, "Message="+strings.Repeat("x", 200_000))
}

func TestSubscriptionsAreNotMerged(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	c.equal(c.subscribe(topic, "inbox"), c.subscribe(topic, "inbox"))
	for _, other := range []string{"us-east-1:000000000000", "eu-west-1:111122223333"} {
		c.refused("is the same queue", "Subscribe", topic, "Protocol=sqs", "Endpoint=arn:aws:sqs:"+other+":inbox")
	}
}
