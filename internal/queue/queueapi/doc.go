// Package queueapi is the interface between the gateways and the queue service. A gateway translates its protocol
// into calls of a [Service], and contains no queue logic. Every call works on any node. It takes a [Caller], whose
// permissions the broker checks through queue.Gate. The Service exposes none of its internals through which a
// gateway could bypass that check.
//
// The command line and the Go library manage queues through [Service.Answer]. Permissions and quotas are checked
// on the node that the caller is connected to. The logic for finding and changing jobs is in package jobs, which
// reaches the cluster through [Service.Cluster].
//
// All errors have the type [*Error].
//
// # Terms
//
// A definition is a key and a value that a gateway stores in the metadata, such as a binding. A queue "works" if
// both its entry and its topic exist. Room is memory reserved from the node's [Memory]. A turn is one of a limited
// number of slots for concurrent calls (see [Service.Turn]).
//
// # Goroutines
//
// Calls, including long polls, run on their caller's goroutine. A call that starts goroutines waits for them.
// [Service.Close] ends the long polls, and waits for all calls.
package queueapi
