package broker

import (
	"context"
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/protocol"
)

// FindCoordinator (10), versions 0–6.
//
//	1    other coordinators than a group's; throttle time; error messages
//	2    the client waits out a throttle
//	3    flexible
//	4    several keys (KIP-699)
//	5    TRANSACTION_ABORTABLE (KIP-890)
//	6    coordinators of share groups' state (KIP-932)
//
// While a node of the cluster does not know transactions yet, UNSUPPORTED_VERSION makes a
// transactional producer stop with a clear error. After an error that may pass, it would ask
// again until its time is over.

// What a key names.
const (
	groupCoordinator       int8 = 0
	transactionCoordinator int8 = 1
	shareCoordinator       int8 = 2
)

// shareCoordinatorVersion is the first version that asks for coordinators of share groups'
// state.
const shareCoordinatorVersion = 6

// findCoordinatorManyVersion is the first version that asks for several keys.
const findCoordinatorManyVersion = 4

func (c *conn) findCoordinator(ctx context.Context, req *kmsg.FindCoordinatorRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
	if req.CoordinatorType == shareCoordinator && req.Version < shareCoordinatorVersion {
		req.CoordinatorType = -shareCoordinator // unknown in that version
	}
	if req.Version < findCoordinatorManyVersion {
		one := c.coordinator(ctx, req.CoordinatorType, req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage = one.ErrorCode, one.ErrorMessage
		resp.NodeID, resp.Host, resp.Port = one.NodeID, one.Host, one.Port
		return resp
	}
	keys := firstOf(req.CoordinatorKeys, func(key *string) string { return *key })
	resp.Coordinators = make([]kmsg.FindCoordinatorResponseCoordinator, 0, len(keys))
	for _, key := range keys {
		resp.Coordinators = append(resp.Coordinators, c.coordinator(ctx, req.CoordinatorType, key))
	}
	return resp
}

func (c *conn) coordinator(ctx context.Context, kind int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	out := kmsg.NewFindCoordinatorResponseCoordinator()
	out.Key, out.NodeID, out.Port = key, -1, -1
	var find func(context.Context, string) (*cluster.Node, error)
	switch kind {
	case groupCoordinator:
		find = c.srv.groups.CoordinatorOf
	case transactionCoordinator:
		if err := c.srv.transactions.CheckID(key); err != nil {
			fillError(&out.ErrorCode, &out.ErrorMessage, err)
			return out
		}
		find = c.srv.transactions.CoordinatorOf
	case shareCoordinator:
		if !isSharePartition(key) {
			fillError(&out.ErrorCode, &out.ErrorMessage, protocol.Errorf(kerr.InvalidRequest, "the key of a share group's state is GROUP:TOPIC_ID:PARTITION"))
			return out
		}
		find = c.srv.queues.Store.CoordinatorOf
	default:
		fillError(&out.ErrorCode, &out.ErrorMessage, protocol.Errorf(kerr.InvalidRequest, "coordinators of type %d are not known", kind))
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	node, err := find(ctx, key)
	if err == nil {
		var ok bool
		if out.Host, out.Port, ok = c.address(node); ok {
			out.NodeID = node.ID
			return out
		}
		err = protocol.Errorf(kerr.CoordinatorNotAvailable, "node %d has no listener %s", node.ID, c.listener.Name)
	}
	c.askElsewhere()
	fillError(&out.ErrorCode, &out.ErrorMessage, err)
	return out
}

// isSharePartition reports whether a key names the state of a share partition. Such a key
// has the group, which may have colons, the topic's id in base64, and the partition.
func isSharePartition(key string) bool {
	parts := strings.Split(key, ":")
	n := len(parts)
	if n < 3 || parts[0] == "" {
		return false
	}
	id, err := base64.RawURLEncoding.DecodeString(parts[n-2])
	_, number := strconv.ParseUint(parts[n-1], 10, 31)
	return err == nil && len(id) == 16 && number == nil
}
