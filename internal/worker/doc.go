// Package worker runs a command for each job of a queue. It is `fanfold queue work`.
//
// The client library takes the jobs and extends their locks. This package starts the commands,
// and turns the result of each into an acknowledgement:
//
//	worker.go    taking jobs, and counting what became of them
//	exec….go     starting a command, its variables, and ending it with its worker
//	files.go     the files in which a command can write a delay, a snooze and a reason, or see a shutdown
//	outcome.go   whether a job is done, released, snoozed, interrupted or rejected
//	output.go    lines of output with a prefix, and the end of the standard error
//	empty.go     finding out that no job is left
//
// A failure of the worker itself must not use up the deliveries of all jobs. So the worker ends
// if its command cannot be run, or if nobody reads its output.
//
// Goroutines: one for each acknowledgement that is on its way, and one that checks whether the
// queue is empty. [Run] waits for them. On Unix it also owns a shell process, the guard.
package worker
