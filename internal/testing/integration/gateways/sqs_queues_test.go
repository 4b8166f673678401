//go:build ci || processes

package gateways_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestNamesOfQueues(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		long := strings.Repeat("n", 75)
		for _, test := range []struct{ name, fifo, code string }{
			{"", "", "MissingParameter"}, {long + "12345", "", ""}, {long + "123456", "", ipv}, {"a.b", "", ipv}, {"a b", "", ipv}, {"ø", "", ipv}, {"a~b", "", ipv},
			{long + ".fifo", "True", ""}, {long + "n.fifo", "true", ipv}, {"a.fifo", "", ipv}, {"a.fifo", "false", ipv}, {"a", "true", ipv}, {".fifo", "true", ipv},
			{"plain", "false", ""}, {"plain", "maybe", "InvalidAttributeName"},
			{long + "_fifo", "", ipv}, // topics may not differ only in '.' and '_'
		} {
			attributes := quoted()
			if test.fifo != "" {
				attributes = quoted("FifoQueue", test.fifo)
			}
			c.call("CreateQueue", `"QueueName":%q,"Attributes":%s`, test.name, attributes).fails(test.code)
		}
		odd := []string{"Case", "__consumer_offsets", "a--_b", "case"}
		for _, name := range odd {
			c.create(name).send(name)
		}
		for _, name := range odd {
			c.on(name).receive("", name)
			c.call("ListQueues", `"QueueNamePrefix":%q`, name).has("QueueUrls.#", "1", "QueueUrls.0", c.on(name).url())
		}
	})
}

func TestCreateListAndDelete(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		c.call("ListQueues", "").has("QueueUrls.#", "")
		q := c.create("q1", "DelaySeconds", "0", "VisibilityTimeout", "45", "Policy", `{"a":1}`)
		c.create("q1")
		c.create("q1", "VisibilityTimeout", "45", "MaximumMessageSize", "1048576", "Policy", `{ "a": 1 }`, "KmsDataKeyReusePeriodSeconds", "300")
		for _, name := range []string{"VisibilityTimeout", "DelaySeconds"} {
			c.call("CreateQueue", `"QueueName":"q1","Attributes":%s`, quoted(name, "5")).fails("QueueAlreadyExists", name)
		}
		c.create("q2")
		c.create("r")
		c.call("ListQueues", `"QueueNamePrefix":"q"`).has("QueueUrls.#", "2", "NextToken", "")
		page := c.call("ListQueues", `"MaxResults":2`).has("QueueUrls.#", "2", "QueueUrls.0", q.url())
		c.call("ListQueues", `"MaxResults":2,"NextToken":%q`, page.values["NextToken"]).has("QueueUrls.#", "1", "QueueUrls.0", c.on("r").url(), "NextToken", "")
		for _, wrong := range []string{`"MaxResults":0`, `"MaxResults":1001`, `"NextToken":"?"`} {
			c.call("ListQueues", "%s", wrong).fails(ipv)
		}

		q.send("old")
		handle := q.receive("", "old").handle(0)
		var poll sync.WaitGroup
		poll.Go(func() { q.call("ReceiveMessage", `"WaitTimeSeconds":20`).fails(noQueue) })
		c.pass(time.Second)
		q.call("DeleteQueue", "").has()
		poll.Wait()
		for _, action := range []string{"DeleteQueue", "PurgeQueue", "SendMessage", "ReceiveMessage", "DeleteMessage", "GetQueueAttributes", "ListQueueTags"} {
			q.call(action, "").fails(noQueue)
		}
		c.call("CreateQueue", `"QueueName":"q1"`).fails(sqsCode+"QueueDeletedRecently",
			"You must wait 60 seconds after deleting a queue before you can create another with the same name.")
		c.pass(time.Minute)
		c.create("q1").shows("VisibilityTimeout", "30", "Policy", "")
		q.send("new")
		q.receive(`"VisibilityTimeout":0`, "new")
		q.delete(handle).has() // the same offset, in another queue
		q.counts(1, 0, 0)

		c.on("r").call("DeleteQueue", "").has()
		if _, kept := c.queues.Definitions().Get("sqs/deleted/q1"); kept {
			c.t.Error("the note of an old deletion stays")
		}
	})
}

