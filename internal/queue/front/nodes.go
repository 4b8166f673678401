package front

import (
	"context"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/deadletter"
)

// These are for a gateway that keeps something in the memory of one node, or has routes of its own.

type (
	// Router decides which queues get a dead letter.
	Router = deadletter.Router
	// Routes is the answer of a Router.
	Routes = deadletter.Routes
)

// SetRouter sets the router for the dead letters of this node's partitions.
func (s *Service) SetRouter(r Router) { s.queues.DeadLetters.SetRouter(r) }

// RoutedByBroker returns the Pass for messages that no caller publishes, such as dead letters. Whoever
// made their route needed the rights.
func (s *Service) RoutedByBroker() Pass { return Pass{s} }

// Alive reports whether a node is heard from.
func (s *Service) Alive(node int32) bool { return s.queues.Alive(node) }

// OtherNodes returns the other nodes that are heard from, in ascending order.
func (s *Service) OtherNodes() []int32 { return s.queues.OtherNodes() }

// AnswerGateways sets the handler of the calls between AMQP gateways.
func (s *Service) AnswerGateways(h peercall.Handler) { s.queues.AnswerGateways(h) }

// AskGateway sends a request to the handler of another node, once.
func (s *Service) AskGateway(ctx context.Context, node int32, request []byte) ([]byte, error) {
	return s.queues.AskGateway(ctx, node, request)
}
