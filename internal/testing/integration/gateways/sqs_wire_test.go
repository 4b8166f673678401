//go:build ci || processes

package gateways_test

import (
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestBytesOfAnswers(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		const xmlns = ` xmlns="http://queue.amazonaws.com/doc/2012-11-05/">`
		q := c.create("q")
		q.send("a\r<b>")
		ids := regexp.MustCompile(`(Id|Handle)>[\w-]{36,}<`)
		for _, test := range []struct{ path, body, want string }{
			{"/?Action=GetQueueUrl&QueueName=none", "", `<ErrorResponse` + xmlns + `<Error><Type>Sender</Type><Code>` + noQueue +
				`</Code><Message>The specified queue does not exist for this wsdl version.</Message></Error><RequestId>ID</RequestId></ErrorResponse>`},
			{"/000000000000/q", "Action=ReceiveMessage", `<ReceiveMessageResponse` + xmlns + `<ReceiveMessageResult><Message><MessageId>ID</MessageId>` +
				`<ReceiptHandle>ID</ReceiptHandle><MD5OfBody>MD5</MD5OfBody><Body>a&#xD;&lt;b&gt;</Body></Message></ReceiveMessageResult>` +
				`<ResponseMetadata><RequestId>ID</RequestId></ResponseMetadata></ReceiveMessageResponse>`},
			{"/000000000000/none", "Action=PurgeQueue&QueueUrl=q", `<PurgeQueueResponse` + xmlns + `<ResponseMetadata><RequestId>ID</RequestId></ResponseMetadata></PurgeQueueResponse>`},
		} {
			got := regexp.MustCompile(`>[0-9a-f]{32}<`).ReplaceAllString(ids.ReplaceAllString(c.post(test.path, "", test.body).raw, "$1>ID<"), ">MD5<")
			if got != `<?xml version="1.0"?>`+test.want {
				c.t.Errorf("%s %s:\n got %s\nwant %s", test.path, test.body, got, test.want)
			}
		}
		if a := c.post("/000000000000/q", "", ""); a.status != http.StatusNotFound || a.raw != "<UnknownOperationException/>\n" {
			c.t.Errorf("without an action: %d %s", a.status, a.raw)
		}
		c.post("/", "", "Action=Fly").fails("InvalidAction", "The action Fly is not valid for this endpoint.")
		c.post("/", "", "Action=SendMessage&Version=2010-03-31").fails("InvalidAction")
		c.post("/000000000000/q", "", "Action=ListQueues").fails("InvalidAction")
		c.post("/000000000000/q", "", "Action=CreateQueue&QueueName=r").fails("InvalidAction")
		c.post("/", "", "Action=ReceiveMessage").fails("MissingParameter", "QueueUrl")
		c.post("/000000000000/q/", "GetQueueAttributes", "Action=GetQueueAttributes&AttributeName=QueueArn").has("Attributes.QueueArn", q.arn())
		c.post("/000000000000/q", "", "Action=SetQueueAttributes&Attribute.Name=DelaySeconds&Attribute.Value=1").has()
		c.with("X-Amz-Target", "AmazonSQS.GetQueueAttributes").post("/000000000000/q", "", `{"AttributeNames":["DelaySeconds"]}`).has("Attributes.DelaySeconds", "1")

		for _, test := range []struct {
			answer         *sqsAnswer
			jsonType, code string
		}{
			{c.call("GetQueueUrl", `"QueueName":"none"`), "QueueDoesNotExist", noQueue},
			{c.call("CreateQueue", `"QueueName":"q","Attributes":{"DelaySeconds":"2"}`), "QueueNameExists", "QueueAlreadyExists"},
			{c.call("CreateQueue", `"QueueName":"?"`), "InvalidParameterValueException", ipv},
			{c.call("CreateQueue", ""), "MissingRequiredParameterException", "MissingParameter"},
			{q.call("PurgeQueue", ""), "PurgeQueueInProgress", sqsCode + "PurgeQueueInProgress"},
			{q.call("SendMessageBatch", ""), "EmptyBatchRequest", sqsCode + "EmptyBatchRequest"},
			{q.delete("x"), "ReceiptHandleIsInvalid", "ReceiptHandleIsInvalid"},
		} {
			if a := test.answer; a.values["__type"] != "com.amazonaws.sqs#"+test.jsonType || a.header.Get("X-Amzn-Query-Error") != test.code+";Sender" {
				c.t.Errorf("%s: %s with %v", a.call, a.raw, a.header)
			}
		}
		if raw := q.receive("").raw; raw != "{}" {
			c.t.Errorf("an empty receive is %s", raw)
		}
	})
}

