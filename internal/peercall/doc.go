// Package peercall carries the calls that the servers of nodes make to each other above Raft:
// about share groups, dead letters, transactions and advice. It has their numbers ([Call]), passes
// a request to its handler ([Peers.Answer]), encodes errors ([Encode]), and repeats a call until
// the leader of a partition answers ([Retry]). docs/internals/peer-protocol.md has the bytes. Nodes of
// different releases exchange them, so they never change.
//
// To add a call, give it a number in calls.go, register its handler in the constructor of the
// service that answers it, and describe it in docs/internals/peer-protocol.md. Ask it only from the
// feature level on at which all nodes know it. A call to the leader of a partition is a
// [LeaderCall], with its request and answer in messages.go. Register its handler with
// [HandleAsLeader], and make the call with [AskLeader] or [AskLeaderOnce].
//
// # Goroutines and locks
//
// The package starts no goroutine. Handlers and callbacks run on the reader of a connection
// between nodes, on a timer, or on the caller's goroutine, so they must not block. Handlers are
// registered before the first call, so [Peers] needs no lock. An [Outbox] has one, and calls
// nothing while it holds it.
package peercall
