// Package jobs has the rules for describing a queue, and for finding and changing its jobs. HTTP, the console, the command line and
// the library all use it.
//
// [Find] returns a page of jobs, and [Change] takes one bounded step through them. Both reach the cluster only through the
// five methods of [Cluster]. A node implements these in package queueapi, with a caller's permissions. Package admin
// implements them with Kafka's requests, for the work that runs in a client.
//
//	cluster.go                  the five methods
//	job.go, letter.go           a job, and what a dead letter says about it
//	find.go, find_….go          pages of jobs; peek.go and search.go put pages together
//	change.go, steps.go         one step of a change; package steps has the loop
//	redrive.go, hold.go         how a dead job comes back, once
//	retry_now.go                ending the backoff of retrying jobs
//	frequent.go                 a queue's most frequent errors; error_groups.go decides which are similar
//	copies.go                   what is published if its record is gone
//	holders.go                  which topics have the dead letters of a queue
//	single.go, single_dead.go   one job by its name; dead_find.go looks for its dead letter
//	ending.go, completed.go     how a job has ended, and the list of results
//	describe.go, state.go       a queue's state; summary.go does that for a list
//	findings.go                 what holds up its jobs
//	dead_count.go               counting dead letters by source queue
//	purge.go, rewind.go         discarding jobs, and resetting a queue's position
//	read.go, scan….go           reading records, page by page
//	filter.go                   which records a search finds
//
// The package keeps no state between calls, except in a [DeadMemo] of its caller. All its goroutines end before their call returns.
package jobs
