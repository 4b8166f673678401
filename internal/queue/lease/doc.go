// Package lease hands out jobs to callers that have no persistent connection and are not group members, such as HTTP
// workers. Any node serves any queue. The package does no authorization: its caller checks permissions.
//
// # Leases
//
// A take is one request for jobs. Each take acts as a separate member of the share partition, with a random name. Its
// locks are stored before it responds, so they survive restarts and failovers. Each job comes with a receipt
// (receipt.go) that identifies the lease. A later delivery has another lease, so an old receipt cannot affect it. SQS
// needs additional rules: see [Take] and [Outcome]. Kafka's share consumers use the same share partitions.
//
// A take may have an id. A caller that has lost the response abandons the id at any node, and the leaders return the
// jobs as not started. They store the id with the locks, so that also works after a failover.
//
// A gateway whose clients have connections uses a [Holder] instead: one lease for many takes, which the
// gateway extends. Its jobs need no receipts.
//
// # Long polls
//
// A take first asks the leader of each partition, without waiting. If there are no jobs, it joins the queue's line, a
// FIFO list on the caller's node (line.go). The line keeps one watch at the leader of each partition, however many
// takes are waiting. A watch locks nothing: it reports how many jobs are ready, and the line wakes that many takes. So
// no job is locked for a take that has ended, and a take never gets jobs from two leaders at once.
//
// A watch from another node may be answered while new records are still being replicated, so that the take travels to
// the leader in the meantime. The leader then holds that take until the commit.
//
// # Goroutines and locks
//
// A take waits on its caller's goroutine. At a leader, each call has a short goroutine of the
// [host.Host], and a watch has none while it waits. One lock guards all lines, and nothing is called
// under it that waits or calls back.
package lease
