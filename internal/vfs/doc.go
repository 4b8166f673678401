// Package vfs is the file system that the log, the vote file and the snapshot stores use.
// [OS] is the operating system's. [Reserve] adds some space that is kept for the time when the
// disk is full. [Cache] closes the descriptors of files that are not in use.
// Tests use those of internal/testing/crashfs, which crash and inject errors.
//
// All of them keep this contract, and callers rely on it:
//
//   - A write is durable only after Sync of its file returned nil.
//   - A created, renamed or removed name is durable only after SyncDir of its
//     directory returned nil (and, for a new directory, of its parent).
//   - After a Sync that failed, nothing is known about the writes before it. Never trust that
//     open file again, even if a later Sync succeeds.
//   - Rename replaces the target atomically.
//   - An open file can be renamed, removed, or replaced from its own directory, and stays usable.
//     Windows allows no more: close all files below a directory before you rename it.
//
// The package starts no goroutines.
package vfs