func TestSeveralCreateOneQueue(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		var all sync.WaitGroup
		for i := range int32(6) {
			all.Go(func() { c.at(1+i%3).create("q.fifo", "VisibilityTimeout", "0").send(fmt.Sprint("a", i)) })
		}
		all.Wait()
		c.on("q.fifo").counts(6, 0, 0)
	})
}

func TestAttributesOfQueues(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		now := fmt.Sprint(time.Now().Unix())
		q, f := c.create("q"), c.create("f.fifo", "ContentBasedDeduplication", "False")
		all := q.shows("QueueArn", q.arn(), "DelaySeconds", "0", "MaximumMessageSize", "1048576", "MessageRetentionPeriod", "345600",
			"ReceiveMessageWaitTimeSeconds", "0", "VisibilityTimeout", "30", "SqsManagedSseEnabled", "true")
		if n := strings.Count(fmt.Sprint(all.values), "Attributes."); n != 12 || all.values["Attributes.CreatedTimestamp"] < now {
			c.t.Errorf("a new queue has %d attributes: %v", n, all.values)
		}
		f.shows("FifoQueue", "true", "ContentBasedDeduplication", "false", "DeduplicationScope", "queue", "FifoThroughputLimit", "perQueue")
		q.call("GetQueueAttributes", "").has("Attributes.QueueArn", "")
		q.call("GetQueueAttributes", `"AttributeNames":["QueueArn","Policy"]`).has("Attributes.QueueArn", q.arn(), "Attributes.DelaySeconds", "")
		for _, name := range []string{"Colour", "FifoQueue", "ContentBasedDeduplication", "DeduplicationScope", "FifoThroughputLimit"} {
			q.call("GetQueueAttributes", `"AttributeNames":[%q]`, name).fails("InvalidAttributeName", "Unknown Attribute "+name+".")
			q.set(name, "true").fails("InvalidAttributeName")
		}
		q.set("QueueArn", "x").fails("InvalidAttributeName")
		q.set().fails("MissingParameter")

		c.pass(2 * time.Second)
		for name, limits := range map[string][2]int{
			"DelaySeconds": {0, 900}, "MaximumMessageSize": {1024, 1 << 20}, "MessageRetentionPeriod": {60, 1209600},
			"ReceiveMessageWaitTimeSeconds": {0, 20}, "VisibilityTimeout": {0, 43200}, "KmsDataKeyReusePeriodSeconds": {60, 86400},
		} {
			for _, wrong := range []any{limits[0] - 1, limits[1] + 1, "x", ""} {
				q.set(name, fmt.Sprint(wrong)).fails("InvalidAttributeValue")
			}
			for _, right := range []int{limits[0], limits[0] + 1, limits[1]} {
				q.set(name, fmt.Sprint(right)).has()
				q.shows(name, fmt.Sprint(right))
			}
		}
		if now := q.shows().values; now["Attributes.LastModifiedTimestamp"] <= now["Attributes.CreatedTimestamp"] {
			c.t.Errorf("the times are %v", now)
		}

		const policy, allow = `{ "Statement": [] }`, `{"redrivePermission":"denyAll"}`
		for _, step := range []struct {
			set   []string
			code  string
			shows []string
		}{
			{[]string{"Policy", policy, "RedriveAllowPolicy", allow}, "", []string{"Policy", policy, "RedriveAllowPolicy", allow}},
			{[]string{"Policy", "[]"}, "InvalidAttributeValue", nil},
			{[]string{"RedriveAllowPolicy", `{"redrivePermission":"byQueue"}`}, "InvalidAttributeValue", nil},
			{[]string{"RedriveAllowPolicy", `{"redrivePermission":"byQueue","sourceQueueArns":[` + strings.Repeat(`"`+q.arn()+`",`, 10) + `"` + q.arn() + `"]}`}, "InvalidAttributeValue", nil},
			{[]string{"Policy", "", "RedriveAllowPolicy", ""}, "", []string{"Policy", "", "RedriveAllowPolicy", ""}},
			{[]string{"KmsMasterKeyId", "k"}, "", []string{"KmsMasterKeyId", "k", "SqsManagedSseEnabled", "false", "KmsDataKeyReusePeriodSeconds", "300"}},
			{[]string{"KmsMasterKeyId", "k", "SqsManagedSseEnabled", "true"}, "InvalidAttributeName", nil},
			{[]string{"KmsMasterKeyId", "", "KmsDataKeyReusePeriodSeconds", "300"}, "", []string{"KmsMasterKeyId", "", "KmsDataKeyReusePeriodSeconds", ""}},
			{[]string{"ContentBasedDeduplication", "True", "FifoQueue", "true"}, "", []string{"ContentBasedDeduplication", "true"}},
			{[]string{"FifoQueue", "false"}, "InvalidAttributeValue", nil},
			{[]string{"FifoThroughputLimit", "perMessageGroupId", "VisibilityTimeout", "7"}, "InvalidAttributeValue", []string{"VisibilityTimeout", "30"}},
			{[]string{"FifoThroughputLimit", "perMessageGroupId", "DeduplicationScope", "messageGroup"}, "", []string{"DeduplicationScope", "messageGroup"}},
			{[]string{"DeduplicationScope", "queue"}, "InvalidAttributeValue", nil},
		} {
			f.set(step.set...).fails(step.code)
			f.shows(step.shows...)
		}
		if c.queues.Definitions().Topic("dlq.q") != nil {
			c.t.Error("a change of attributes has made a dead-letter topic")
		}
	})
}

