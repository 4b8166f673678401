//go:build ci

package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// setGroupConfig sets a config of the group "sample". Without a name it asks for BeginOldest.
func setGroupConfig(c *testClient, name, value string) int16 {
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "sample"}
	if name == "" {
		queuewire.BeginOldest(&r.UnknownTags)
	} else {
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
	return c.receive(req, c.send(req)).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode
}

func TestDeadLetterTopicNeedsRights(t *testing.T) {
	s, node := aclBroker(t, nil)
	admin, bob := dialAs(t, s, "admin"), dialAs(t, s, "bob")
	begin := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "sample", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: "orders", Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)},
	}}
	wantCode(t, "begin", admin.receive(begin, admin.send(begin)).(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode, nil)
	allow(node, "bob", acl.AlterConfigs, acl.Group, "sample")
	allow(node, "bob", acl.Write, acl.Topic, "dlq.bob")
	wantCode(t, "another's topic", setGroupConfig(bob, configDeadLetterTopic, "dlq.payroll"), kerr.TopicAuthorizationFailed)
	wantCode(t, "records that he may not read", setGroupConfig(bob, configDeadLetterTopic, "dlq.bob"), kerr.TopicAuthorizationFailed)
	wantCode(t, "admin", setGroupConfig(admin, configDeadLetterTopic, "dlq.payroll"), nil)
	wantCode(t, "what is set already", setGroupConfig(bob, configDeadLetterTopic, "dlq.payroll"), nil)
	allow(node, "bob", acl.Read, acl.Topic, "orders")
	wantCode(t, "with the rights", setGroupConfig(bob, configDeadLetterTopic, "dlq.bob"), nil)
	wantCode(t, "with blanks", setGroupConfig(bob, configDeadLetterTopic, " dlq.payroll"), kerr.TopicAuthorizationFailed)
	wantCode(t, "a topic that takes no dead letters", setGroupConfig(admin, configDeadLetterTopic, "payroll"), nil)
	wantCode(t, "making it a queue", setGroupConfig(bob, setting.DeadLettersTo, "queue"), kerr.TopicAuthorizationFailed)
	allow(node, "bob", acl.Write, acl.Topic, "payroll")
	wantCode(t, "a queue that he may write to", setGroupConfig(bob, setting.DeadLettersTo, "queue"), nil)
	wantCode(t, "a router that is not there", setGroupConfig(admin, setting.DeadLettersTo, "router"), kerr.InvalidConfig)
}

func TestReaderHasNewGroupBeginOldest(t *testing.T) {
	s, node := aclBroker(t, nil)
	bob := dialAs(t, s, "bob")
	wantCode(t, "without rights", setGroupConfig(bob, "", ""), kerr.GroupAuthorizationFailed)
	allow(node, "bob", acl.Read, acl.Group, "sample")
	wantCode(t, "the config itself", setGroupConfig(bob, setting.Reset, "earliest"), kerr.GroupAuthorizationFailed)
	for _, earliest := range []bool{true, false} {
		wantCode(t, "as a reader", setGroupConfig(bob, "", ""), nil)
		if got := s.queues.GroupConfig("sample").Earliest; got != earliest {
			t.Errorf("earliest is %v", got)
		}
		wantCode(t, "admin", setGroupConfig(dialAs(t, s, "admin"), setting.Reset, "latest"), nil)
	}
}

func TestAdviceHidesTopics(t *testing.T) {
	s, node := aclBroker(t, nil)
	wantCode(t, "commit", commit(dialAs(t, s, "admin"), "sample", 1), nil) // of the topic "orders"
	s.queues.Adviser.Look()
	allow(node, "carol", acl.Describe, acl.Group, "sample")
	carol := dialAs(t, s, "carol")
	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "sample"}}}
	queuewire.Advise(&req.Groups[0].UnknownTags)
	for _, refused := range []*kerr.Error{kerr.TopicAuthorizationFailed, nil} {
		answer := carol.receive(req, carol.send(req)).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
		wantCode(t, "advice", answer.ErrorCode, refused)
		if given := queuewire.AdviceOf(&answer.UnknownTags) != nil; given != (refused == nil) {
			t.Errorf("refused with %v, and advice is given: %v", refused, given)
		}
		allow(node, "carol", acl.Describe, acl.Topic, "orders")
	}
}
