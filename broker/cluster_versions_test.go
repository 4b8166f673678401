//go:build ci

package broker

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
)

// clusterSample is a request about the cluster's nodes and replicas; nil: the
// key is of others.
func clusterSample(key int16, name string) kmsg.Request {
	switch key {
	case 29:
		r := kmsg.NewPtrDescribeACLsRequest()
		r.ResourceType, r.Operation, r.PermissionType = kmsg.ACLResourceTypeAny, kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
		return r
	case 30:
		r := kmsg.NewPtrCreateACLsRequest()
		c := kmsg.NewCreateACLsRequestCreation()
		c.ResourceType, c.ResourceName, c.Principal, c.Host = acl.Topic, name, "User:bob", "*"
		c.Operation, c.PermissionType = acl.Read, acl.Allow
		r.Creations = append(r.Creations, c)
		return r
	case 31:
		r := kmsg.NewPtrDeleteACLsRequest()
		f := kmsg.NewDeleteACLsRequestFilter()
		f.ResourceType, f.Operation, f.PermissionType = acl.Topic, acl.Write, acl.Allow
		r.Filters = append(r.Filters, f)
		return r
	case 49:
		return quotaRequest("alice", "producer_byte_rate", 1<<30)
	case 34:
		r := kmsg.NewPtrAlterReplicaLogDirsRequest()
		r.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Dir: "/data", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: name, Partitions: []int32{0, 1}}}}}
		return r
	case 43:
		r := kmsg.NewPtrElectLeadersRequest()
		r.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: name, Partitions: []int32{0}}}
		return r
	case 45:
		r := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		r.AllowReplicationFactorChange = true
		r.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: name, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{1}}}}}
		return r
	case 46:
		r := kmsg.NewPtrListPartitionReassignmentsRequest()
		r.Topics = []kmsg.ListPartitionReassignmentsRequestTopic{{Topic: name, Partitions: []int32{0}}}
		return r
	case 55:
		r := kmsg.NewPtrDescribeQuorumRequest()
		r.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: metadataTopic, Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}}
		return r
	case 64:
		r := kmsg.NewPtrUnregisterBrokerRequest()
		r.BrokerID = 9
		return r
	}
	return nil
}

// clusterSampleError is what the sample is answered where that is an error.
func clusterSampleError(key int16) int16 {
	if key == saslHandshakeKey || key == saslAuthenticateKey {
		return kerr.IllegalSaslState.Code // this listener has no login
	}
	switch key {
	case 29, 30, 31:
		return kerr.SecurityDisabled.Code
	case 43:
		return kerr.ElectionNotNeeded.Code
	case 64:
		return kerr.BrokerIDNotRegistered.Code
	case 72:
		return kerr.UnknownSubscriptionID.Code
	}
	return 0
}

// clusterErrors are all error codes of an answer to a clusterSample.
func clusterErrors(resp kmsg.Response) (codes []int16) {
	switch r := resp.(type) {
	case *kmsg.DescribeACLsResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.CreateACLsResponse:
		codes = append(codes, r.Results[0].ErrorCode)
	case *kmsg.DeleteACLsResponse:
		codes = append(codes, r.Results[0].ErrorCode)
	case *kmsg.DescribeClientQuotasResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.AlterClientQuotasResponse:
		codes = append(codes, r.Entries[0].ErrorCode)
	case *kmsg.AlterReplicaLogDirsResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	case *kmsg.ElectLeadersResponse:
		codes = append(codes, r.ErrorCode)
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	case *kmsg.AlterPartitionAssignmentsResponse:
		codes = append(codes, r.ErrorCode)
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	case *kmsg.ListPartitionReassignmentsResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.UpdateFeaturesResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.GetTelemetrySubscriptionsResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.PushTelemetryResponse:
		codes = append(codes, r.ErrorCode)
	case *kmsg.DescribeQuorumResponse:
		codes = append(codes, r.ErrorCode)
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
	case *kmsg.UnregisterBrokerResponse:
		codes = append(codes, r.ErrorCode)
	}
	return codes
}
