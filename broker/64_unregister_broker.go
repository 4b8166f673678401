package broker

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// UnregisterBroker (64), version 0. It removes a node from the cluster for good. The node
// must not have any replica. If it comes back later, it is refused. With Fanfold's tag, only the
// node's data directory is removed, so that an empty one can take its place.

func (c *conn) unregisterBroker(ctx context.Context, req *kmsg.UnregisterBrokerRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.UnregisterBrokerResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if queuewire.IsReplace(&req.UnknownTags) {
		queuewire.SetReplace(&resp.UnknownTags)
		fillError(&resp.ErrorCode, &resp.ErrorMessage, c.srv.replaceNode(ctx, req.BrokerID))
		return resp
	}
	var err error
	if c.srv.node.Image().Node(req.BrokerID) != nil {
		err = c.srv.removeNode(ctx, req.BrokerID, queuewire.IsIfDraining(&req.UnknownTags))
	} else if votes, known := c.srv.votes(ctx, req.BrokerID); known && !votes { // otherwise an earlier request has removed it
		err = protocol.Errorf(kerr.BrokerIDNotRegistered, "node %d is not registered", req.BrokerID)
	}
	if err == nil {
		err = c.srv.voteless(ctx, req.BrokerID)
	}
	fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
	return resp
}

// removeNode removes a node. With ifDraining, it refuses if somebody has decided to keep the node.
func (s *Server) removeNode(ctx context.Context, id int32, ifDraining bool) error {
	if ifDraining {
		if err := s.node.CatchUp(ctx); err != nil {
			return err
		}
		if image := s.node.Image(); image.Node(id) != nil && !image.Draining(id) {
			return protocol.Errorf(kerr.InvalidRequest, "node %d stays, because its decommissioning was cancelled", id)
		}
	}
	cmd := &cluster.RemoveNode{ID: id, TimeMs: s.host.Now().UnixMilli()}
	if err := s.node.Image().Validate(cmd); err != nil {
		return err
	}
	_, err := s.node.Propose(ctx, cmd)
	return err
}

// replaceNode gives up the data directory of a node that is down.
func (s *Server) replaceNode(ctx context.Context, id int32) error {
	image := s.node.Image()
	n := image.Node(id)
	if n == nil {
		return protocol.Errorf(kerr.BrokerIDNotRegistered, "node %d is not registered", id)
	}
	if s.node.Alive(id) {
		return protocol.Errorf(kerr.InvalidRequest, "node %d is up: stop it before you give up its data", id)
	}
	cmd := &cluster.ReplaceNode{ID: id, Directory: n.Directory, TimeMs: s.host.Now().UnixMilli()}
	if err := cmp.Or(image.Validate(cmd), cmd.CheckMajorities(image, s.node.Alive)); err != nil {
		return err
	}
	_, err := s.node.Propose(ctx, cmd)
	return err
}

// voteless waits until a removed node no longer has a vote on the metadata. Only then may
// the node be stopped.
func (s *Server) voteless(ctx context.Context, node int32) error {
	for {
		if votes, known := s.votes(ctx, node); known && !votes {
			return nil
		}
		if !wait.For(ctx, votelessPause) {
			return protocol.Errorf(kerr.RequestTimedOut,
				"node %d is removed, and still votes on the metadata: let it run until it is none of the voters that the cluster's status names", node)
		}
	}
}

const votelessPause = 50 * time.Millisecond

// votes reports whether a node has a vote on the metadata, if that is known.
func (s *Server) votes(ctx context.Context, node int32) (votes, known bool) {
	q, err := s.node.Quorum(ctx, [16]byte{}, 0)
	return slices.ContainsFunc(q.Voters, func(m QuorumMember) bool { return m.Node == node }), err == nil
}
