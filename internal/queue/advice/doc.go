// Package advice says how many consumers a group needs, and what is wrong with its queue.
//
// It is pure: numbers and times go in, and advice comes out. It has no clock, no goroutine
// and no socket. So its tests simulate days in a moment.
//
//	Reading ─► Meter ─► Sample ─► Tracker ─► Advice
//
// A [Reading] is what brokers know of a group at a moment: totals, offsets and workers. A
// [Meter] works out what has happened since the reading before, which is a [Sample]. A
// [Tracker] remembers the samples of the last minutes.
//
//	consumers = (rate + backlog ÷ time to drain it) × processing time ÷ what a consumer works on at once
//
// The Meter also detects stalled queues from their symptoms (stall.go), and the Tracker those that are stuck (stuck.go).
//
// docs/guides/scaling.md explains the rest to users.
package advice
