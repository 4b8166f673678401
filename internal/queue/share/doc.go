// Package share keeps track of what a share group has done with the records of one
// partition. It is a state machine without clock, goroutine or socket.
//
// Every record that the group has not finished with is in one of these states:
//
//	            Acquire                    Acknowledge: accept
//	Available ───────────► Acquired ─────────────────────────► Acknowledged
//	    ▲                   │  │  │                                 ▲  ▲
//	    │  release,         │  │  │  reject, or the last one failed │  │
//	    │  lock ran out     │  │  └──────► Archiving ───────────────┘  │
//	    └───────────────────┘  │           waits for its dead letter   │
//	                           └───────────────────────────────────────┘
//	                                       if the group keeps none
//
// Nobody has looked at the records from [Partition.End] on. Those below [Partition.Start]
// are all finished. In between, neighbours with the same state are one run. So memory grows
// with the number of differences, not with the number of records. If there are many runs, they
// are folded into pages (fold.go), which package spill may keep on disk. That is the only I/O here.
//
// # Durability
//
// A change is made at once and becomes durable in rounds, so that many changes share a sync.
// [Partition.Flush] returns what has changed since the last round, and [Partition.Written]
// says that it is stored. Only then
//
//   - the acknowledgements in it are answered;
//   - a released record can be acquired again;
//   - a rejected record is handed out as a dead letter.
//
// A lock is stored when it is renewed, when it is two seconds old, and before the leader changes in
// good order. A restored partition has other acquired records as available. [State] is the
// form in which a partition is stored. If a write fails, the partition is thrown away and
// restored. Nobody was told of anything that was not stored.
//
// # Invariants
//
// The tests compare the partition with a simple model.
//
//   - Only one member has a record at a time.
//   - A record is finished once: acknowledged, given up, or in the dead letters.
//   - Its delivery count only grows, but for a delivery that its member has not started.
//   - Start only grows, and records below it never come again, unless somebody brings them back
//     ([Partition.BringBack]).
package share
