//go:build ci

package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Changes that name no time-out are answered all the same where the metadata
// cannot be changed.
func TestConfigsWithoutAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		node.mu.stuck = true
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		began := time.Now()
		incremental := kmsg.NewPtrIncrementalAlterConfigsRequest()
		incremental.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: ptr("5")}}}}
		wantCode(t, "incremental", ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, incremental).Resources[0].ErrorCode, kerr.NotController)
		whole := kmsg.NewPtrAlterConfigsRequest()
		whole.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}
		wantCode(t, "whole", ask[*kmsg.AlterConfigsResponse](c, 2, whole).Resources[0].ErrorCode, kerr.NotController)
		if took := time.Since(began); took != 2*answerWithin {
			t.Errorf("answered after %v; want %v", took, 2*answerWithin)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

func TestConfigsAreAlteredAndDescribed(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, map[string]string{"retention.ms": "1000", "segment.bytes": "1048576"})
	c := dial(t, testServer(t, node, Config{}))
	overrides := func() map[string]string { return node.Image().Topic("t").Configs }

	incremental := kmsg.NewPtrIncrementalAlterConfigsRequest()
	incremental.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "retention.ms", Op: kmsg.IncrementalAlterConfigOpSet, Value: ptr("2000")},
			{Name: "segment.bytes", Op: kmsg.IncrementalAlterConfigOpDelete},
		}}}
	resp := ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, incremental)
	wantCode(t, "set and delete", resp.Resources[0].ErrorCode, nil)
	if o := overrides(); o["retention.ms"] != "2000" || len(o) != 1 {
		t.Errorf("overrides are %v", o)
	}

	refusals := []struct {
		what   string
		change func(*kmsg.IncrementalAlterConfigsRequestResource)
		want   *kerr.Error
	}{
		{"an unknown name", func(r *kmsg.IncrementalAlterConfigsRequestResource) { r.Configs[0].Name = "retention.minutes" }, kerr.InvalidConfig},
		{"a bad value", func(r *kmsg.IncrementalAlterConfigsRequestResource) { r.Configs[0].Value = ptr("x") }, kerr.InvalidConfig},
		{"no value", func(r *kmsg.IncrementalAlterConfigsRequestResource) { r.Configs[0].Value = nil }, kerr.InvalidRequest},
		{"a list operation on a number", func(r *kmsg.IncrementalAlterConfigsRequestResource) {
			r.Configs[0].Op = kmsg.IncrementalAlterConfigOpAppend
		}, kerr.InvalidConfig},
		{"an unknown operation", func(r *kmsg.IncrementalAlterConfigsRequestResource) { r.Configs[0].Op = 9 }, kerr.InvalidRequest},
		{"an unknown topic", func(r *kmsg.IncrementalAlterConfigsRequestResource) { r.ResourceName = "none" }, kerr.UnknownTopicOrPartition},
		{"another broker", func(r *kmsg.IncrementalAlterConfigsRequestResource) {
			r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, "2"
		}, kerr.InvalidRequest},
		{"a read-only config", func(r *kmsg.IncrementalAlterConfigsRequestResource) {
			r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, "1"
			r.Configs[0].Name, r.Configs[0].Value = "log.dirs", ptr("/elsewhere")
		}, kerr.InvalidConfig},
		{"a kind without configs", func(r *kmsg.IncrementalAlterConfigsRequestResource) {
			r.ResourceType = kmsg.ConfigResourceTypeBrokerLogger
		}, kerr.InvalidRequest},
	}
	for _, tc := range refusals {
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: ptr("5")}}}
		tc.change(&r)
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{r}
		out := ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, req).Resources[0]
		wantCode(t, tc.what, out.ErrorCode, tc.want)
		if out.ErrorMessage == nil {
			t.Errorf("%s: there is no message", tc.what)
		}
	}

	// AlterConfigs resets what it does not name; validating changes nothing.
	alter := kmsg.NewPtrAlterConfigsRequest()
	alter.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "max.message.bytes", Value: ptr("4096")}}}}
	alter.ValidateOnly = true
	wantCode(t, "validate", ask[*kmsg.AlterConfigsResponse](c, 2, alter).Resources[0].ErrorCode, nil)
	if o := overrides(); o["retention.ms"] != "2000" || len(o) != 1 {
		t.Errorf("after validating, overrides are %v", o)
	}
	alter.ValidateOnly = false
	wantCode(t, "alter", ask[*kmsg.AlterConfigsResponse](c, 2, alter).Resources[0].ErrorCode, nil)
	if o := overrides(); o["max.message.bytes"] != "4096" || len(o) != 1 {
		t.Errorf("after altering, overrides are %v", o)
	}

	// The cluster-wide default of a broker config governs a topic's.
	broker := kmsg.NewPtrIncrementalAlterConfigsRequest()
	broker.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "log.retention.ms", Value: ptr("777000")}}}}
	wantCode(t, "a cluster-wide default", ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, broker).Resources[0].ErrorCode, nil)
	describe := kmsg.NewPtrDescribeConfigsRequest()
	describe.IncludeSynonyms, describe.IncludeDocumentation = true, true
	describe.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t", ConfigNames: []string{"retention.ms", "max.message.bytes", "cleanup.policy"}},
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: ""},
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"},
		{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "2"},
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "none"},
	}
	described := ask[*kmsg.DescribeConfigsResponse](c, 4, describe).Resources
	want := map[string]struct {
		value  string
		source kmsg.ConfigSource
	}{
		"retention.ms":      {"777000", kmsg.ConfigSourceDynamicDefaultBrokerConfig},
		"max.message.bytes": {"4096", kmsg.ConfigSourceDynamicTopicConfig},
		"cleanup.policy":    {"delete", kmsg.ConfigSourceDefaultConfig},
	}
	if len(described[0].Configs) != len(want) {
		t.Errorf("%d configs are described; want %d", len(described[0].Configs), len(want))
	}
	for _, cfg := range described[0].Configs {
		if w := want[cfg.Name]; cfg.Value == nil || *cfg.Value != w.value || cfg.Source != w.source || cfg.Documentation == nil || len(cfg.ConfigSynonyms) == 0 {
			t.Errorf("%s is described as %+v; want %v", cfg.Name, cfg, w)
		}
	}
	if len(described[1].Configs) != 1 || described[1].Configs[0].Name != "log.retention.ms" {
		t.Errorf("cluster-wide defaults are %+v", described[1].Configs)
	}
	if len(described[2].Configs) < 30 {
		t.Errorf("the broker has %d configs", len(described[2].Configs))
	}
	wantCode(t, "another broker", described[3].ErrorCode, kerr.InvalidRequest)
	wantCode(t, "an unknown topic", described[4].ErrorCode, kerr.UnknownTopicOrPartition)
}

