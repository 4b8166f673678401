package broker

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/protocol"
)

// ApiVersions (18), versions 0–5.
//
//	1    throttle time
//	2    the client waits out a throttle
//	3    flexible (but for the answer's header); the client's software (KIP-511)
//	4    features with a minimum of 0
//	5    which cluster and node the client expects (KIP-1242)

// softwareName is the form of a client's name and version in KIP-511.
var softwareName = regexp.MustCompile(`^[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?$`)

func (c *conn) apiVersions(_ context.Context, req *kmsg.ApiVersionsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
	resp.ErrorCode, _ = protocol.ErrorOf(c.checkApiVersions(req))
	// It is "librdkafka", or another name with a version like "2.16.1-rdkafka-2.16.0".
	c.librdkafka.Store(strings.Contains(req.ClientSoftwareName+req.ClientSoftwareVersion, "rdkafka"))
	if resp.ErrorCode == 0 && req.Version >= 3 {
		c.software.Store(&software{req.ClientSoftwareName, req.ClientSoftwareVersion})
	}
	c.turnAwayEarly()
	resp.FinalizedFeaturesEpoch = -1
	if resp.ErrorCode != 0 {
		return resp
	}
	resp.ApiKeys = make([]kmsg.ApiVersionsResponseApiKey, 0, len(apis))
	for _, a := range apis {
		if !c.srv.lists(a) {
			continue
		}
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: a.key, MinVersion: a.listedMin, MaxVersion: a.max})
	}
	features := c.srv.features()
	for _, name := range slices.Sorted(maps.Keys(features)) {
		feature := kmsg.NewApiVersionsResponseSupportedFeature()
		feature.Name, feature.MinVersion, feature.MaxVersion = name, 0, features[name]
		if req.Version < 4 {
			feature.MinVersion = 1 // clients refuse a 0 here
		}
		resp.SupportedFeatures = append(resp.SupportedFeatures, feature)
		final := kmsg.NewApiVersionsResponseFinalizedFeature()
		final.Name, final.MinVersionLevel, final.MaxVersionLevel = name, features[name], features[name]
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, final)
	}
	resp.FinalizedFeaturesEpoch = int64(len(features)) // a number that grows with the features, so that clients notice a change
	return resp
}

// Features, and what their versions bring.
const (
	groupVersion = "group.version" // 1: the consumer protocol of KIP-848
	shareVersion = "share.version" // 1: share groups (KIP-932); 2: their dead letters (KIP-1191)

	transactionVersion = "transaction.version" // 2: each transaction has an epoch of its own (KIP-890)
)

func (c *conn) checkApiVersions(req *kmsg.ApiVersionsRequest) error {
	if req.Version >= 3 && (!softwareName.MatchString(req.ClientSoftwareName) || !softwareName.MatchString(req.ClientSoftwareVersion)) {
		return protocol.Errorf(kerr.InvalidRequest, "a client's name and version may only have letters, digits, '-' and '.'")
	}
	if req.Version < 5 {
		return nil
	}
	node := c.srv.node
	switch {
	case (req.ClusterID == nil) != (req.NodeID == -1):
		return protocol.Errorf(kerr.InvalidRequest, "name both the cluster and the node, or neither")
	case req.ClusterID == nil:
		return nil
	case *req.ClusterID != node.ClusterID() || req.NodeID != node.NodeID():
		return protocol.Errorf(kerr.RebootstrapRequired, "this is node %d of cluster %s", node.NodeID(), node.ClusterID())
	}
	return nil
}
