package integration_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
)

func (c client) grant(op kadm.ACLOperation, topic string) {
	c.Helper()
	rule := kadm.NewACLs().Allow("User:" + c.key.User).AllowHosts("*").Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(op)
	c.equal(must(node.admin.Admin.CreateACLs(c.Context(), rule))[0].Err, nil)
}

func TestRoutingNeedsRights(t *testing.T) {
	root := begin(t)
	topic, queue := root.topic(".fifo", "@ContentBasedDeduplication=true"), root.queue("")
	reader, writer := client{t, newUser(unique(""))}, client{t, newUser(unique(""))}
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

func TestQuota(t *testing.T) {
	root := begin(t)
	topic, c := root.topic(""), client{t, newUser(unique(""))}
	c.grant(kadm.OpWrite, nameOf(topic))
	must(node.admin.Admin.AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &c.key.User}}, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 10}},
	}}))
	c.try("Publish", topic, "Message="+strings.Repeat("a", 100_000))
	c.refused("429 Throttled", "Publish", topic, "Message=m")
}

func TestAccessKeys(t *testing.T) {
	root, ctx := begin(t), t.Context()
	root.equal(root.visit(node.url+"/?Action=ListTopics&Version=2010-03-31").get("Code"), "MissingAuthenticationToken")
	c := client{t, newUser(unique(""))}
	second, wrong := client{t, must(admin.CreateAccessKey(ctx, node.admin, c.key.User))}, c
	wrong.key.Secret = second.key.Secret
	wrong.refused("403 SignatureDoesNotMatch", "ListTopics")
	c.call("ListTopics")
	listed := must(admin.AccessKeys(ctx, node.admin, c.key.User))
	if len(listed) != 2 || listed[0].Secret+listed[1].Secret != "" {
		t.Errorf("the list is %v", listed)
	}

	c.equal(must(admin.DeleteAccessKey(ctx, node.admin, c.key.ID)).Secret, "")
	c.refused("403 InvalidClientTokenId", "ListTopics")
	second.call("ListTopics")
	must(0, admin.DeleteUser(ctx, node.admin, c.key.User))
	if _, err := admin.CreateAccessKey(ctx, node.admin, c.key.User); err == nil || !strings.Contains(err.Error(), "does not exist") {
		t.Errorf("a key for nobody: %v", err)
	}
	must(0, admin.CreateUser(ctx, node.admin, c.key.User, "another person"))
	second.refused("403 InvalidClientTokenId", "ListTopics")

	var log string
	for end := time.Now().Add(time.Minute); !strings.Contains(log, "delete access key "+c.key.ID) && time.Now().Before(end); <-time.After(5 * time.Millisecond) {
		log = string(must(os.ReadFile(node.audit)))
	}
	for text, want := range map[string]bool{"create access key " + c.key.ID: true, `"access key ` + c.key.ID: true, "does not match": true, c.key.Secret: false} {
		if strings.Contains(log, text) != want {
			t.Errorf("whether the audit log has %q: want %v", text, want)
		}
	}
}
