// Package shard runs a state machine over the records of one partition. Kafka's coordinators are
// such machines. A client gets an answer only when a crash or a change of the leader can no longer
// undo it.
//
// Each replica of the partition has a [Shard] with a [Machine]. If the replica follows, the machine
// replays what is committed. If it leads, the machine handles requests. Handling one request or
// timer is called a step:
//
//	Submit ─► Machine: a step ─► records ─┐ gather while a batch is being synced
//	                    │                 ▼
//	                    │          one batch of the partition, proposed like any produce
//	                    ▼                 │ committed
//	                 answers ────wait─────┴──► Token.Answered
//
// # Invariants
//
//   - A step changes the machine at once. Its answer is sent when all records up to that step
//     are committed. The same holds for the answer to a read, which may show those records.
//   - While records are on their way, others gather and become the next batch. So one sync
//     serves all steps that came during the last one. The records of a transaction need a batch
//     of their own, so several small batches can be on their way together.
//   - If a batch is not committed, the machine knows more than the log. It is thrown away,
//     all waiting requests are refused, and a new machine replays the log from its start.
//   - Each token is answered or refused, once.
//   - Nobody else writes to the partition. If a batch gets another offset than expected, the
//     machine is thrown away too.
//   - While the log takes no records (a full disk, too few replicas in sync), the machine does
//     not step, and its time stands still. Reads go on.
//   - If a replica has caught up by a snapshot, or its log starts above the replayed offset, the
//     machine starts again. It has not seen what was deleted in between.
//
// # Goroutines and locks
//
// A shard has one goroutine, which calls [Shard.Run]. It replays, handles the results of
// batches, sends the answers that waited, and tells the machine the time. A request is stepped
// on the goroutine that submits it, so that the requests of one connection take effect in
// their order. A [Set] starts the goroutines of its shards, and waits for them in Close.
//
// The shard's lock is held during each call of the machine, of a token and of the functions in
// [Config]. None of them may block, or call the shard. The replica's locks are taken after it.
//
// # How to write a machine
//
// counters_test.go has a small example. It keeps sums by name. Clients can add to them, read
// them and wait for them, and a sum is removed when nobody has added to it for long. The package
// of a machine imports package machine, not this one.
//
//  1. Choose records that hold values, not differences: "the sum is 7", not "4 more". Then the
//     topic can be compacted, and replaying a record twice does no harm. If records build on
//     others, the topic must not be compacted. Effects.Offset and Replay then say where each
//     record is, and Effects.DropBefore deletes the records before a snapshot.
//  2. Write Replay. It may get records of later versions. It returns nil for types that can be
//     ignored, and an error for broken records.
//  3. Write a method for each request. It gets the time, the request, its token and the
//     [machine.Effects]. It changes the state, commits records that say so, and answers, now or
//     in a later step. A request that waits needs a deadline.
//  4. Use Effects.Call for work elsewhere, such as a write to another partition. The result
//     comes back as a request. Like any other request it may be refused; then submit it again,
//     except after NOT_COORDINATOR. The next leader does not know what was begun, so its
//     Activate has to ask for everything that is still to be done.
//  5. Limit how much state clients can create.
//  6. Give it a topic: coordinators.Kind names one, and says how it is created.
//
// Test that replaying the records of all steps gives the same state as the steps.
package shard
