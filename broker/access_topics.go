package broker

import (
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
)

// orCluster is a right to the cluster that replaces the others.
func orCluster(op acl.Operation, others ...need) need {
	return need{needText(op, acl.Cluster) + ", or " + others[0].text, func(a *asking, req kmsg.Request) kmsg.Response {
		if a.mayCluster(op) {
			return nil
		}
		for _, other := range others {
			if refused := other.check(a, req); refused != nil {
				return refused
			}
		}
		return nil
	}}
}

// onConfigs is a right to the configs of each resource. Those of nodes and of clients' metrics
// belong to the cluster.
func onConfigs(op acl.Operation) need {
	return need{op.String() + " topic, group or cluster", func(a *asking, req kmsg.Request) kmsg.Response {
		a.takeOut(reflect.ValueOf(req).Elem().FieldByName("Resources"), "Resources", func(r reflect.Value) error {
			name := r.FieldByName("ResourceName").String()
			if one, ok := r.Addr().Interface().(*kmsg.IncrementalAlterConfigsRequestResource); ok && onlyBeginsOldest(one) && !a.may(op, acl.Group, name) {
				return a.check(acl.Read, acl.Group, name)
			}
			if one, ok := r.Addr().Interface().(*kmsg.DescribeConfigsRequestResource); ok && a.maySeeNamed(one) {
				return nil
			}
			switch r.FieldByName("ResourceType").Interface().(kmsg.ConfigResourceType) {
			case kmsg.ConfigResourceTypeTopic:
				return a.check(op, acl.Topic, name)
			case kmsg.ConfigResourceTypeGroupConfig:
				return a.check(op, acl.Group, name)
			}
			return a.checkCluster(op)
		})
		return nil
	}}
}

// deleteTopicsNeeds lets the handler say that a topic does not exist, if the client may know
// that.
func deleteTopicsNeeds(a *asking, req *kmsg.DeleteTopicsRequest) kmsg.Response {
	image := a.srv.node.Image()
	check := func(topic reflect.Value) error {
		name, known := a.nameOf(topic)
		if !known || image.Topic(name) == nil && a.may(acl.Describe, acl.Topic, name) {
			return nil
		}
		return a.check(acl.Delete, acl.Topic, name)
	}
	a.takeOut(reflect.ValueOf(&req.Topics).Elem(), "Topics", check)
	a.takeOut(reflect.ValueOf(&req.TopicNames).Elem(), "TopicNames", check)
	return nil
}

// createdTopics hides the configs of new topics from clients that may not see them.
func createdTopics(a *asking, _ *kmsg.CreateTopicsRequest) kmsg.Response {
	then(a, func(resp *kmsg.CreateTopicsResponse) {
		for i := range resp.Topics {
			t := &resp.Topics[i]
			if t.ErrorCode == 0 && !a.may(acl.DescribeConfigs, acl.Topic, t.Topic) {
				t.Configs, t.NumPartitions, t.ReplicationFactor = nil, -1, -1
				t.ConfigErrorCode = kerr.TopicAuthorizationFailed.Code
			}
		}
	})
	return nil
}

func alterReplicaLogDirsNeeds(a *asking, req *kmsg.AlterReplicaLogDirsRequest) kmsg.Response {
	err := a.checkCluster(acl.Alter)
	if err == nil {
		return nil
	}
	resp := req.ResponseKind()
	for i := range req.Dirs {
		failLists(reflect.ValueOf(resp).Elem(), reflect.ValueOf(req.Dirs[i]), err)
	}
	return resp
}

// initProducerNeeds lets everybody who may write somewhere have a producer id, because clients
// ask for one by default (KIP-679).
func initProducerNeeds(a *asking, req *kmsg.InitProducerIDRequest) kmsg.Response {
	var err error
	if req.TransactionalID != nil {
		err = a.check(acl.Write, acl.TransactionalID, *req.TransactionalID)
	} else if !a.mayCluster(acl.IdempotentWrite) && !a.rules.AllowedSomewhere(a.srv.cfg.Authorizer, a.who, acl.Topic, acl.Write) {
		err = a.refuse(acl.IdempotentWrite, acl.Cluster, acl.ClusterName)
	}
	if err != nil {
		return failRequest(req, err)
	}
	return nil
}

// addPartitionsToTxnNeeds refuses all partitions if one is refused, as Kafka does. From version
// 4 on only brokers send this request.
func addPartitionsToTxnNeeds(a *asking, req *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	if req.Version >= 4 {
		return onCluster(acl.ClusterAction).check(a, req)
	}
	if err := a.check(acl.Write, acl.TransactionalID, req.TransactionalID); err != nil {
		return failRequest(req, err)
	}
	allowed, refused := splitAllowed(req.Topics, func(t *kmsg.AddPartitionsToTxnRequestTopic) bool {
		return a.check(acl.Write, acl.Topic, t.Topic) == nil
	})
	if len(refused) == 0 {
		return nil
	}
	resp := req.ResponseKind()
	for _, t := range refused {
		failElement(reflect.ValueOf(resp).Elem(), "Topics", reflect.ValueOf(t), kerr.TopicAuthorizationFailed)
	}
	for _, t := range allowed {
		failElement(reflect.ValueOf(resp).Elem(), "Topics", reflect.ValueOf(t), kerr.OperationNotAttempted)
	}
	return resp
}

// describedTransactions hides topics that the client may not know of.
func describedTransactions(a *asking, _ *kmsg.DescribeTransactionsRequest) kmsg.Response {
	then(a, func(resp *kmsg.DescribeTransactionsResponse) {
		for i := range resp.TransactionStates {
			t := &resp.TransactionStates[i]
			t.Topics = slices.DeleteFunc(t.Topics, func(t kmsg.DescribeTransactionsResponseTransactionStateTopic) bool {
				return !a.may(acl.Describe, acl.Topic, t.Topic)
			})
		}
	})
	return nil
}

// listTransactionsNeeds hides transactional ids that the client may not know of. Tools that ask by
// producer id take a missing transaction for a hanging one, so they are told that one is hidden.
// That is not done for a request with a pattern, which could find out the hidden name.
func listTransactionsNeeds(a *asking, req *kmsg.ListTransactionsRequest) kmsg.Response {
	byProducer := len(req.ProducerIDFilters) > 0 && (req.TransactionalIDPattern == nil || *req.TransactionalIDPattern == "")
	then(a, func(resp *kmsg.ListTransactionsResponse) {
		resp.TransactionStates = slices.DeleteFunc(resp.TransactionStates, func(t kmsg.ListTransactionsResponseTransactionState) bool {
			hidden := !a.may(acl.Describe, acl.TransactionalID, t.TransactionalID)
			if hidden && byProducer {
				resp.ErrorCode = kerr.TransactionalIDAuthorizationFailed.Code
			}
			return hidden
		})
	})
	return nil
}
