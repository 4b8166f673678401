// Package manifest describes the records that a tiered partition has in its store. It does no I/O of its own.
//
// The objects form trees. An object of level 0 has batches, as the log and a backup have them. One of level 1 is the
// [Index] of a run: the objects that were uploaded together, and their aborted transactions. An index of a higher
// level lists indexes of the level below. The [Manifest] has the roots, and is part of the partition's replicated state.
// So its size grows with the logarithm of the log's.
//
// docs/internals/format.md has the bytes.
package manifest
