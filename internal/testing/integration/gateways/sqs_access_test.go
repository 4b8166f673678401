//go:build ci || processes

package gateways_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

// sqsNode is a node on loopback.
type sqsNode struct {
	servertest.Server
	*sqsClient
}

func startSQS(t *testing.T, static map[string]string) sqsNode {
	t.Helper()
	cfg := servertest.Config(t, with(static, "sqs.listener", "127.0.0.1:0"))
	cfg.Web.Address = "" // SQS needs no HTTP port
	s := servertest.Start(t, cfg)
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return sqsNode{s, &sqsClient{t: t, transport: transport, base: "http://" + s.SQS.Addr().String(), queues: s.Queues}}
}

// user returns the client of a new user, who has rights on the topic and the group q.
func (b sqsNode) user(name string, onTopic, onGroup []acl.Operation) *sqsClient {
	b.SetPassword(name, "pw")
	key := b.NewAccessKey(name)
	for kind, operations := range map[acl.ResourceType][]acl.Operation{acl.Topic: onTopic, acl.Group: onGroup} {
		for _, op := range operations {
			b.Allow(name, op, kind, "q")
		}
	}
	c := b.on("q")
	c.key, c.secret = key.ID, key.Secret
	return c
}

// Each user has the least rights that docs/reference/rights.md names.
func TestRightsAndQuotasOfSQS(t *testing.T) {
	t.Parallel()
	b := startSQS(t, map[string]string{
		"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256",
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:root",
	})
	type may = []acl.Operation
	users := map[string]*sqsClient{
		"stranger": b.user("stranger", nil, nil), "sender": b.user("sender", may{acl.Write}, nil), "worker": b.user("worker", may{acl.Read}, may{acl.Read}),
		"viewer": b.user("viewer", may{acl.Describe}, may{acl.Describe}), "purger": b.user("purger", nil, may{acl.Delete}),
		"tagger": b.user("tagger", may{acl.AlterConfigs}, nil), "keeper": b.user("keeper", may{acl.AlterConfigs, acl.Read}, may{acl.Read, acl.AlterConfigs}),
		"maker": b.user("maker", may{acl.Create, acl.Read}, may{acl.Read, acl.AlterConfigs}), "remover": b.user("remover", may{acl.Delete}, may{acl.Delete, acl.AlterConfigs}),
	}
	dlq := b.user("root", nil, nil).create("dlq")
	b.call("ListQueues", "").fails("MissingAuthenticationToken")
	unknown := b.on("")
	unknown.key, unknown.secret = "any", "any"
	unknown.call("ListQueues", "").fails("InvalidClientTokenId")
	users["maker"].call("CreateQueue", `"QueueName":"q","Attributes":%s`, quoted("RedrivePolicy", redrive(dlq, 1))).fails("AccessDenied")
	for _, step := range []struct{ action, params, allowed, denied string }{
		{"CreateQueue", `"QueueName":"q"`, "maker", "sender worker keeper"},
		{"SendMessage", body(1), "sender", "worker viewer"},
		{"ReceiveMessage", `"VisibilityTimeout":0`, "worker", "sender viewer"},
		{"DeleteMessageBatch", entries(`"ReceiptHandle":"x"`), "worker", "sender viewer"},
		{"GetQueueUrl", `"QueueName":"q"`, "viewer sender worker", "purger"},
		{"GetQueueAttributes", `"AttributeNames":["QueueArn"]`, "viewer sender worker", "purger"},
		{"GetQueueAttributes", `"AttributeNames":["All"]`, "viewer worker", "sender"},
		{"TagQueue", `"Tags":{"a":"b"}`, "tagger", "sender worker"},
		{"AddPermission", `"Label":"all","AWSAccountIds":["*"],"Actions":["*"]`, "tagger", "sender worker"},
		{"SetQueueAttributes", `"Attributes":{"ReceiveMessageWaitTimeSeconds":"1"}`, "tagger", "sender worker"},
		{"SetQueueAttributes", `"Attributes":{"VisibilityTimeout":"5"}`, "keeper", "tagger worker"},
		{"PurgeQueue", "", "purger", "sender worker"},
	} {
		for name := range strings.FieldsSeq(step.denied + " stranger") {
			users[name].call(step.action, "%s", step.params).fails("AccessDenied")
		}
		for name := range strings.FieldsSeq(step.allowed) {
			users[name].call(step.action, "%s", step.params).has()
		}
	}
	users["stranger"].on("none").call("SendMessage", "%s", body(1)).fails("AccessDenied") // it does not learn what exists
	users["stranger"].call("ListQueues", "").has("QueueUrls.#", "")
	users["viewer"].call("ListQueues", "").has("QueueUrls.#", "1")
	users["worker"].call("StartMessageMoveTask", `"SourceArn":%q`, dlq.arn()).fails("AccessDenied")
	users["sender"].send("signed")
	users["worker"].receive("", "signed").has("Messages.0.Attributes.SenderId", "sender")

	b.Propose(&cluster.AlterQuotas{Changes: []cluster.QuotaChange{{Of: quota.Entity{User: quota.One("sender")}, Kind: quota.ProducerBytes, Value: 1000}}})
	users["sender"].call("SendMessage", "%s", body(100_000)).has()
	users["sender"].call("SendMessage", "%s", body(1)).fails("RequestThrottled")
	users["keeper"].call("DeleteQueue", "").fails("AccessDenied")
	users["remover"].call("DeleteQueue", "").has()
}

func TestPagesAndReboundNames(t *testing.T) {
	t.Parallel()
	b := startSQS(t, map[string]string{"sqs.public.url": "https://queues.example.com/sqs/"})
	b.with("Origin", "https://example.com").call("ListQueues", "").fails("AccessDenied")
	b.with("Sec-Fetch-Site", "cross-site").post("/?Action=ListQueues", "", "").fails("AccessDenied")
	b.with("Host", "rebound.example.com").call("ListQueues", "").fails("AccessDenied")
	b.with("Host", "localhost:9324").call("ListQueues", "").has()
	b.with("Host", "queues.example.com").call("CreateQueue", `"QueueName":"q"`).has("QueueUrl", "https://queues.example.com/sqs/000000000000/q")
}
