//go:build ci || processes

package gateways_test

import (
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
)

func (c snsClient) grant(op kadm.ACLOperation, topic string) {
	c.Helper()
	rule := kadm.NewACLs().Allow("User:" + c.key.User).AllowHosts("*").Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(op)
	results, err := c.node.admin.Admin.CreateACLs(c.Context(), rule)
	must(c.T, err)
	c.equal(results[0].Err, nil)
}

func TestRoutingNeedsRights(t *testing.T) {
	root := startSNS(t)
	topic, queue := root.topic(".fifo", "@ContentBasedDeduplication=true"), root.queue("")
	reader, writer := root.newUser(unique("")), root.newUser(unique(""))
	const denied = "403 AuthorizationError"
	subscribe, publish := []string{topic, "Protocol=sqs", "Endpoint=" + arnOf(queue), raw}, []string{topic, "Message=m", "MessageGroupId=g"}
	reader.refused(denied, "Subscribe", subscribe...)
	reader.refused(denied, "GetTopicAttributes", topic)
	reader.refused(denied, "GetTopicAttributes", "TopicArn=arn:aws:sns:eu-west-1:000000000000:absent")
	reader.refused(denied, "CreateTopic", "Name=mine")
	root.equal(reader.call("ListTopics").all("TopicArn"), "[]")
	root.equal(reader.call("ListSubscriptions").all("TopicArn"), "[]")

	reader.grant(kadm.OpRead, nameOf(topic))
	reader.refused(denied, "Subscribe", subscribe...)
	reader.grant(kadm.OpWrite, queue)
	reader.refused(denied, "Subscribe", append(subscribe, redriveTo("foreign"))...)
	subscription := reader.subscribe(topic, queue, raw)
	reader.refused(denied, "SetSubscriptionAttributes", subscription, "AttributeName=RedrivePolicy", "AttributeValue="+valueOf(redriveTo("foreign")))
	reader.refused(denied, "Unsubscribe", root.subscribe(topic, root.queue("")))
	reader.refused(denied, "Publish", publish...)
	reader.refused(denied, "DeleteTopic", topic)
	reader.refused(denied, "SetTopicAttributes", topic, "AttributeName=DisplayName")

	writer.grant(kadm.OpWrite, nameOf(topic))
	writer.call("Publish", publish...)
	root.equal(root.bodies(queue, 1), "[m]")
	reader.call("Unsubscribe", subscription)
}

func TestQuotaOfSNS(t *testing.T) {
	root := startSNS(t)
	topic, c := root.topic(""), root.newUser(unique(""))
	c.grant(kadm.OpWrite, nameOf(topic))
	must(t, errOf(c.node.admin.Admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &c.key.User}}, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 10}},
	}})))
	c.try("Publish", topic, "Message="+strings.Repeat("a", 100_000))
	c.refused("429 Throttled", "Publish", topic, "Message=m")
}

func TestAccessKeysOfSNS(t *testing.T) {
	root, ctx := startSNS(t), t.Context()
	root.equal(root.visit(root.node.url+"/?Action=ListTopics&Version=2010-03-31").get("Code"), "MissingAuthenticationToken")
	c := root.newUser(unique(""))
	second, wrong := c.newKey(c.key.User), c
	wrong.key.Secret = second.key.Secret
	wrong.refused("403 SignatureDoesNotMatch", "ListTopics")
	c.call("ListTopics")
	listed, err := admin.AccessKeys(ctx, c.node.admin, c.key.User)
	must(t, err)
	if len(listed) != 2 || listed[0].Secret+listed[1].Secret != "" {
		t.Errorf("the list is %v", listed)
	}

	deleted, err := admin.DeleteAccessKey(ctx, c.node.admin, c.key.ID)
	must(t, err)
	c.equal(deleted.Secret, "")
	c.refused("403 InvalidClientTokenId", "ListTopics")
	second.call("ListTopics")
	must(t, admin.DeleteUser(ctx, c.node.admin, c.key.User))
	if _, err := admin.CreateAccessKey(ctx, c.node.admin, c.key.User); err == nil || !strings.Contains(err.Error(), "does not exist") {
		t.Errorf("a key for nobody: %v", err)
	}
	must(t, admin.CreateUser(ctx, c.node.admin, c.key.User, "another person"))
	second.refused("403 InvalidClientTokenId", "ListTopics")

	var log string
	eventually(t, "the audit log has the deletion", func() bool {
		text, err := os.ReadFile(c.node.audit)
		must(t, err)
		log = string(text)
		return strings.Contains(log, "delete access key "+c.key.ID)
	})
	for text, want := range map[string]bool{"create access key " + c.key.ID: true, `"access key ` + c.key.ID: true, "does not match": true, c.key.Secret: false} {
		if strings.Contains(log, text) != want {
			t.Errorf("whether the audit log has %q: want %v", text, want)
		}
	}
}
