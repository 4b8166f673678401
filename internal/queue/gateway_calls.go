package queue

import (
	"context"
	"errors"

	"github.com/fanfold/fanfold/internal/peercall"
)

// AnswerGateways sets the handler of the calls between AMQP gateways. A gateway is made after the
// Service, and so cannot register with the peers itself.
func (s *Service) AnswerGateways(h peercall.Handler) { s.gateway.Store(&h) }

func (s *Service) answerGateway(request []byte, reply peercall.Reply) {
	if h := s.gateway.Load(); h != nil {
		(*h)(request, reply)
		return
	}
	reply(nil, errors.New("the node does not serve yet"))
}

// AskGateway sends a request to the handler of another node, once.
func (s *Service) AskGateway(ctx context.Context, node int32, request []byte) ([]byte, error) {
	return peercall.Await(ctx, func(reply peercall.Reply) { s.peers.Ask(node, request, reply) })
}

// AnswerConsoles sets the function that answers AskConsoles. It must not block.
func (s *Service) AnswerConsoles(answer func(request []byte) ([]byte, error)) {
	s.console.Store(&answer)
}

func (s *Service) answerConsole(request []byte, reply peercall.Reply) {
	if answer := s.console.Load(); answer != nil {
		reply((*answer)(request[1:]))
		return
	}
	reply(nil, errors.New("the node has no console"))
}

// AskConsoles returns the answers of the other nodes' consoles that come before ctx ends.
func (s *Service) AskConsoles(ctx context.Context, request []byte) (answers [][]byte) {
	request = append([]byte{byte(peercall.ConsoleTasks)}, request...)
	s.peers.AskEach(ctx, s.OtherNodes(), request, func(_ int32, answer []byte) { answers = append(answers, answer) })
	return answers
}

// Alive reports whether a node is heard from.
func (s *Service) Alive(node int32) bool { return s.node.Alive(node) }

// OtherNodes returns the other nodes that are heard from, in ascending order.
func (s *Service) OtherNodes() (others []int32) {
	for _, n := range s.node.Image().Nodes() {
		if n.ID != s.node.NodeID() && s.node.Alive(n.ID) {
			others = append(others, n.ID)
		}
	}
	return others
}
