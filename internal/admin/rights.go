package admin

import (
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each refusal is an event in the brokers' audit log. So before a verb asks for an optional detail, it asks
// what the user may do (KIP-430).

// lacks reports whether a broker has told the operations that the client may do, and op is not among them.
func lacks(operations int32, op kmsg.ACLOperation) bool {
	return operations != math.MinInt32 && operations&(1<<op) == 0
}

// mayDescribeCluster is true if the brokers answer, and do not say that the client lacks this right.
func mayDescribeCluster(ctx context.Context, c *Client) (bool, error) {
	return MayOnCluster(ctx, c, kmsg.ACLOperationDescribe)
}

// MayOnCluster reports whether the client has a permission on the cluster. Checking before an optional request keeps
// a denial out of the audit log.
func MayOnCluster(ctx context.Context, c *Client, op kmsg.ACLOperation) (bool, error) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, c.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	return err == nil && !lacks(resp.ClusterAuthorizedOperations, op), c.Explain(ctx, "check permissions on the cluster", err)
}

// topicsWithout returns those of the topics for which the brokers say that the client lacks a right.
func topicsWithout(ctx context.Context, c *Client, op kmsg.ACLOperation, topics ...string) map[string]bool {
	if len(topics) == 0 {
		return nil
	}
	resp, err := askTopicRights(topics).RequestWith(ctx, c.Client)
	if err != nil {
		return nil
	}
	without := map[string]bool{}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		without[orEmpty(t.Topic)] = t.ErrorCode == 0 && lacks(t.AuthorizedOperations, op)
	}
	return without
}

func askTopicRights(topics []string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}
