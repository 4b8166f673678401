// Package management is the part of RabbitMQ's HTTP management API that Fanfold has: what KEDA, Flower
// and rabbitmqadmin call, and the declarations that `fanfold amqp` sends (docs/reference/rabbitmq.md). It only translates
// into calls of package amqp, which checks the caller's rights. Callers log in as they do for the HTTP API.
//
// Requests, answers and errors have RabbitMQ's form. All routes are in routes.go.
//
// The package starts no goroutines. Rates come from the counts that earlier requests have seen
// (rates.go), so nothing runs while nobody asks.
package management
