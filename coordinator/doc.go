// Package coordinator is the home of the coordinators: pure state machines over the records
// of one partition, which internal/coordinators/shard runs.
//
//   - coordinator/group: consumer groups and share groups, over __consumer_offsets.
//   - coordinator/transaction: transactions, over __transaction_state.
//   - coordinator/stored: the formats of their records.
//   - coordinator/assign: the assignors of KIP-848.
package coordinator
