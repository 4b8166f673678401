// Package sharestate keeps the state of share groups. It is the state machine of one
// partition of __share_group_state, and internal/coordinators/shard runs it.
//
// The state of a share partition is written by the leader of the partition itself, and read
// by its next leader. When a leader has loaded the state, everything that an earlier leader
// still sends is refused ([Machine.Load]).
//
// # The topic
//
// Records are Kafka's (coordinator/stored). Each is a snapshot of a share partition, or an
// update with what has changed since. The topic is not compacted, because updates build on
// each other. Instead, all records before the oldest snapshot in use are deleted. So that
// this goes on, a share partition with an old snapshot gets a new one.
//
// The snapshot of a large state is written in parts, one with each save, so that neither a record
// nor a step grows with the state. Until its last part is there, the snapshot before it is in use.
package sharestate
