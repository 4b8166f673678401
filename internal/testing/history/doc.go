// Package history records what the clients of a fault test sent and got, and when. Afterwards it
// checks whether a correct log could have answered so.
//
// A [Recorder] takes [Op]s from many clients and writes them to a file, at once or in frames.
// [Check] reads one such file, or those of several processes on one machine. It takes time that
// grows with the number of operations, and about ten bytes of memory for each record, so it can
// check 10⁸ operations. These rules must hold for a log:
//
//   - An offset has one value, for all readers and for the writer that was told of it
//     ([Disagreement]).
//   - What was acknowledged is read in the end ([Lost]), and no reader skips it ([Skipped]).
//   - What an idempotent producer sent is there once at most, whatever happened to the request
//     ([Duplicate]), and in the order in which it was sent ([Reordered]).
//   - What is read was sent ([Phantom]), and was not refused ([RefusedRead]).
//   - A reader gets ascending offsets ([ReaderBack]).
//   - After an end offset was seen or a record acknowledged, no later answer shows a lower end, and
//     no later record gets a lower offset ([EndBack], [OffsetReused]). A log's start does not fall
//     ([StartBack]).
//   - A record is in the same leader epoch for all readers, and epochs ascend along the log
//     ([EpochChanged]).
//   - What a group has committed, or was told of, is not lower later ([CommitBack]), and the group
//     has sent it ([CommitPhantom]).
//
// At most one share group may work on a topic. These rules must hold for it:
//
//   - If a worker accepted or rejected a record, and was told so, the record is not delivered again
//     ([Redelivered]).
//   - A record has one worker at a time ([TwoWorkers]).
//   - The number of its deliveries does not fall ([CountBack]).
//   - If records with one key have an order, none is delivered after a later one ([KeyOrder]).
//   - In the end each record is accepted or has a dead letter ([Unfinished], [LetterMissing]). It
//     never has both ([LetterOfAccepted]), and never two dead letters ([LetterTwice]).
//
// [CheckPromises] checks queues where operators act too, on [Events] that know a job only by its value:
//
//   - A confirmed job is waiting, done or a dead letter in the end, unless a person purged it, deleted its
//     topic, or restored a backup that need not have it ([Vanished]). A job that is done does not come
//     again, except after a restore ([Redelivered]).
//   - Jobs with one key are delivered in their order and one at a time, also after a redrive ([KeyOrder]).
//   - Without faults each queue goes on, whatever is wrong with single jobs ([Stalled]). Its state grows
//     only with the jobs that are open ([StateGrows]).
//   - A job stays its worker's for as long as it was renewed ([TakenAway]). A job that was given back
//     keeps its deliveries ([DeliveryUsedUp]). No worker gets more than it can start in time ([Hoarded]).
//
// [CheckLibrary] adds what programs with package client rely on:
//
//   - A job is stored once ([Duplicate]), in the order of its publisher ([Reordered]).
//   - A job that is accepted together with a result has that result once ([Duplicate], [Lost]). No worker
//     gets the result of a transaction that has failed ([RefusedRead]).
//   - A consumer group begins with a job only when the earlier ones of its partition are done ([Skipped]).
//   - A job that is given back or snoozed keeps its deliveries ([DeliveryUsedUp]).
//   - Without faults, each ready job reaches a worker within a stated time ([Stalled]).
//
// [CheckCopy] holds a mirror to the rules for a log, and to the records of its source.
//
// # What to record
//
// Each record that is sent has a [Value] of its own. The values of a producer ascend in the order in
// which it sends them. [AppendPayload] makes a record's bytes from its value, and [ParsePayload]
// finds the value in the bytes.
//
// A client that may be killed needs a Recorder without a buffer. It records a Produce with the
// outcome [Sent] before it sends, and once more with the outcome. With acks=0, which promises
// nothing, the outcome is [Unknown]. A reader records a Fetch for each record. If it begins
// elsewhere than where it was, it records a Seek before, except for its first read. When all is over,
// one reader reads everything, and records Final with the start and the end of the log.
//
// A worker records a Deliver for each record that it gets, and a Settle for each record that it
// decides about. If it does not know what happened to a request, it decides no more about the records
// that it had, because it may have got them a second time. The dead letters are recorded once, when no
// worker has anything left.
//
// # File
//
//	file:  "ffhist1\n" frame*
//	frame: payload length u32le · CRC-32C of the payload u32le · payload
//	op:    kind | outcome<<4 | idempotent<<6 | timed<<7   one byte
//	       end    zigzag varint, nanoseconds since the frame's last end
//	       took   uvarint, nanoseconds from start to end; if timed
//	       client uvarint
//	       topic  uvarint; the number of topics so far in the frame for a new
//	              one, whose name follows: length uvarint · bytes
//	       partition uvarint
//	       offset zigzag varint, from the frame's last one of a partition that
//	              is the same modulo 64
//	       value  zigzag varint, from the frame's last one of the same; for
//	              Produce, Fetch, Deliver and Letter
//	       to     zigzag varint, from the op's offset; for Final, Epoch, Deliver
//	              and Settle
//
// A frame decodes by itself. A torn frame at the end of a file is what a
// killed process leaves: the reader ends there without an error.
package history