// kafka-reassign-partitions.sh ends a throttle by deleting three configs of each
// broker in one request, of which one is unknown here.
func TestUnknownConfigsAreDeleted(t *testing.T) {
	node := newTestNode(t)
	c := dial(t, testServer(t, node, Config{}))
	names := []string{"leader.replication.throttled.rate", "follower.replication.throttled.rate", "replica.alter.log.dirs.io.max.bytes.per.second"}
	alter := func(op kmsg.IncrementalAlterConfigOp, value *string, names ...string) int16 {
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"}
		for _, name := range names {
			r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op, Value: value})
		}
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = append(req.Resources, r)
		return ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, req).Resources[0].ErrorCode
	}
	wantCode(t, "set all", alter(kmsg.IncrementalAlterConfigOpSet, ptr("1000000"), names...), kerr.InvalidConfig)
	wantCode(t, "set those that are known", alter(kmsg.IncrementalAlterConfigOpSet, ptr("1000000"), names[:2]...), nil)
	wantCode(t, "delete all", alter(kmsg.IncrementalAlterConfigOpDelete, nil, names...), nil)
	if set := node.Configs().Dynamic; len(set) != 0 {
		t.Errorf("%v are still set", set)
	}
}

func TestListConfigResources(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	count := func(version int16, kinds ...int8) int {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.ResourceTypes = kinds
		resp := ask[*kmsg.ListConfigResourcesResponse](c, version, req)
		wantCode(t, "a list", resp.ErrorCode, nil)
		return len(resp.ConfigResources)
	}
	if n := count(1, int8(kmsg.ConfigResourceTypeTopic)); n != 1 {
		t.Errorf("%d topics; want 1", n)
	}
	if n := count(1); n < 2 {
		t.Errorf("%d resources; want the topic and the broker", n)
	}
	if n := count(0); n != 0 {
		t.Errorf("%d client metrics; want none", n)
	}
	req := kmsg.NewPtrListConfigResourcesRequest()
	req.ResourceTypes = []int8{99}
	wantCode(t, "an unknown type", ask[*kmsg.ListConfigResourcesResponse](c, 1, req).ErrorCode, kerr.UnsupportedVersion)
}

func TestConfigsOfAResourceNamedTwiceStayAsTheyAre(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	incremental := kmsg.NewPtrIncrementalAlterConfigsRequest()
	one := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: ptr("5")}}}
	incremental.Resources = []kmsg.IncrementalAlterConfigsRequestResource{one, one, one}
	if got := ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, incremental).Resources; len(got) != 1 || got[0].ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("answered %+v", got)
	}
	whole := kmsg.NewPtrAlterConfigsRequest()
	two := kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: ptr("5")}}}
	whole.Resources = []kmsg.AlterConfigsRequestResource{two, two}
	if got := ask[*kmsg.AlterConfigsResponse](c, 2, whole).Resources; len(got) != 1 || got[0].ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("answered %+v", got)
	}
	if set := node.Image().Topic("t").Configs; len(set) != 0 {
		t.Errorf("the topic has %v", set)
	}
	whole.Resources = whole.Resources[:1]
	whole.Resources[0].Configs[0].Value = nil
	wantCode(t, "a config without a value", ask[*kmsg.AlterConfigsResponse](c, 2, whole).Resources[0].ErrorCode, kerr.InvalidRequest)
}
