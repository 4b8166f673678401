// Package sharehub runs the share partitions of a node. A share partition is what a share group
// does with one partition that the node leads.
//
// Each is a [share.Partition], a state machine. This package adds what it lacks: the log to
// read from, a clock, and a [Store] that keeps its state. It is created from the stored
// state when somebody first asks for it. It is thrown away when the node no longer leads the
// partition, or when a write of its state is refused.
//
// Fetches that find nothing wait in a line, without a goroutine. New records go to the first
// in line, so that a record wakes one worker and not all of them.
//
// # Dead letters
//
// A record that the group gives up is written to another partition before it leaves the
// queue. The share partition has an idempotent producer of its own for that. The producer's
// sequence numbers are the numbers of the letters, and these are stored before a letter is
// written. So after a failure the producer's last sequence number says which letters exist.
// If the producer's state has expired, the log itself is read.
//
// # Goroutines and locks
//
// There is one goroutine for each state that is being loaded, and one for each partition
// that is writing its state or dead letters. Close waits for them. The log, the store and timers
// call this package from their own goroutines, and are not blocked for long.
//
// Lock order: Partition.mu, then that of the line or the store. None of them is held while
// callbacks of a client's request run.
package sharehub
