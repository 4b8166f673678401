// Package transaction is the transaction coordinator of one partition of __transaction_state,
// as a pure state machine. [Machine] reads no clock, starts no goroutine and does no I/O.
// Package internal/coordinators/shard runs it, and package broker writes the markers that it asks for.
//
// # A transaction's life
//
//	          Add                End               all markers are written
//	Empty ─────────► Ongoing ──────────► PrepareCommit ─────────► CompleteCommit
//	  ▲                 ▲ │              PrepareAbort             CompleteAbort
//	  │                 │ └─ time-out ───►                            │  │
//	  │                 └──────────────────── Add ────────────────────┘  │
//	  └────────────────────────────── Init ──────────────────────────────┘
//
// The outcome is decided when the record of Prepare… is committed. Then End is answered, and
// the machine asks for a marker in each partition ([Markers]). A new coordinator asks again for
// the markers of all transactions that it finds there.
//
// # Epochs
//
// A producer is its id and an epoch. Whoever has an older epoch is refused everywhere, so a
// higher epoch takes a transactional id away from its last owner.
//
//   - Init raises the epoch.
//   - With version 2 of the protocol (KIP-890), each End raises it too. The markers have the
//     new epoch, and the next transaction goes on with it. So a late batch of the old
//     transaction can be told from one of the next.
//   - A transaction that is aborted for its producer (time-out, or a new owner) raises it.
//   - Clients never get epoch 32767. It is kept for the markers of the last transaction of an
//     id. After that the producer gets a new id.
//
// # Invariants
//
//   - All partitions of a transaction get markers of the same outcome and epoch.
//   - If a producer was told that its transaction is committed, no marker says otherwise.
//   - Producer id and epoch together are given to one owner of a transactional id only.
//   - Replaying the records of all steps gives the state that the steps gave.
package transaction
