//go:build processes

package production

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"time"

	"github.com/fanfold/fanfold/internal/auth/sigv4"
)

// sns calls an operation over AWS Query.
func sns(action, fields string, want ...string) step {
	return awsQuery("sns", action, "Version=2010-03-31 "+fields, want...)
}

func awsQuery(service, action, fields string, want ...string) step {
	return func(c *caller) error {
		body := c.form("Action=" + action + " " + fields).Encode()
		answer, err := c.send(c.at.sqs, "POST /", body, func(r *http.Request) {
			r.Header.Set("Content-Type", formType)
			sigv4.Sign(r, []byte(body), c.key.ID, c.key.Secret, "us-east-1", service, time.Now())
		})
		return c.answered(action, answer, err, want)
	}
}

// The topic is @-t, because a topic and a queue of one name would share their ACLs.
const (
	topicARN       = "arn:aws:sns:us-east-1:000000000000:@-t"
	ofTopic        = "TopicArn=" + topicARN
	ofResource     = "ResourceArn=" + topicARN
	ofSubscription = "SubscriptionArn={subscription}"
	teamTag        = " Tags.member.1.Key=team Tags.member.1.Value=billing"
)

var (
	snsTopic      = sns("CreateTopic", "Name=@-t", topicARN)
	snsFIFO       = sns("CreateTopic", "Name=@-t.fifo Attributes.entry.1.key=FifoTopic Attributes.entry.1.value=true")
	snsSubscribe  = sns("Subscribe", ofTopic+" Protocol=sqs Endpoint="+queueARN, `<SubscriptionArn>(?P<subscription>[^<]+)`)
	snsSubscribed = all(snsTopic, sqsQueue, snsSubscribe)
	snsPublish    = sns("Publish", ofTopic+" Message="+job, "MessageId")
	unsubscribed  = soon(sns("ListSubscriptionsByTopic", ofTopic, "!{subscription}"))
)

// endpoint serves HTTP at {endpoint}, and appends what it gets to {file}.
func endpoint(c *caller) error {
	f, err := os.Create(filepath.Join(c.t.TempDir(), "requests"))
	if err != nil {
		return err
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(f, r.Body); err != nil {
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	c.t.Cleanup(func() {
		server.Close()
		must(c.t, f.Close())
	})
	c.values["endpoint"], c.values["file"] = server.URL, f.Name()
	return nil
}

func endpointGot(want ...string) step {
	return soon(func(c *caller) error {
		text, err := os.ReadFile(c.values["file"])
		return c.answered("the requests to {endpoint}", string(text), err, want)
	})
}

var snsRows = []row{
	{"CreateTopic", "create topic @-t", nil, steps{snsTopic, soon(sns("GetTopicAttributes", ofTopic, topicARN))}},
	{"CreateTopic (FIFO)", "create topic @-t.fifo", nil, steps{snsFIFO, soon(sns("GetTopicAttributes", ofTopic+".fifo", "FifoTopic"))}},
	{"DeleteTopic", "delete topic @-t; delete topic @-t.fifo", all(snsSubscribed, snsFIFO), steps{
		sns("DeleteTopic", ofTopic), soon(fails(sns("GetTopicAttributes", ofTopic), "NotFound")),
		sns("DeleteTopic", ofTopic+".fifo"), soon(fails(sns("GetTopicAttributes", ofTopic+".fifo"), "NotFound")),
	}},
	{"ListTopics, GetTopicAttributes, ListTagsForResource, GetDataProtectionPolicy", "describe topic @-t", sns("CreateTopic", "Name=@-t"+teamTag), steps{
		sns("ListTopics", "", topicARN), sns("GetTopicAttributes", ofTopic, topicARN),
		sns("ListTagsForResource", ofResource, "billing"), sns("GetDataProtectionPolicy", ofResource, "GetDataProtectionPolicyResponse"),
	}},
	{"ListSubscriptions, ListSubscriptionsByTopic, GetSubscriptionAttributes", "describe topic @-t", snsSubscribed, steps{
		sns("ListSubscriptions", "", queueARN), sns("ListSubscriptionsByTopic", ofTopic, queueARN), sns("GetSubscriptionAttributes", ofSubscription, queueARN),
	}},
	{"SetTopicAttributes, TagResource, UntagResource, AddPermission, RemovePermission", "alter-configs topic @-t", snsTopic, steps{
		sns("SetTopicAttributes", ofTopic+" AttributeName=DisplayName AttributeValue=Orders"), soon(sns("GetTopicAttributes", ofTopic, "Orders")),
		sns("TagResource", ofResource+teamTag), soon(sns("ListTagsForResource", ofResource, "billing")),
		sns("UntagResource", ofResource+" TagKeys.member.1=team"), soon(sns("ListTagsForResource", ofResource, "!billing")),
		sns("AddPermission", ofTopic+" Label=partner AWSAccountId.member.1=111122223333 ActionName.member.1=Publish"),
		soon(sns("GetTopicAttributes", ofTopic, "partner")),
		sns("RemovePermission", ofTopic+" Label=partner"), soon(sns("GetTopicAttributes", ofTopic, "!partner")),
	}},
	{"Subscribe, SetSubscriptionAttributes", "read topic @-t; write topic @; write topic @-dead", all(snsTopic, sqsQueue, sqsDeadQueue), steps{
		snsSubscribe, asAdmin(snsPublish), ready("@", 1),
		sns("SetSubscriptionAttributes", ofSubscription+` AttributeName=RedrivePolicy AttributeValue={"deadLetterTargetArn":"`+queueARN+`-dead"}`),
		soon(sns("GetSubscriptionAttributes", ofSubscription, "@-dead")),
	}},
	{"Subscribe, ConfirmSubscription, Unsubscribe (HTTP)", "read topic @-t", all(snsTopic, endpoint), steps{
		sns("Subscribe", ofTopic+" Protocol=http Endpoint={endpoint}"), endpointGot(`"Token" ?: ?"(?P<token>[^"]+)"`),
		sns("ConfirmSubscription", ofTopic+" Token={token}", `<SubscriptionArn>(?P<subscription>[^<]+)`),
		asAdmin(snsPublish), endpointGot(job), sns("Unsubscribe", ofSubscription), unsubscribed,
	}},
	{"Unsubscribe (another user)", "read,alter-configs topic @-t", snsSubscribed, steps{sns("Unsubscribe", ofSubscription), unsubscribed}},
	{"Publish, PublishBatch", "write topic @-t", snsSubscribed, steps{
		snsPublish, sns("PublishBatch", ofTopic+" PublishBatchRequestEntries.member.1.Id=a PublishBatchRequestEntries.member.1.Message=b"), ready("@", 2),
	}},
	{"GetCallerIdentity, Publish (no version, content that SQS refuses)", "write topic @-t", all(snsTopic, sqsQueue,
		sns("Subscribe", ofTopic+" Protocol=sqs Attributes.entry.1.key=RawMessageDelivery Attributes.entry.1.value=true Endpoint="+queueARN)), steps{
		awsQuery("sts", "GetCallerIdentity", "Version=2011-06-15", ":user/", "!ANONYMOUS"),
		awsQuery("sns", "Publish", ofTopic+" Message=\x1b"), ready("@", 1),
	}},
	{"Publish (FIFO)", "write topic @-t.fifo", all(snsFIFO, sqsFIFO, sns("Subscribe", ofTopic+".fifo Protocol=sqs Endpoint="+queueARN+".fifo")), steps{
		sns("Publish", ofTopic+".fifo MessageGroupId=g MessageDeduplicationId=d Message="+job), ready("@.fifo", 1),
	}},
}
