//go:build ci || processes

package gateways_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestDefaultsOfSNS(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	subscription, arn := c.subscribe(topic, "absent"), valueOf(topic)
	c.equal(c.call("GetTopicAttributes", topic).attributes(), map[string]string{
		"TopicArn": "arn:aws:sns:eu-west-1:000000000000:" + nameOf(topic), "Owner": "000000000000", "DisplayName": "",
		"SubscriptionsConfirmed": "1", "SubscriptionsPending": "0", "SubscriptionsDeleted": "0",
		"EffectiveDeliveryPolicy": `{"http":{"defaultHealthyRetryPolicy":{"minDelayTarget":20,"maxDelayTarget":20,"numRetries":3,"numMaxDelayRetries":0,` +
			`"numNoDelayRetries":0,"numMinDelayRetries":0,"backoffFunction":"linear"},"disableSubscriptionOverrides":false,` +
			`"defaultRequestPolicy":{"headerContentType":"text/plain; charset=UTF-8"}}}`,
		"Policy": `{"Version":"2008-10-17","Id":"__default_policy_ID","Statement":[{"Sid":"__default_statement_ID","Effect":"Allow","Principal":{"AWS":"*"},` +
			`"Action":["SNS:GetTopicAttributes","SNS:SetTopicAttributes","SNS:AddPermission","SNS:RemovePermission","SNS:DeleteTopic","SNS:Subscribe",` +
			`"SNS:ListSubscriptionsByTopic","SNS:Publish"],"Resource":"` + arn + `","Condition":{"StringEquals":{"AWS:SourceOwner":"000000000000"}}}]}`,
	})
	c.equal(c.call("GetSubscriptionAttributes", subscription).attributes(), map[string]string{
		"SubscriptionArn": valueOf(subscription), "TopicArn": arn, "Owner": "000000000000", "Protocol": "sqs", "Endpoint": arnOf("absent"),
		"RawMessageDelivery": "false", "PendingConfirmation": "false", "ConfirmationWasAuthenticated": "true",
		"SubscriptionPrincipal": "arn:aws:iam::000000000000:user/root",
	})
	for policy, scope := range map[string]string{`{"a":[1]}`: "MessageAttributes", "{}": "", "": ""} {
		c.call("SetSubscriptionAttributes", subscription, "AttributeName=FilterPolicy", "AttributeValue="+policy)
		c.equal(c.call("GetSubscriptionAttributes", subscription).attributes()["FilterPolicyScope"], scope)
	}
}

func TestRepeatedCallsOfSNS(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("", "@DisplayName=a", "Tags.member.1.Key=k", "Tags.member.1.Value=v")
	name := "Name=" + nameOf(topic)
	c.equal(c.call("CreateTopic", name).get("TopicArn"), valueOf(topic))
	c.call("CreateTopic", name, "@DisplayName=a")
	c.refused("different attributes", "CreateTopic", name, "@DisplayName=b")
	c.refused("different tags", "CreateTopic", name, "Tags.member.1.Key=k", "Tags.member.1.Value=w")
	subscription := c.subscribe(topic, "q", `@FilterPolicy={"a":[1]}`)
	c.equal(c.subscribe(topic, "q", `@FilterPolicy={"a": [1]}`, "@RawMessageDelivery=False"), subscription)
	c.refused("different attributes", "Subscribe", topic, "Protocol=sqs", "Endpoint="+arnOf("q"), raw)
	other := c.subscribe(topic, "other")
	for range 2 {
		c.call("Unsubscribe", other)
	}
	for range 2 {
		c.call("DeleteTopic", topic)
	}
	c.call("CreateTopic", name)
	c.refused("404 NotFound: Subscription does not exist", "GetSubscriptionAttributes", subscription)
}

