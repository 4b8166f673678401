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
// A table decides what the outcome of each delivery means for its record (outcomes.go).
//
// The records below [Partition.Start] are all finished. The records from [Partition.End] on are not
// tracked yet. In between, consecutive records in the same state form one run, so memory grows with
// the number of runs, not of records. If there are many runs, idle ones are packed into pages
// (paging.go), which package spill may keep on disk. That is the only I/O here.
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
// A lock is stored when it is renewed, when it is two seconds old, and before a planned change of
// the leader. Records whose locks were not stored are available again after a restore. [State] is
// the stored form of a partition. If a write fails, the caller discards the partition and restores
// it. That is safe, because no acknowledgement is answered before it is stored.
//
// # Invariants
//
// The tests compare the partition with a simple model.
//
//   - Only one member has a record at a time.
//   - A record is finished once: acknowledged, given up, or in the dead letters.
//   - Its delivery count only grows, except when a member returns a record unstarted, or snoozes it.
//   - A cancelled record is never delivered again, but keeps its key until its delivery ends (stop.go).
//   - Without order by key, a record that keeps failing neither stops the others nor starves,
//     also if the others are delivered together with it (behind.go).
//   - Replacement never removes a key's newest record, or one that has started (replace.go).
//   - Start only grows, and records below it never come again, unless somebody brings them back
//     ([Partition.BringBack], [Partition.Replay]).
package share
