package queue

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
)

// PushNode returns the node that posts the jobs of a topic's queues, or -1. It is only one, so that an endpoint which is
// down gets one probe at a time. If two nodes disagree for a moment, they are two workers.
func (s *Service) PushNode(t *cluster.Topic) int32 {
	for number := range int32(len(t.Partitions)) {
		if s.HasLeader(t.ID, number) {
			return s.node.Leader(t.ID, number).Node
		}
	}
	return -1
}

// SetPusher sets the function that knows the last answer and the problem of a queue whose jobs this node posts. It must not block.
func (s *Service) SetPusher(status func(queuewire.PushQuestion) queuewire.PushStatus) {
	s.pusher.Store(&status)
}

// AskPusher calls that function of a node.
func (s *Service) AskPusher(ctx context.Context, node int32, q queuewire.PushQuestion) (status queuewire.PushStatus, _ error) {
	request, _ := json.Marshal(q) // this type cannot fail
	request = append([]byte{byte(peercall.PushStatus)}, request...)
	answer, err := peercall.Await(ctx, func(reply peercall.Reply) {
		if node == s.NodeID() {
			s.answerPushStatus(request, reply)
		} else {
			s.peers.Ask(node, request, reply)
		}
	})
	if err == nil {
		err = json.Unmarshal(answer, &status)
	}
	return status, err
}

func (s *Service) answerPushStatus(request []byte, reply peercall.Reply) {
	var q queuewire.PushQuestion
	switch status := s.pusher.Load(); {
	case status == nil:
		reply(nil, errors.New("the node does not serve yet"))
	case json.Unmarshal(request[1:], &q) != nil:
		reply(nil, peercall.ErrMalformed)
	default:
		reply(json.Marshal((*status)(q)))
	}
}
