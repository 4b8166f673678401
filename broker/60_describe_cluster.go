package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeCluster (60), versions 0–2.
//
//	1    the type of endpoint (KIP-919)
//	2    fenced brokers (KIP-1073)

// Types of endpoints in DescribeCluster.
const (
	endpointBrokers     = 1
	endpointControllers = 2
)

func (c *conn) describeCluster(_ context.Context, req *kmsg.DescribeClusterRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeClusterResponse)
	s := c.srv
	resp.ClusterID, resp.ControllerID = s.node.ClusterID(), -1
	resp.EndpointType = endpointBrokers
	resp.ClusterAuthorizedOperations = noOperations
	if req.Version >= 1 && req.EndpointType != endpointBrokers {
		resp.EndpointType = req.EndpointType
		err := protocol.Errorf(kerr.MismatchedEndpointType, "this is a broker's endpoint")
		if req.EndpointType != endpointControllers {
			err = protocol.Errorf(kerr.UnsupportedEndpointType, "endpoint type %d is not known", req.EndpointType)
		}
		fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
		return resp
	}
	resp.ControllerID = s.controller()
	if req.IncludeClusterAuthorizedOperations {
		may := c.access()
		resp.ClusterAuthorizedOperations = may.clusterOperations()
	}
	nodes := s.shownNodes(nil)
	var relays map[int32]int32
	if req.IncludeFencedBrokers {
		nodes, relays = s.node.Image().Nodes(), s.node.Relays()
		if s.health.Stale() {
			queuewire.SetStale(&resp.UnknownTags)
		}
		if may := c.access(); may.mayCluster(acl.Describe) {
			s.node.TierStatus().Set(&resp.UnknownTags)
			featurelevel.Of(s.node.Image()).Set(&resp.UnknownTags)
		}
	}
	for _, n := range nodes {
		if host, port, ok := c.address(n); ok {
			b := kmsg.DescribeClusterResponseBroker{
				NodeID: n.ID, Host: host, Port: port, Rack: textPtr(n.Rack), IsFenced: !s.node.Alive(n.ID),
			}
			if via, ok := relays[n.ID]; ok {
				queuewire.SetRelay(&b.UnknownTags, via)
			}
			if why := s.health.Silent(n.ID); why != nil {
				queuewire.SetSilence(&b.UnknownTags, why.Error())
			}
			if d := demotion.Of(s.node.Image(), n.ID); d.Cause != "" && req.IncludeFencedBrokers {
				queuewire.SetDemotion(&b.UnknownTags, d.Encode())
			}
			if slack := s.node.Slack(n.ID); slack > 0 && req.IncludeFencedBrokers {
				queuewire.SetSlack(&b.UnknownTags, slack)
			}
			resp.Brokers = append(resp.Brokers, b)
		}
	}
	return resp
}
