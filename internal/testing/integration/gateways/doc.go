// Package gateways has only tests. They start a whole server, and use it through the HTTP API, SQS, SNS,
// RabbitMQ's management API, pushed jobs or the console, or through several protocols at once. A file's
// name begins with its subject. Each test has a node or a simulated cluster of its own.
//
// Run them with `FANFOLD_TIER=ci go test -tags ci`.
package gateways
