// Package coordinators runs the state machines of groups and transactions over the partitions of
// their topics. The machines are in coordinator/group and coordinator/transaction, and do no I/O.
// Package shard runs one machine over one partition. A [Runner] keeps a shard for each replica
// that this node has, and creates the topic when it is first needed.
//
// [Groups] and [Transactions] add the work that a machine cannot do itself: writing markers to
// partitions, asking another node about a transaction, checking committed offsets against logs,
// and metrics. The queue has a Runner of its own for the states of share groups.
//
// # Goroutines
//
// All belong to the [host.Host], or to a Runner's goroutine: one for each Runner, one for each
// shard, one that checks offsets, and short ones that write markers or answer other nodes.
//
// # Locks
//
// A shard's lock guards its machine. Tokens and the functions of a [Kind] are called under it, so
// they must not block or call the shard. Runner.making is held while the topic is created, and
// never together with a shard's lock.
package coordinators
