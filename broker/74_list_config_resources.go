package broker

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
)

// ListConfigResources (74), versions 0–1 (KIP-1142).
//
//	0    only subscriptions to client metrics
//	1    any type of resource

func (c *conn) listConfigResources(_ context.Context, req *kmsg.ListConfigResourcesRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListConfigResourcesResponse)
	if req.Version == 0 {
		req.ResourceTypes = []int8{int8(kmsg.ConfigResourceTypeClientMetrics)}
	}
	known := []kmsg.ConfigResourceType{
		kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger,
		kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeGroupConfig,
	}
	for _, kind := range req.ResourceTypes {
		if !slices.Contains(known, kmsg.ConfigResourceType(kind)) {
			resp.ErrorCode = kerr.UnsupportedVersion.Code
			return resp
		}
	}
	wanted := func(kind kmsg.ConfigResourceType) bool {
		return len(req.ResourceTypes) == 0 || slices.Contains(req.ResourceTypes, int8(kind))
	}
	add := func(kind kmsg.ConfigResourceType, name string) {
		resp.ConfigResources = append(resp.ConfigResources, kmsg.ListConfigResourcesResponseConfigResource{Name: name, Type: int8(kind)})
	}
	image := c.srv.node.Image()
	if wanted(kmsg.ConfigResourceTypeTopic) {
		for t := range image.Topics() {
			add(kmsg.ConfigResourceTypeTopic, t.Name)
		}
	}
	if wanted(kmsg.ConfigResourceTypeGroupConfig) {
		groups := image.GroupsWithConfigs()
		for q := range image.QueuesFrom(cluster.QueueKey{}) {
			if len(q.Configs) > 0 {
				groups = append(groups, q.Group)
			}
		}
		slices.Sort(groups)
		for _, name := range slices.Compact(groups) {
			add(kmsg.ConfigResourceTypeGroupConfig, name)
		}
	}
	if wanted(kmsg.ConfigResourceTypeClientMetrics) {
		for _, name := range image.ClientMetricsSubscriptions() {
			add(kmsg.ConfigResourceTypeClientMetrics, name)
		}
	}
	for _, n := range image.Nodes() {
		if wanted(kmsg.ConfigResourceTypeBroker) {
			add(kmsg.ConfigResourceTypeBroker, brokerName(n.ID))
		}
	}
	return resp
}
