// Package queuebench measures a queue with publishers and workers that run at the same time.
//
// Each job carries its number, the time at which it was due, and a checksum. A ledger holds the jobs that
// some group has not finished. So a run knows of each job whether it was lost, changed or repeated, and
// its memory depends on the backlog and not on the duration.
//
// With a rate, a job is due when the schedule says so, and not when a publisher gets to it. So a broker
// that stalls is charged for all jobs that had to wait (no coordinated omission).
//
// [Run.Measure] owns all goroutines, and has ended them when it returns.
package queuebench
