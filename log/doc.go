// Package log is the segmented log of one partition replica in one directory.
// It knows no topic and no Raft.
//
// Entries are numbered by index, from 1 and without holes, and carry a term.
// Record batches live in segment files exactly as clients send and fetch them;
// all other entries live in a journal beside the segments and take no offset.
// docs/internals/format.md draws every byte.
//
// # Order
//
// Recovery is exact because of the order in which things are synced:
//
//   - A record of the journal is written only after all batches before it are
//     synced, and is synced before any batch after it is written. So only one
//     file at a time has data that is not durable, and each record that is found
//     in the journal proves that all before it was durable.
//   - A term begins with a record of the journal: an entry, or a record of its
//     own before the first batch. So the journal says which leader epoch, which
//     no CRC covers, each batch must have.
//   - Roll: sync the old segment and its index;
//     create the new files; sync the directory; write and sync the journal's roll
//     record; write the mark.
//   - Truncate: sync what is written; lower the mark, both slots, synced; write
//     and sync truncate-begin; remove and cut segments and index, synced; sync
//     the directory; write and sync truncate-done. If batches were cut without
//     that record, journal entries behind them would move to other indexes.
//   - DropBefore: write and sync the journal's first record; rename the files,
//     oldest first; sync the directory; remove the files later.
//   - Settle: write and sync the journal's settle record. The entries before it
//     are given up; the segments before it stay, to be read by offset.
//   - Replace (compaction): write the files of a new generation; sync them and
//     the directory; write and sync the journal's replace record, which is the
//     moment that counts; rename the old files; remove them later. A file of a
//     generation that the journal does not know is not part of the log, and
//     neither is one that stands where a compacted segment is.
//   - When most of the journal is dead, it is written anew: as a temporary file
//     that is synced and renamed, and then the directory is synced.
//   - The mark says what was durable when it was written. It is lowered before
//     anything below it is taken away, and never claims too much.
//   - The index is a cache. It is synced when its segment is sealed or cut,
//     since an entry that came back after a power loss would be believed.
//
// The index of a batch is the index of its segment's first entry, plus the number
// of batches before it in the segment, plus the number of journal entries between.
// Batches of settled segments have no index, because compaction leaves holes there.
//
// # Write-ahead log
//
// The logs of one disk make small writes durable with one sync of one file (wal.go). The bytes go
// to the segment or the journal at once, and a copy goes to the write-ahead log. Where "Order" says
// synced, that copy is enough for appended entries, because it is replayed before the log is read.
//
//   - A log joins with a random number, which names its records. A small file in its directory,
//     the marker, has that number in its name, and is durable before the first record. Records
//     are replayed only where their marker is. So a directory that was removed, replaced or made
//     again never gets old records, and a copy of the disk replays into the copy.
//   - While a log is a member it only appends. It leaves before a truncation, before its journal
//     is written anew, and at a clean stop: sync its files; remove the marker; sync the directory.
//     So a record is right whenever it is replayed, however often, and in any order.
//   - When a file of the write-ahead log is full, or after some seconds, another takes its place.
//     A checkpoint then syncs the logs that have records in it, and it is used again.
//   - If a log cannot be synced, or was aborted, the files with its records stay until its marker
//     is gone. Others take their place. The log adds no records, so these files are few.
//   - A round, which is the records that share a sync, first waits briefly for the logs that have
//     announced a write (wal_gather.go). That changes only which round a record is in.
//   - If the write-ahead log cannot be written, or its checkpoint is behind, logs sync their own
//     files.
//   - Only the last block of a file can be torn. If another one is not valid, or a file is missing,
//     no log that may have had records there opens (wal_damage.go).
//
// # Compaction
//
// [Log.Compact] makes one pass over the settled segments. First it reads what is
// dirty, which begins at the offset that the last pass came to, and notes the newest
// offset of each key in a map of bounded size. Then it rewrites the segments, from
// the first one on, without the records that have a newer one in the map. If the map
// is full, the pass ends there, and the next one goes on. Nothing is lost or comes
// back, because:
//
//   - A record goes only if a newer one with its key was read, whole and with
//     its CRC, from a settled segment; both are committed and durable.
//   - A tombstone goes only when the delete horizon of its batch is over
//     (KIP-534). The batch gets its horizon in a pass that compared it, or all
//     that lies before it. So the tombstone goes in a later pass, and there after
//     the groups with the older records of its key.
//   - Only segments in which all transactions are decided are compacted. Records
//     of aborted ones go at once, and their keys are in no map. Batches of
//     committed ones become plain ones. So nobody needs the markers any more,
//     and they go like tombstones.
//   - What cannot be decoded stays as it is, and its keys are in no map.
//   - Each group's replacement is one record of the journal: before it the old
//     files are the log, after it the new ones.
//   - The offset that a pass came to is written when its last group is replaced.
//     A pass that was interrupted begins again at the old offset.
//
// [Log.EmptySegments] replaces settled segments in the same way, by one without records.
//
// # Recovery
//
//  1. Remove *.deleted and *.tmp. If there is a marker: write its records of the
//     write-ahead log into the files, sync them, remove the marker, and sync the
//     directory. A directory without journal, without mark and without data is new:
//     segment, then journal are created, durably, and what follows finds nothing to do.
//  2. Read the mark: the newer valid slot of two.
//  3. Replay the journal. A torn tail is cut if it lies above what the mark, or
//     the header of a journal written anew, says was synced; below that it is
//     damage. What is read is made durable before it is acted on.
//  4. Finish a truncation that was begun and not done.
//  5. Remove segments below the log's start, empty ones that the journal does
//     not know, and what compactions left. Unknown ones with data, and missing
//     ones, are damage.
//  6. Open the sealed segments: the last entry of the index tells where they
//     end; where it does not prove good the index is built anew from the
//     batches' headers, and whatever is wrong with these is damage.
//  7. Open the last segment. Take its index up to the mark, if each entry and
//     the batch that the last one names prove good; go on by headers to the
//     mark, where everything must agree with it; from there read every byte:
//     CRC, contiguous offsets, the epochs that the journal says, journal
//     entries where they stand. Cut at the first violation, if all that was
//     known to be durable lies before it: below the mark, and below the offset
//     of any journal record, nothing is ever cut.
//  8. Unless nothing was written since a clean stop: write the tail once more
//     (after a failed sync the page cache may show what is not on disk and
//     will not be written), sync it, its index and the directory, and write
//     both slots of the mark. Only now is what is readable durable.
//
// After a clean stop this reads a few headers of each segment, whatever its size.
//
// # Reading
//
// Readers get what is intact. A range ends before the first damaged batch, and only a
// read that begins there gets the CorruptionError. For this, each part of a segment that
// this process has not written itself is checked when it is first read.
//
// # Failures
//
// The first write or sync that fails makes the log read-only for good
// (FailedError); nothing that was not durable then is ever reported durable.
// The owner closes it and opens it again. Damage is a CorruptionError that
// names file, position, offset and cause.
//
// # Concurrency
//
// Append, Truncate, DropBefore, Settle and the replacements of a compaction are done by
// one writer at a time. Sync may be called beside it, and one sync serves all who wait.
// Compaction reads and writes beside all of them, and takes the writer's place only for
// the moment of a replacement.
//
// Readers wait for none of these. They hold a mutex while they copy a few words, and a
// reference to the segment that they read, which keeps its file open.
//
// A Log starts no goroutines but the timers that remove dropped files. Close and Abort stop
// these timers and a compaction, and wait until they have ended. A write-ahead log has a
// timer and the goroutines of its checkpoint, which SyncScheduler.Close ends.
package log