func TestRequestsThatNoSDKSends(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		q := c.create("q")
		send := c.with("X-Amz-Target", "AmazonSQS.SendMessage")
		for body, code := range map[string]string{
			`{"MessageBody":"\ud800"}`: "InvalidMessageContents", "{\"MessageBody\":\"\xc3\"}": "InvalidMessageContents",
			`[]`: "MalformedInput", `{"MessageBody":"x"}}`: "MalformedInput", `{"MessageBody":"x`: "MalformedInput", `{"MessageBody":{}}`: "MalformedInput",
			`{"MessageBody":"x","MessageAttributes":[]}`: "MalformedInput", `{"MessageBody":"x","MessageAttributes":{"a":1}}`: "MalformedInput",
			`{"MessageBody":"x","DelaySeconds":1e99}`: ipv, `{"MessageBody":null}`: "MissingParameter",
			`{"MessageBody":"x","a":` + strings.Repeat("[", 100_000):           "MalformedInput",
			`{"MessageBody":"x","a":[` + strings.Repeat("1,", 100_000) + `1]}`: "MalformedInput",
		} {
			send.post("/000000000000/q", "SendMessage", body).fails(code)
		}
		for rest, code := range map[string]string{
			"%ff": "InvalidMessageContents", "%f": "MalformedQueryString", "x&a" + strings.Repeat(".a", 100_000): "MalformedQueryString",
			"x" + strings.Repeat("&a=1", 100_000): "MalformedQueryString", "x&MessageBody.1=y": "MalformedQueryString",
			"x" + strings.ReplaceAll("&@1.Name=a&@1.Value.DataType=String&@1.Value.StringValue=v&@2.Name=a&@2.Value.DataType=String&@2.Value.StringValue=v", "@", "MessageAttribute."): ipv,
		} {
			c.post("/000000000000/q", "SendMessage", "Action=SendMessage&MessageBody="+rest).fails(code)
		}
		for _, name := range []string{"%", "~", "q~", strings.Repeat("n", 100_000)} {
			c.on(name).call("ReceiveMessage", "").fails(noQueue)
		}
		q.counts(0, 0, 0)
		send.post("/000000000000/q", "SendMessage", `{"MessageBody":"`+strings.Repeat(`\u003c`, 1<<20)+`"}`).has()
		q.receive("", strings.Repeat("<", 1<<20))
	})
}

func TestURLsAndRegions(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		q := c.create("q")
		for want, asks := range map[string]*sqsClient{
			"http://sqs:4566":          c.with("Host", "sqs:4566"),
			"https://example.com":      c.with("X-Forwarded-Proto", "https").with("X-Forwarded-Host", "example.com, inner").with("X-Forwarded-Port", "443"),
			"http://example.com:8080":  c.with("Host", "example.com").with("X-Forwarded-Port", "8080"),
			"https://[2001:db8::1]:81": c.with("Forwarded", `for=x;proto=https;host="[2001:db8::1]:81"`),
			c.base:                     c.with("X-Forwarded-Proto", "javascript").with("X-Forwarded-Host", "a/b"),
		} {
			asks.call("GetQueueUrl", `"QueueName":"q"`).has("QueueUrl", want+"/000000000000/q")
		}
		c.call("SendMessage", `"QueueUrl":"https://sqs.us-east-1.amazonaws.com/123456789012/q","MessageBody":"x"`).has()
		q.with("Authorization", "AWS4-HMAC-SHA256 Credential=any/20260101/eu-north-1/sqs/aws4_request, SignedHeaders=host, Signature=0").
			shows("QueueArn", "arn:aws:sqs:eu-north-1:000000000000:q", "ApproximateNumberOfMessages", "1")
	})
}

func TestALongPollEndsWhenItsNodeStops(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		c.call("CreateQueue", `"QueueName":"q","Attributes":{"DelaySeconds":"7"},"tags":{"a":"b"}`).has()
		q := c.on("q")
		var poll sync.WaitGroup
		poll.Go(func() { q.receive(`"WaitTimeSeconds":20`) })
		c.pass(time.Second)
		began := time.Now()
		must(c.t, c.cluster.Node(1).Stop())
		if poll.Wait(); time.Since(began) > 2*time.Second {
			c.t.Errorf("the stop took %v", time.Since(began))
		}
		c.cluster.Mend()
		q.shows("DelaySeconds", "7")
		q.call("ListQueueTags", "").has("Tags.a", "b")
	})
}
