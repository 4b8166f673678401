//go:build ci || processes

package gateways_test

import (
	"net/http"
	"strings"
	"testing"
)

// signedFor returns a client with a dummy key, as an SDK has it.
func (c *sqsClient) signedFor(region, service string) *sqsClient {
	return c.with("Authorization", "AWS4-HMAC-SHA256 Credential=any/20260101/"+region+"/"+service+"/aws4_request, SignedHeaders=host, Signature=00")
}

// form calls an action of any service, without a Version.
func (c *sqsClient) form(action, fields string) *sqsAnswer {
	c.t.Helper()
	return c.post("/", action, "Action="+action+"&"+fields)
}

func TestDevelopmentNode(t *testing.T) {
	t.Parallel()
	b := startSQS(t, map[string]string{"sqs.hosts": "Broker,*.queues.test"})
	for range 2 {
		q := b.create("q")
		q.receive("")
		q.call("PurgeQueue", "").has()
		q.call("PurgeQueue", "").has()
		q.send("old")
		q.call("DeleteQueue", "").has()
	}

	sdk := b.signedFor("us-east-1", "sqs")
	for _, host := range []string{"broker:9324", "a.b.queues.test", "sqs.us-east-1.localhost:9324"} {
		sdk.with("Host", host).call("ListQueues", "").has()
	}
	for _, host := range []string{"a.broker", "myqueues.test", "notlocalhost", "a.localhost.example.com"} {
		sdk.with("Host", host).call("ListQueues", "").fails("AccessDenied", host, "sqs.hosts")
	}

	b.form("GetCallerIdentity", "Version=2011-06-15").has("Account", "000000000000", "Arn", "arn:aws:iam::000000000000:user/ANONYMOUS")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, b.base+"/health", nil)
	must(t, err)
	resp, err := b.transport.RoundTrip(req)
	must(t, err)
	must(t, resp.Body.Close())
	if resp.StatusCode != http.StatusOK {
		t.Errorf("/health: %s", resp.Status)
	}
}

func TestWaitsAreASetting(t *testing.T) {
	t.Parallel()
	b := startSQS(t, map[string]string{"sqs.waits.ms": "3600000"})
	q := b.create("q")
	q.call("PurgeQueue", "").has()
	q.call("PurgeQueue", "").fails(sqsCode+"PurgeQueueInProgress", "3600 seconds")
	q.call("DeleteQueue", "").has()
	b.call("CreateQueue", `"QueueName":"q"`).fails(sqsCode+"QueueDeletedRecently", "3600 seconds")
}

func TestRequestsWithoutVersion(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		const tagA, tagB = "&Tags.member.1.Key=a&Tags.member.1.Value=1", "&Tags.member.2.Key=b&Tags.member.2.Value=2"
		topic := c.form("CreateTopic", "Name=t"+tagA+tagB).has().values["TopicArn"]
		c.form("CreateTopic", "Name=t"+tagA).has("TopicArn", topic)
		c.form("CreateTopic", "Name=t"+tagA+"0").fails("InvalidParameter", "different tags")
		c.form("CreateQueue", "QueueName=q").has()
		c.form("AddPermission", "QueueUrl=q&Label=a&AWSAccountId.1=000000000000&ActionName.1=SendMessage").has()
		c.signedFor("us-east-1", "sns").form("AddPermission", "Label=a&AWSAccountId.member.1=000000000000&ActionName.member.1=Publish&TopicArn="+topic).has()
	})
}

func TestFIFOTopicsHaveTheirOwnNumbersAndPlainLinks(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		q := c.create("q.fifo")
		topic := "TopicArn=" + c.form("CreateTopic", "Name=t.fifo&Attributes.entry.1.key=FifoTopic&Attributes.entry.1.value=true").has().values["TopicArn"]
		c.form("Subscribe", topic+"&Protocol=sqs&Endpoint="+q.arn()).has()
		number := c.form("Publish", topic+"&Message=m&MessageGroupId=g&MessageDeduplicationId=d").has().values["SequenceNumber"]
		got := q.call("ReceiveMessage", `"WaitTimeSeconds":20,"AttributeNames":["All"]`).has("Messages.#", "1").values
		same, versioned := number == got["Messages.0.Attributes.SequenceNumber"], strings.Contains(got["Messages.0.Body"], "&Version=")
		if len(number) != 20 || same || versioned {
			c.t.Errorf("message %s is received as %v", number, got)
		}
	})
}

func TestRegionsApart(t *testing.T) {
	t.Parallel()
	b := startSQS(t, map[string]string{"sqs.home.region": "us-east-1"})
	east, west := b.signedFor("us-east-1", "sqs").create("inbox"), b.signedFor("eu-west-1", "sqs").create("inbox")
	const inWest, topics = "arn:aws:sqs:eu-west-1:000000000000:", "Topics.member.TopicArn"
	west.shows("QueueArn", inWest+"inbox")
	west.create("fifo").shows("FifoQueue", "")
	east.call("GetQueueUrl", `"QueueName":"fifo"`).fails(noQueue)
	east.call("ListQueues", "").has("QueueUrls.#", "1")
	west.call("ListQueues", `"QueueNamePrefix":"in"`).has("QueueUrls.#", "1", "QueueUrls.0", west.url())
	policy := `{"deadLetterTargetArn":"` + inWest + `fifo","maxReceiveCount":3}`
	east.set("RedrivePolicy", policy).fails(ipv, "same region")
	west.set("RedrivePolicy", policy).has()
	west.shows("RedrivePolicy", policy)

	const topic = "arn:aws:sns:eu-west-1:000000000000:news"
	other := east.form("CreateTopic", "Name=news").has().values["TopicArn"]
	west.form("CreateTopic", "Name=news").has("TopicArn", topic)
	east.form("ListTopics", "").has(topics, other)
	west.form("ListTopics", "").has(topics, topic)
	const subscribe = "TopicArn=" + topic + "&Protocol=sqs&Attributes.entry.1.key=RawMessageDelivery&Attributes.entry.1.value=true&Endpoint="
	west.form("Subscribe", subscribe+inWest+"inbox").has()
	subscription := west.form("Subscribe", subscribe+east.arn()).has().values["SubscriptionArn"]
	east.form("Publish", "Message=nobody&TopicArn="+other).has()
	west.form("Publish", "Message=both&TopicArn="+topic).has()
	west.form("Unsubscribe", "SubscriptionArn="+subscription).has()
	west.form("Publish", "Message=one&TopicArn="+topic).has()
	b.on("inbox").receive("", "both")
	west.receive("", "both", "one")
}