func TestRefusalsOfSNS(t *testing.T) {
	c := startSNS(t)
	topic, fifo := c.topic(""), c.topic(".fifo")
	none, toQueue := topic+"x", topic+" Protocol=sqs Endpoint="+arnOf("q")
	set, entry := topic+" AttributeName=", " PublishBatchRequestEntries.member."
	var eleven, tags string
	for i := range 51 {
		if tags += fmt.Sprintf(" Tags.member.%d.Key=%[1]d", i+1); i < 11 {
			eleven += fmt.Sprintf("%s%d.Id=%[2]d", entry, i+1)
		}
	}
	const bad = "400 InvalidParameter: Invalid parameter: "
	for call, want := range map[string]string{
		"CreateTopic Name=a.b":                             bad + "Topic Name",
		"CreateTopic Name=" + strings.Repeat("a", 257):     bad + "Topic Name",
		"CreateTopic Name=a.fifo":                          bad + "Topic Name",
		"CreateTopic Name=a @FifoTopic=true":               bad + "Fifo Topic names",
		"CreateTopic Name=a @Colour=red":                   bad + "Attributes Reason",
		"CreateTopic Name=a DataProtectionPolicy={}":       bad + "DataProtectionPolicy",
		"GetTopicAttributes " + none:                       "404 NotFound: Topic does not exist",
		"GetTopicAttributes TopicArn=x":                    bad + "TopicArn",
		"ListTopics NextToken=x":                           bad + "NextToken",
		"ListTagsForResource ResourceArn=" + valueOf(none): "404 ResourceNotFound",
		"TagResource ResourceArn=" + valueOf(topic) + tags: "TagLimitExceeded",
		"SetSMSAttributes":                                 bad,

		"SetTopicAttributes " + set + "FifoTopic AttributeValue=true":                                                           bad + "AttributeName",
		"SetTopicAttributes " + set + "ContentBasedDeduplication AttributeValue=true":                                           "only for FIFO",
		"SetTopicAttributes " + set + "SignatureVersion AttributeValue=3":                                                       bad + "SignatureVersion",
		"SetTopicAttributes " + set + "Policy AttributeValue=[":                                                                 bad + "Policy",
		"SetTopicAttributes " + set + "MaximumMessageSize AttributeValue=1048577":                                               bad + "MaximumMessageSize",
		"SetTopicAttributes " + set + `ArchivePolicy AttributeValue={"a":1}`:                                                    "no archive",
		"SetTopicAttributes " + set + `DeliveryPolicy AttributeValue={"http":{"defaultHealthyRetryPolicy":{"numRetries":101}}}`: "numRetries",

		"Subscribe " + topic + " Protocol=sms Endpoint=1":                     "does not support",
		"Subscribe " + topic + " Protocol=sqs Endpoint=q":                     bad + "SQS endpoint ARN",
		"Subscribe " + toQueue + ".fifo":                                      "FIFO SQS Queues can not",
		"Subscribe " + topic + " Protocol=https Endpoint=" + c.node.hooks.URL: "must match",
		"Subscribe " + fifo + " Protocol=http Endpoint=" + c.node.hooks.URL:   "Invalid protocol type",
		"Subscribe " + toQueue + ` @FilterPolicy={"a":{"b":[1]}}`:             "does not support nested",
		"Subscribe " + toQueue + ` @FilterPolicy={"a":1}`:                     "FilterPolicy: ",
		"Subscribe " + toQueue + " @RawMessageDelivery=yes":                   "RawMessageDelivery",
		"Subscribe " + toQueue + " @RedrivePolicy=x":                          "RedrivePolicy",
		"ConfirmSubscription " + topic + " Token=":                            bad + "Token",

		"Publish Message=m":                                               "TopicArn or TargetArn",
		"Publish Message=m " + none:                                       "404 NotFound",
		"Publish " + topic:                                                bad + "Empty message",
		"Publish Message=m Subject= " + topic:                             bad + "Subject",
		"Publish Message=\xff " + topic:                                   "UTF-8",
		"Publish Message=m " + fifo:                                       "MessageGroupId parameter is required",
		"Publish Message=m MessageGroupId=g " + fifo:                      "ContentBasedDeduplication",
		"Publish Message=m MessageDeduplicationId=d " + topic:             "not valid for this topic type",
		"Publish Message={} MessageStructure=json " + topic:               "No default entry",
		"Publish Message=m MessageAttributes.entry.1.Name=a " + topic:     "ParameterValueInvalid",
		"Publish " + topic + " Message=" + strings.Repeat("a", 256<<10+1): bad + "Message too long",
		"PublishBatch " + topic:                                           "400 EmptyBatchRequest",
		"PublishBatch " + topic + eleven:                                  "400 TooManyEntriesInBatchRequest",
		"PublishBatch " + topic + entry + "1.Id=a.b":                      "400 InvalidBatchEntryId",
		"PublishBatch " + topic + entry + "1.Id=a" + entry + "2.Id=a":     "400 BatchEntryIdsNotDistinct",
		"PublishBatch " + topic + entry + "1.Id=a" + entry + "1.Message=" + strings.Repeat("a", 256<<10+1): "400 BatchRequestTooLong",
	} {
		words := strings.Fields(call)
		c.refused(want, words[0], words[1:]...)
	}
}

func TestTagsAndPermissionsOfSNS(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("", "Tags.member.1.Key=a", "Tags.member.1.Value=1")
	resource := "ResourceArn=" + valueOf(topic)
	c.call("TagResource", resource, "Tags.member.1.Key=b", "Tags.member.1.Value=2")
	c.call("UntagResource", resource, "TagKeys.member.1=a")
	tags := c.call("ListTagsForResource", resource)
	c.equal([][]string{tags.all("Key"), tags.all("Value")}, "[[b] [2]]")

	add := []string{topic, "Label=mine", "AWSAccountId.member.1=111122223333", "ActionName.member.1=Publish"}
	has := func() bool {
		return strings.Contains(c.call("GetTopicAttributes", topic).attributes()["Policy"], `"Action":"SNS:Publish","Effect":"Allow","Principal":{"AWS":"arn:aws:iam::111122223333:root"}`)
	}
	c.call("AddPermission", add...)
	c.equal(has(), true)
	c.refused("Statement already exists", "AddPermission", add...)
	c.call("RemovePermission", topic, "Label=mine")
	c.equal(has(), false)
}

func TestPagesOfSubscriptions(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	for i := range 101 {
		c.subscribe(topic, fmt.Sprint("absent", i))
	}
	first := c.call("ListSubscriptionsByTopic", topic)
	second := c.call("ListSubscriptionsByTopic", topic, "NextToken="+first.get("NextToken"))
	c.equal([]int{len(first.all("Endpoint")), len(second.all("Endpoint")), len(second.all("NextToken"))}, []int{100, 1, 0})
}
