// Package limiter decides for a share group what no single partition can: how many jobs may start,
// how many may run at a time, and which of the records with one id becomes a job. It is the state
// machine of one partition of __share_group_limits, and internal/coordinators/shard runs it. The
// group's name chooses the partition.
//
// # Permits
//
// The leader of a partition delivers a job only with a permit ([Machine.Ask]). There are two kinds,
// for the whole queue and for each key. A slot lets one job run, and can be used again when the job
// has ended. A start lets one job begin, and then counts against the rate for the length of its
// window. A leader may use its permits for [Validity] after it has asked for them. With each request
// it says what it has used, and gives back what it does not need. Leaders that get nothing wait in a
// line, and the others leave a share for them. The start of a job that its worker returns without
// running it is refunded ([Refund]).
//
// # Ids
//
// A record claims its id with its partition, offset and timestamp ([Machine.Claim]). It loses if
// another record has the id, and their timestamps are less than the window apart. The record that
// has won wins again, so anybody may repeat a claim. After a restore, leaders free the ids of the
// records that their logs have lost ([Lost]).
//
// # Invariants
//
//   - What is granted is stored before it is answered.
//   - The slots of all leaders together are within the limit. Former leaders count too, for as long
//     as their jobs may run without a stored lock.
//   - A start counts from when it is granted until one window after it is reported as used. One that
//     is not reported in time counts as used at the end of its validity. So no period of the window's
//     length has more starts than the limit, apart from refunded ones.
//
// # The topic
//
// It is compacted. records.go has the format. Starts and ids are kept in the order of their arrival,
// one record for each request, and tombstones delete the oldest records.
package limiter
