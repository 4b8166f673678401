//go:build ci || processes

package gateways_test

import (
	"crypto"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// verified returns the fields of an envelope whose signature is right, as AWS's validators check it.
func (c snsClient) verified(body string) map[string]string {
	c.Helper()
	fields := map[string]string{}
	_ = json.Unmarshal([]byte(body), &fields) // MessageAttributes is no string
	block, _ := pem.Decode([]byte(c.visit(fields["SigningCertURL"]).xml))
	algorithm := map[string]crypto.Hash{"1": crypto.SHA1, "2": crypto.SHA256}[fields["SignatureVersion"]]
	hash := algorithm.New()
	for _, name := range []string{"Message", "MessageId", "Subject", "SubscribeURL", "Timestamp", "Token", "TopicArn", "Type"} {
		if value, ok := fields[name]; ok {
			fmt.Fprintf(hash, "%s\n%s\n", name, value)
		}
	}
	certificate, err := x509.ParseCertificate(block.Bytes)
	must(c.T, err)
	signature, err := base64.StdEncoding.DecodeString(fields["Signature"])
	must(c.T, err)
	c.equal(rsa.VerifyPKCS1v15(certificate.PublicKey.(*rsa.PublicKey), algorithm, hash.Sum(nil), signature), nil)
	return fields
}

var oneAttribute = []string{"MessageAttributes.entry.1.Name=a", "MessageAttributes.entry.1.Value.DataType=String", "MessageAttributes.entry.1.Value.StringValue=b"}

func TestRawAndEnvelope(t *testing.T) {
	c := startSNS(t)
	topic, plain, wrapped := c.topic(""), c.queue(""), c.queue("")
	c.subscribe(topic, plain, raw)
	subscription := c.subscribe(topic, wrapped)
	id := c.call("Publish", append(oneAttribute, topic, "Subject=s", "Message=<\"ü\">\n")...).get("MessageId")

	got := c.receive(plain)
	c.equal([]string{got.get("Body"), got.get("Name"), got.get("StringValue")}, []string{"<\"ü\">\n", "a", "b"})
	got = c.receive(wrapped)
	fields := c.verified(got.get("Body"))
	c.equal(got.get("Name")+got.get("Body"), `{
  "Type" : "Notification",
  "MessageId" : "`+id+`",
  "TopicArn" : "`+valueOf(topic)+`",
  "Subject" : "s",
  "Message" : "<\"ü\">\n",
  "Timestamp" : "`+regexp.MustCompile(`^[-\d]{10}T[:\d]{8}\.\d{3}Z$`).FindString(fields["Timestamp"])+`",
  "SignatureVersion" : "1",
  "Signature" : "`+fields["Signature"]+`",
  "SigningCertURL" : "`+fields["SigningCertURL"]+`",
  "UnsubscribeURL" : "`+c.node.url+"/?Action=Unsubscribe&"+subscription+`",
  "MessageAttributes" : {
    "a" : {"Type":"String","Value":"b"}
  }
}`)
	c.equal(c.visit(fields["UnsubscribeURL"]).status, 403)

	c.call("SetTopicAttributes", topic, "AttributeName=SignatureVersion", "AttributeValue=2")
	c.call("Publish", topic, "MessageStructure=json", `Message={"default":"d","sqs":"for queues"}`)
	fields = c.verified(c.receive(wrapped).get("Body"))
	c.equal(fields["SignatureVersion"]+fields["Message"], "2for queues")
}

func TestFiltersOfSubscriptions(t *testing.T) {
	c := startSNS(t)
	topic, byAttribute, byBody := c.topic(""), c.queue(""), c.queue("")
	c.subscribe(topic, byAttribute, raw, `@FilterPolicy={"a":["b"]}`)
	c.subscribe(topic, byBody, raw, `@FilterPolicy={"a":{"b":[1]}}`, "@FilterPolicyScope=MessageBody")
	const entry = "PublishBatchRequestEntries.member."
	batch := []string{topic, entry + "1.Id=x", entry + "1.Message=first", entry + "2.Id=y", entry + `2.Message={"a":{"b":1}}`}
	for _, p := range oneAttribute {
		batch = append(batch, entry+"1."+p)
	}
	c.equal(c.call("PublishBatch", batch...).all("Id"), "[x y]")
	c.equal([][]string{c.receive(byAttribute).all("Body"), c.receive(byBody).all("Body")}, `[[first] [{"a":{"b":1}}]]`)
}

func TestAnEnvelopeCarriesAnyText(t *testing.T) {
	c := startSNS(t)
	topic, queue := c.topic(""), c.queue("")
	c.subscribe(topic, queue)
	const text = "\x01\ufffe\uffff"
	c.call("Publish", topic, "Message="+text)
	c.equal(c.verified(c.bodies(queue, 1)[0])["Message"], text)
}

func TestAnArrayOfNumbers(t *testing.T) {
	c := startSNS(t)
	topic, queue := c.topic(""), c.queue("")
	c.subscribe(topic, queue, raw, `@FilterPolicy={"price":[{"anything-but":[100,500]}]}`)
	const entry = "MessageAttributes.entry.1."
	for _, prices := range []string{"[100, 500]", "[100, 50]"} {
		c.call("Publish", topic, "Message="+prices, entry+"Name=price", entry+"Value.DataType=Number.Array", entry+"Value.StringValue="+prices)
	}
	got := c.receive(queue)
	c.equal([][]string{got.all("Body"), got.all("DataType")}, "[[[100, 50]] [Number.Array]]")
}

func TestLargestMessageOfSNS(t *testing.T) {
	c := startSNS(t)
	for _, suffix := range []string{"", ".fifo"} {
		topic, queue := c.topic(suffix, "@MaximumMessageSize=1048576"), c.queue("")
		c.subscribe(topic, queue, raw)
		c.call("Publish", topic, "Message="+strings.Repeat("a", 1<<20), "MessageGroupId=g", "MessageDeduplicationId="+suffix)
		c.equal(len(c.receive(queue, "WaitTimeSeconds=20").xml) > 1<<20, true)
	}
}

func TestWhatCannotBeDelivered(t *testing.T) {
	c := startSNS(t)
	topic, dead, before := c.topic(""), c.queue(""), c.deliveries("sqs", "dropped")
	c.subscribe(topic, "absent", raw, redriveTo(dead))
	c.subscribe(topic, "absent2")
	c.call("Publish", topic, "Message=m")
	c.equal(c.receive(dead).all("Body"), "[m]")
	c.equal(c.deliveries("sqs", "dropped"), before+1)
}

// A full queue refuses the publish, unless its subscription has a dead-letter queue. Behind a FIFO topic
// the message waits, and the other queues get it once.
func TestFullQueueOfASubscription(t *testing.T) {
	c := startSNS(t)
	topic, fifo, full, other, dead := c.topic(""), c.topic(".fifo", "@ContentBasedDeduplication=true"), c.queue(""), c.queue(""), c.queue("")
	must(t, errOf(admin.CreateQueue(t.Context(), c.node.admin, queuewire.Spec{
		Queue: admin.Queue{Topic: full, Group: full}, Configs: map[string]string{setting.MaxJobs: "1"},
	})))
	subscription := c.subscribe(topic, full, raw)
	for tries := 0; c.try("Publish", topic, "Message=m").get("Code") != "Throttled"; tries++ {
		if tries > 1000 {
			t.Fatal("the queue does not fill")
		}
	}
	waiting := c.subscribe(fifo, full, raw)
	c.subscribe(fifo, other, raw)
	var publishing sync.WaitGroup
	publishing.Go(func() { c.try("Publish", fifo, "Message=f", "MessageGroupId=g") })
	c.equal(c.bodies(other, 1), "[f]")
	for _, s := range []string{subscription, waiting} {
		c.call("SetSubscriptionAttributes", s, "AttributeName=RedrivePolicy", "AttributeValue="+valueOf(redriveTo(dead)))
	}
	c.equal(c.bodies(dead, 1), "[f]")
	publishing.Wait()
	c.equal(c.receive(other).all("Body"), "[]")
}

func TestFIFOTopic(t *testing.T) {
	c := startSNS(t)
	topic, ordered, standard := c.topic(".fifo", "@ContentBasedDeduplication=true"), c.queue(".fifo"), c.queue("")
	c.subscribe(topic, ordered)
	c.subscribe(topic, standard, raw)
	first := c.call("Publish", topic, "Message=m", "MessageGroupId=g")
	again := c.call("Publish", topic, "Message=m", "MessageGroupId=other")
	c.equal(again.get("MessageId")+again.get("SequenceNumber"), first.get("MessageId")+first.get("SequenceNumber"))
	c.equal(c.bodies(standard, 1), "[m]")
	body := c.bodies(ordered, 1)[0]
	if !strings.Contains(body, first.get("MessageId")+"\",\n  \"SequenceNumber\" : \""+first.get("SequenceNumber")) || strings.Contains(body, "Sign") {
		t.Errorf("the envelope is %s", body)
	}
	c.equal(c.receive(standard).all("Body"), "[]")

	var publishing sync.WaitGroup
	for i := range 12 {
		publishing.Go(func() { c.try("Publish", topic, fmt.Sprint("Message=", i), "MessageGroupId=g") })
	}
	publishing.Wait()
	numbers := regexp.MustCompile(`"SequenceNumber" : "\d+"`).FindAllString(strings.Join(c.bodies(ordered, 12), ""), -1)
	c.equal(len(numbers) == 12 && slices.IsSorted(numbers), true)

	c.call("SetTopicAttributes", topic, "AttributeName=FifoThroughputScope", "AttributeValue=MessageGroup")
	c.equal(c.call("Publish", topic, "Message=n", "MessageGroupId=a").get("MessageId") != c.call("Publish", topic, "Message=n", "MessageGroupId=b").get("MessageId"), true)
	c.call("DeleteTopic", topic)
	c.hasNoOwnQueue(topic)
}

func (c snsClient) hasNoOwnQueue(topic string) {
	c.Helper()
	for t := range c.node.queues.Definitions().TopicsFrom("") {
		if strings.Contains(t.Name+".", "."+nameOf(topic)+".") {
			c.Errorf("topic %s is left", t.Name)
		}
	}
}
