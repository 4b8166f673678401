// Package deadletter writes the records that share groups give up to their dead-letter topics
// (KIP-1191). Package sharehub decides what is written, and builds the batches. This package finds
// or creates the topic, and reaches the leader of its partition, which may be another node.
//
// Each share partition writes as an idempotent producer of its own. After a failover the next
// leader asks what that producer has written ([Writer.Last], [Writer.Origins]), so that no dead
// letter is lost or written twice.
//
// Dead letters may also become jobs of any queue, or of those that a [Router] names (queues.go).
//
// Each call is one attempt, and sharehub repeats it. The package has no locks. Answers that read a
// log run on goroutines of the [host.Host].
package deadletter
