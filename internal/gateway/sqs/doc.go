// Package sqs is the gateway for Amazon SQS (docs/guides/sqs.md). It translates actions into calls of package
// queueapi. Package aws has the port and the wire protocols.
//
// A queue is a topic and a share group. Where an attribute is a config of the queue, that config is the
// only copy (attributes.go). The other attributes and the tags are in one definition (queue.go). A queue
// needs none, so those from `fanfold queue create` work too. A receipt handle is a receipt of package queueapi,
// so any node serves any request.
//
// Each action checks the caller's right before it looks for the queue, so that nobody learns what
// exists from an error. Sending, receiving and deleting read only the node's own metadata.
//
// # Goroutines
//
// Each move task has one, on the node that started it (mover.go). The service's Close ends them.
package sqs
