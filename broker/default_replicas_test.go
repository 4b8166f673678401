//go:build ci

package broker

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
)

func TestDefaultReplicas(t *testing.T) {
	const seeds = "a:9093,b:9093,c:9093"
	for name, tc := range map[string]struct {
		nodes, removed int32
		setting, seeds string
		asked, want    int16
		described      string
		err            *kerr.Error
	}{
		"one node":            {nodes: 1, asked: -1, want: 1, described: "1"},
		"two nodes":           {nodes: 2, asked: -1, want: 1, described: "1"},
		"three nodes":         {nodes: 3, asked: -1, want: 3, described: "3"},
		"five nodes":          {nodes: 5, asked: -1, want: 3, described: "3"},
		"a client's number":   {nodes: 3, asked: 1, want: 1, described: "3"},
		"a setting of 1":      {nodes: 3, setting: "1", asked: -1, want: 1, described: "1"},
		"a setting of 4":      {nodes: 5, setting: "4", asked: -1, want: 4, described: "4"},
		"forming":             {nodes: 1, seeds: seeds, asked: -1, err: kerr.NotController, described: "3"},
		"forming, one asked":  {nodes: 1, seeds: seeds, asked: 1, want: 1, described: "3"},
		"forming, four asked": {nodes: 1, seeds: seeds, asked: 4, err: kerr.InvalidReplicationFactor, described: "3"},
		"shrunk, old seeds":   {nodes: 3, removed: 3, seeds: seeds, asked: -1, want: 1, described: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			node := newTestNode(t)
			node.static["cluster.seeds"] = tc.seeds
			if tc.setting != "" {
				node.static[host.DefaultReplicasConfig] = tc.setting
			}
			for id := int32(2); id <= tc.nodes; id++ {
				node.follow(id, fmt.Sprint("r", id), 0)
			}
			if tc.removed > 0 {
				node.mustPropose(&cluster.RemoveNode{ID: tc.removed, TimeMs: 1})
			}
			c := dial(t, testServer(t, node, Config{}))

			create := kmsg.NewPtrCreateTopicsRequest()
			create.ValidateOnly = true
			create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: -1, ReplicationFactor: tc.asked}}
			made := ask[*kmsg.CreateTopicsResponse](c, 7, create).Topics[0]
			wantCode(t, "create", made.ErrorCode, tc.err)
			if tc.err == nil && made.ReplicationFactor != tc.want {
				t.Errorf("the topic has %d replicas, want %d", made.ReplicationFactor, tc.want)
			}

			describe := kmsg.NewPtrDescribeConfigsRequest()
			describe.IncludeSynonyms = true
			describe.Resources = []kmsg.DescribeConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1", ConfigNames: []string{host.DefaultReplicasConfig}},
			}
			got := ask[*kmsg.DescribeConfigsResponse](c, 4, describe).Resources[0].Configs[0]
			isDefault := got.Source == kmsg.ConfigSourceDefaultConfig
			if *got.Value != tc.described || *got.ConfigSynonyms[0].Value != tc.described || isDefault != (tc.setting == "") {
				t.Errorf("the setting is described as %s from %v, want %s", *got.Value, got.Source, tc.described)
			}
		})
	}
}
