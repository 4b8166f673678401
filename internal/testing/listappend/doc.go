// Package listappend checks what the clients of transactions saw, in the manner of Jepsen's test
// of that name. Each partition is a list. Transactions append records to several lists, and
// readers of committed records read the lists.
//
// # What Kafka's transactions promise
//
// A transaction is atomic. Its appends and the offsets that it commits come into effect
// together or not at all. It is isolated much less than one of a database, so the usual levels
// do not fit:
//
//   - Dirty reads (G1a) and intermediate reads (G1b) are forbidden to readers of committed
//     records. A reader gets nothing before the outcome is certain, and nothing of what was
//     aborted.
//   - A reader gets a partition in order, up to the first record of the oldest open transaction
//     (the last stable offset). So it may have got only the first records of a committed one for
//     a while. The others follow, and nothing can take them away.
//   - Write cycles (G0) are allowed. Appends take no locks. Two transactions may write to two
//     partitions at once, and be in another order in each.
//   - Partitions show a transaction one after the other. So a reader may see its records in one
//     partition before those in another, and several reads are no snapshot. An aborted
//     transaction may be over in one partition while another one still takes its records.
//   - What a transaction reads is not a part of it. Only the offsets that it commits are.
//
// So an order of two transactions counts only if one of them was decided before the other:
//
//   - The second one has read a record of the first. Readers get it only after the decision
//     (write-read).
//   - The second one began to append to a partition behind the marker of the first. The marker is
//     written after the decision (write-write).
//
// Decisions are made one after the other. A cycle of such dependencies (G0, G1c) is therefore
// forbidden.
//
// Clients that speak the protocol from before KIP-890 promise less. If their EndTxn is delayed
// and they send it again, the first one may end their next transaction (KAFKA-17754). Such a
// client has to call InitProducerId after each request that was not answered. Then all of this
// holds for it too.
package listappend
