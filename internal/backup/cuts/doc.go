// Package cuts is a node's part in a backup. The node that is asked takes a cut of the whole cluster:
//
//  1. Hold: all nodes stop giving proposals to Raft, and note the last ones (replication.Cut).
//  2. Confirm: majorities say that their partitions have had no later leaders.
//  3. The metadata is read, with all that was committed. So it has every topic that was written to before the hold, and
//     nothing that depends on a write after it.
//  4. Release: writers go on. If a node has released itself before, the attempt is void.
//
// Each node then keeps the states and segments of its partitions for the program that copies them. That is only in
// memory, and ends with a lease. So a crash on either side leaves nothing behind.
//
// Each kept cut has one goroutine, which the host owns.
package cuts