func TestTagsAndPermissionsOfSQS(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		c.call("CreateQueue", `"QueueName":"q","tags":{"a":"1","b":"2"}`).has()
		q := c.on("q")
		q.call("TagQueue", `"Tags":{"b":"<3>","c":"ø"}`).has()
		q.call("UntagQueue", `"TagKeys":["a","none"]`).has()
		q.call("ListQueueTags", "").has("Tags.a", "", "Tags.b", "<3>", "Tags.c", "ø")
		var many []string
		for i := range 48 {
			many = append(many, fmt.Sprint("t", i), "v")
		}
		q.call("TagQueue", `"Tags":%s`, quoted(many...)).has()
		q.call("TagQueue", `"Tags":{"one more":"v"}`).fails(ipv)
		q.call("TagQueue", `"Tags":{"b":%q}`, strings.Repeat("v", 257)).fails(ipv)
		q.call("TagQueue", "").fails("MissingParameter")

		q.call("AddPermission", `"Label":"one","AWSAccountIds":["111122223333"],"Actions":["SendMessage"]`).has()
		q.shows("Policy", `{"Id":"`+q.arn()+`/SQSDefaultPolicy","Statement":[{"Action":"SQS:SendMessage","Effect":"Allow",`+
			`"Principal":{"AWS":"arn:aws:iam::111122223333:root"},"Resource":"`+q.arn()+`","Sid":"one"}],"Version":"2008-10-17"}`)
		q.call("AddPermission", `"Label":"one","AWSAccountIds":["1"],"Actions":["*"]`).fails(ipv, "Already exists")
		q.call("AddPermission", `"Label":"two","AWSAccountIds":["1"],"Actions":["Fly"]`).fails(ipv)
		q.call("AddPermission", `"Label":"two","AWSAccountIds":["1"],"Actions":[%s"*"]`, strings.Repeat(`"*",`, 7)).fails("OverLimit")
		q.call("AddPermission", `"Label":"two","AWSAccountIds":["1","2"],"Actions":["SendMessage","PurgeQueue"]`).has()
		q.call("RemovePermission", `"Label":"one"`).has()
		q.call("RemovePermission", `"Label":"one"`).fails(ipv)
		if policy := q.shows().values["Attributes.Policy"]; !strings.Contains(policy, `"Statement":[{"Action":["SQS:SendMessage","SQS:PurgeQueue"],`) {
			c.t.Errorf("the policy is %s", policy)
		}
		q.call("RemovePermission", `"Label":"two"`).has()
		q.shows("Policy", "")
	})
}

