package queueapi

import (
	"context"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/deadletter"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// The calls in this file are for gateways that keep state in one node's memory, or that route messages themselves.

type (
	// Router decides which queues get a dead letter.
	Router = deadletter.Router
	// Routes is the result of a Router.
	Routes = deadletter.Routes
	// Handover is the part of Routes for queues that are not backed by a topic.
	Handover = sharehub.Pass
)

// SetRouter sets the router for the dead letters of this node's partitions. routedTo returns the topics to which a
// queue's dead letters may be routed, limited to those that the caller may see. boundElsewhere returns the topics
// whose bindings also bring them messages other than that queue's dead letters.
func (s *Service) SetRouter(r Router, routedTo func(Caller, Queue) []string, boundElsewhere func(Queue) []string) {
	s.boundElsewhere.Store(&boundElsewhere)
	s.queues.DeadLetters.SetRouter(r)
	s.routedTo.Store(&routedTo)
}

// DelayHost is the virtual host of the queues that keep messages until they are due, and then pass them to the Router.
const DelayHost = catalog.DelayHost

// IsDelayQueue reports whether e is a queue in DelayHost whose topic exists.
func IsDelayQueue(e Entry) bool { return queue.IsDelayQueue(e) }

// SetKeepsPlace sets the function that selects the queues in which a failing job never moves to the back. keeps must not block.
func (s *Service) SetKeepsPlace(keeps func(Queue) bool) { s.queues.SetKeepsPlace(keeps) }

// RoutedByBroker returns the Pass for messages that the broker itself publishes, such as dead letters. Permissions
// were checked when their route was defined.
func (s *Service) RoutedByBroker() Pass { return Pass{s} }

// Alive reports whether a node is reachable.
func (s *Service) Alive(node int32) bool { return s.queues.Alive(node) }

// HasLeader reports whether a partition of a queue has a reachable leader. The queue must have a topic.
func (s *Service) HasLeader(e Entry, partition int32) bool {
	return s.queues.HasLeader(e.Log.ID, partition)
}

// Leader returns the node that leads a partition of a queue, or a negative number. The queue must have a topic.
func (s *Service) Leader(e Entry, partition int32) int32 { return s.queues.Leader(e.Log.ID, partition) }

// OtherNodes returns the other reachable nodes, in ascending order.
func (s *Service) OtherNodes() []int32 { return s.queues.OtherNodes() }

// NumNodes returns how many nodes the cluster has, including unreachable ones.
func (s *Service) NumNodes() int { return len(s.queues.Image().Nodes()) }

// HasNode reports whether a node belongs to the cluster.
func (s *Service) HasNode(id int32) bool { return s.queues.Image().Node(id) != nil }

// AnswerGateways sets the handler of the calls between AMQP gateways.
func (s *Service) AnswerGateways(h peercall.Handler) { s.queues.AnswerGateways(h) }

// AskGateway sends a request to the handler of another node, once.
func (s *Service) AskGateway(ctx context.Context, node int32, request []byte) ([]byte, error) {
	return s.queues.AskGateway(ctx, node, request)
}

// AnswerConsoles sets the function that answers AskConsoles. It must not block.
func (s *Service) AnswerConsoles(answer func(request []byte) ([]byte, error)) {
	s.queues.AnswerConsoles(answer)
}

// AskConsoles sends a request to the other nodes' consoles, and returns the responses that arrive before ctx ends.
func (s *Service) AskConsoles(ctx context.Context, request []byte) [][]byte {
	return s.queues.AskConsoles(ctx, request)
}
