// Package sharehub runs the share partitions of a node. A share partition is the delivery state of
// one share group in one partition. It runs on the partition's leader.
//
// Each share partition wraps a [share.Partition], which is a pure state machine. This package adds
// the log to read from, a clock, and a [Store] for the state. A share partition is loaded at the
// first request for it. It is discarded when the node no longer leads the partition, or when a
// write of its state is refused.
//
// A fetch that finds no records waits in the partition's line, a FIFO list, without a goroutine.
// New records go to the first fetch in the line, so that a record wakes one worker and not all of
// them.
//
// # Dead letters
//
// A record that the group gives up is written to the dead-letter topic before it counts as
// finished. To write it exactly once, each share partition has an idempotent producer of its own.
// Dead letters get consecutive numbers, which are stored before the write and serve as the
// producer's sequence numbers. After a failure, the producer's last sequence number therefore says
// which dead letters were written. If the producer's state has expired, that number is read from
// the log. Dead letters that go through a router are written at least once (dead_letter_routes.go).
//
// # Goroutines and locks
//
// There is one goroutine for each state that is being loaded, and one for each partition
// that is writing its state or dead letters, asking for permits, or claiming ids. Close waits for them. The log, the store and timers
// call this package from their own goroutines, and are not blocked for long.
//
// Lock order: Partition.mu, then that of the line or the store. None of them is held while
// callbacks of a client's request run.
package sharehub