func TestPurgeOfSQS(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q, f := c.create("q"), c.create("f.fifo")
		q.send("in flight")
		handle := q.receive("", "in flight").handle(0)
		q.send("visible")
		q.call("SendMessage", `"MessageBody":"delayed","DelaySeconds":10`).has()
		q.counts(1, 1, 1)
		q.call("PurgeQueue", "").has()
		q.counts(0, 0, 0)
		q.delete(handle).has()
		for range 2 { // a purge forgets the ids, each time
			f.send("a1")
			f.receive("", "a1")
			f.send("a2")
			f.call("PurgeQueue", "").has()
			c.pass(time.Minute)
		}
		f.send("a2", "a1", "a2")
		f.receive("", "a2", "a1")
		q.receive("")
	})
}

// A queue from `fanfold queue create` has a URL, and its configs are its attributes.
func TestQueuesOfOtherProtocols(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		create := func(spec queuewire.Spec) {
			_, err := c.queues.Create(c.t.Context(), anonymous, spec)
			must(c.t, err)
		}
		mail := queueapi.Queue{Topic: "mail.out", Group: "mail.out"}
		create(queuewire.Spec{Queue: mail, Configs: map[string]string{setting.Visibility: "60000"}})
		create(queuewire.Spec{Queue: queueapi.Queue{Topic: "mail.out", Group: "audit"}})
		q, audit := c.on("mail.out"), c.on("mail.out~audit")
		c.call("GetQueueUrl", `"QueueName":"mail.out"`).has("QueueUrl", q.url())
		c.call("ListQueues", "").has("QueueUrls.#", "3", "QueueUrls.0", c.on("dlq.mail.out").url(), "QueueUrls.1", q.url(), "QueueUrls.2", audit.url())
		q.shows("VisibilityTimeout", "60", "RedrivePolicy", redrive(c.on("dlq.mail.out"), 5), "MessageRetentionPeriod", "1209600")
		q.send("hello")
		audit.delete(q.receive("", "hello").handle(0)).fails("ReceiptHandleIsInvalid")
		audit.receive("", "hello")
		q.set("VisibilityTimeout", "0").has()
		q.shows("VisibilityTimeout", "0", "RedrivePolicy", redrive(c.on("dlq.mail.out"), 5))
		create(queuewire.Spec{Queue: mail, Configs: map[string]string{setting.Visibility: "9000", setting.Delays: "false"}})
		q.shows("VisibilityTimeout", "9")
		q.call("SendMessage", `"MessageBody":"x","DelaySeconds":1`).fails(sqsCode+"UnsupportedOperation", "--delays")
		create(queuewire.Spec{Queue: queueapi.Queue{Topic: "x.fifo", Group: "x.fifo"}})
		c.on("x.fifo").call("SendMessage", `"MessageBody":"x","MessageGroupId":"g","MessageDeduplicationId":"d"`).fails(sqsCode+"UnsupportedOperation", "--order-by-key")

		// A queue of SQS stays as it is if the command line changes it, and its topic stays for another group.
		own := c.create("own")
		create(queuewire.Spec{Queue: queueapi.Queue{Topic: "own", Group: "own"}, Configs: map[string]string{setting.Visibility: "5000"}})
		own.shows("VisibilityTimeout", "5", "RedrivePolicy", "")
		create(queuewire.Spec{Queue: queueapi.Queue{Topic: "own", Group: "second"}, NoDeadLetters: true})
		own.send("for both")
		own.call("DeleteQueue", "").has()
		own.call("GetQueueAttributes", "").fails(noQueue)
		c.on("own~second").receive("", "for both")
		c.pass(time.Minute)
		c.create("own").counts(0, 0, 0)
	})
}

func TestDeleteQueueKeepsATopicThatItDidNotMake(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		stream := queueapi.Queue{Topic: "stream", Group: "stream"}
		_, err := c.queues.Create(c.t.Context(), queueapi.Itself("test"), queuewire.Spec{Queue: stream, NoDeadLetters: true})
		must(c.t, err)
		c.on("stream").send("kept")
		c.on("stream").call("DeleteQueue", "").has()
		c.on("stream").call("GetQueueAttributes", "").fails(noQueue)
		c.create("made").call("DeleteQueue", "").has()
		if d := c.queues.Definitions(); d.Topic("stream") == nil || d.Topic("made") != nil {
			c.t.Errorf("the stream's topic is %v, and that of the queue %v", d.Topic("stream"), d.Topic("made"))
		}
	})
}
