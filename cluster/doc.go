// Package cluster holds the cluster's metadata as a state machine: nodes,
// topics, their partitions and configs, queues, users, the definitions of gateways, and blocks
// of producer ids. It is pure:
// no I/O, no clock, no goroutine, no randomness.
//
// A [Machine] turns commands into images. An [Image] is immutable: readers take
// [Machine.Image] without a lock and may keep it. Images share the parts of their
// sorted maps that did not change, so the next one costs O(log n), whatever the
// cluster holds.
//
//	client's request ──New…(image, …)──▶ Command ──Encode──▶ log ──Apply──▶ Image
//	                   validates, places,                     decodes, checks
//	                   fills in defaults                      for races
//
// # Not obvious
//
//   - Rules that a release may change are checked before a command is proposed, by
//     [Image.Validate] and the New… functions: which configs are known, which values
//     they take, where replicas go. Apply must not check them. An accepted command
//     is applied again after an upgrade, and by nodes of another release. If they
//     refused it, acknowledged topics would be missing on some nodes. So Apply
//     decides by the image and the command alone.
//   - Nodes do not serve below feature level 12, but commands still check lower levels.
//     A node replays logs that were written at those levels, and while it waits for
//     the level to rise it may replicate the metadata beside older nodes. Each
//     command must have the same result on all of them.
//   - A command of an unknown kind or version stops the machine ([ErrUnknownCommand]).
//     If it were skipped, this node would have another image than its peers.
//   - A replica is a node and an incarnation. The machine gives the number, and gives
//     no pair twice for one partition: a replica that lost its files would vote as if
//     it remembered ([ReplaceReplica]).
//   - A reassignment sets a partition's Target. Replicas stays until the partition's
//     Raft group has reached the target ([ReassignmentDone]). Until then every replica
//     that may have a vote keeps its files: those that leave, and those of a target
//     that was given up meanwhile ([PartitionMeta].Hosts).
//   - A node is removed for good. Its data directory is remembered and refused, and
//     its id is free for another one.
//   - A deleted topic stays known by its id until all its nodes have said that its
//     files are gone. So a node that was down meanwhile learns of it. A deleted queue stays
//     likewise, until its group and its states are gone.
//
// # Commands and snapshots as bytes
//
//	command   kind (1 byte) │ version (1 byte) │ body
//	snapshot  "FFMD" │ version (1 byte) │ body │ CRC-32C of all before (4 bytes, big endian)
//
// In bodies, integers are varints (signed ones zig-zag), texts and lists are
// led by their length, maps are lists sorted by key, ids are their 16 bytes.
// A snapshot ends with sections, each a tag (1 byte) and a text with its body.
// Kinds and versions are never used again for something else. The same image
// always gives the same snapshot.
package cluster
