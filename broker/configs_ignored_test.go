//go:build ci

package broker

import (
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each request gives topic t a policy and one more config.
var configRequests = map[string]func(c *testClient, policy, name, value string) int16{
	"AlterConfigs": func(c *testClient, policy, name, value string) int16 {
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "cleanup.policy", Value: &policy}, {Name: name, Value: &value}},
		}}
		return ask[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode
	},
	"IncrementalAlterConfigs": func(c *testClient, policy, name, value string) int16 {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "cleanup.policy", Value: &policy}, {Name: name, Value: &value}},
		}}
		return ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, req).Resources[0].ErrorCode
	},
	"CreateTopics": func(c *testClient, policy, name, value string) int16 {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{
			Topic: "t", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "cleanup.policy", Value: &policy}, {Name: name, Value: &value}},
		}}
		return ask[*kmsg.CreateTopicsResponse](c, 7, req).Topics[0].ErrorCode
	},
}

func TestIgnoredConfigsAreAcceptedAndNotStored(t *testing.T) {
	for api, send := range configRequests {
		for name, value := range map[string]string{
			"message.format.version": "2.8-IV1", "message.downconversion.enable": "false", "message.timestamp.difference.max.ms": "9223372036854775807",
			"max.decompressed.message.bytes": "2147483639", "remote.copy.lag.ms": "0", "remote.copy.lag.bytes": "-1",
		} {
			t.Run(api+"/"+name, func(t *testing.T) {
				node := newTestNode(t)
				if api != "CreateTopics" {
					node.topic("t", 1, nil)
				}
				c := dial(t, testServer(t, node, Config{}))
				wantCode(t, "a wrong value", send(c, "compact", "message.downconversion.enable", "perhaps"), kerr.InvalidConfig)
				wantCode(t, "a valid value", send(c, "compact", name, value), nil)
				if got := node.Image().Topic("t").Configs; !maps.Equal(got, map[string]string{"cleanup.policy": "compact"}) {
					t.Errorf("the topic has the configs %v", got)
				}
			})
		}
	}
}
