// Package partition is one replica's state over its log: high watermark,
// leader epochs, producer state and waiting fetches. It checks what clients
// produce, proposes it to the replica's Raft group through the interface
// [Proposer], and is told by the group what was committed ([Partition.Apply]).
//
// Invariants:
//
//   - A record is readable only below the high watermark, and the high
//     watermark only grows.
//   - What was acknowledged with acks=all is committed; what was acknowledged
//     with acks=1 is durable in the leader's log.
//   - The leader's log assigns offsets, never this package. It learns them when the
//     group says that an entry was stored.
//   - Records are deleted by entries of the log, and are unreadable once these are applied.
//     Their files go later.
//   - Producer state follows the log. It comes from applied entries, or it is
//     speculative: from entries that were proposed in this term. Speculative state
//     is dropped when the term ends.
//
// The package starts no goroutines: callers' goroutines and the group's run it.
package partition
