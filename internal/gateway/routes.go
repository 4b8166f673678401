package gateway

import (
	"context"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Source is an exchange of AMQP or a topic of SNS, with the routes on which it copies messages.
type Source struct {
	Kind        string // such as "SNS topic"
	Name        string
	VirtualHost string // empty: the default one
	Topic       string // what the configs of queues call an exchange
	Routes      []Route
}

// Route is a binding or a subscription.
type Route struct {
	Kind   string         // what Target is, such as "queue" or "HTTPS endpoint"
	Target string         // as the protocol calls it
	Rule   string         // which messages take the route; empty: all
	Queue  queueapi.Queue // where they wait; zero: in no stored queue
	// Backlog returns how many messages are not finished. It is nil if the target keeps none, or if the
	// caller may not know.
	Backlog func(context.Context) (int64, error)
}
