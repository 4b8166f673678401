// Package front is the queue service as gateways see it. A gateway translates its protocol into
// calls of a [Service], and holds no rule of a queue. Every call works on any node, names its
// [Caller], and is checked by the broker's table of rights (queue.Gate). The Service hands out nothing
// through which a gateway could pass that check.
//
// There are two paths:
//
//   - Publishing, taking and settling call package queue directly (publish.go, jobs.go). Rights and
//     quotas are checked on the caller's node.
//   - All else uses package admin, as the command line does (manage.go). Its requests reach the nodes
//     in memory or over the peer connections, and each node treats them as requests of the caller.
//
// All errors are an [*Error].
//
// # Goroutines
//
// Calls run on their caller's goroutine, and long polls wait there. A call that starts others waits
// for them. [Service.Close] ends the long polls, and waits for all calls.
package front
