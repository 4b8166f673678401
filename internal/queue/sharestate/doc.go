// Package sharestate keeps the state of share groups. It is the state machine of one
// partition of __share_group_state, and internal/coordinators/shard runs it.
//
// The state of a share partition is written by the leader of the partition itself, and read by its
// next leader. Loading the state fences earlier leaders: their late writes are refused
// ([Machine.Load]).
//
// # The topic
//
// The records have Kafka's format (coordinator/stored). Each is a snapshot of one share partition,
// or an update with the changes since the previous record. The topic is not compacted, because
// updates build on each other. Instead, all records before the oldest snapshot in use are deleted.
// A share partition with a very old snapshot gets a new one, so that it does not hold up the
// deletion.
//
// The snapshot of a large state is written in parts, one with each save, so that the size of a
// record and the time of a step stay bounded. The previous snapshot stays in use until the last
// part is written.
package sharestate
