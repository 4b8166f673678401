// Package web is a node's HTTP port. It answers /healthz, /readyz and /metrics, and tells
// programs and KEDA how many consumers a group needs. It also decides who may ask
// for these. The API for queues (internal/gateway/httpapi) and RabbitMQ's management API
// (internal/gateway/amqp/management) are mounted here, and decide that themselves.
//
// The port opens before the node does, so that /readyz can say what a starting process waits
// for. The package therefore gets the [Node] and the [Broker] later, and every handler must
// expect that they are not there yet.
//
// All routes are in routes.go. A route needs a login or a client certificate, if the port asks
// for one, unless it is listed as open.
//
// A [Server] owns the goroutine that accepts connections, and Close waits for it.
package web
