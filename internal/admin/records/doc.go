// Package records reads records from topics and publishes records to them, for the command line
// and for any other program that does so for people.
//
// Like package admin, it uses Kafka's protocol and prints nothing. A [Reading] says which records
// to read, and gives them to a [Sink]. A [Publisher] sends the records of a [Source], and counts
// only those that were acknowledged.
//
// A member of a group commits or acknowledges a record only after the sink has flushed it. So
// after a crash a record may come twice, but none is skipped.
//
//	read.go, read_bounds.go       what to read, and its positions as offsets
//	read_range.go                 reading without a group
//	read_group.go, read_share.go  reading as a member of a consumer group or a share group
//	publish.go, publish_….go      sending, and what the topic accepts
//	source.go, source_*.go        records from lines, formats and files
//
// Goroutines: those of the franz-go clients, which end before [Reading.Run] or [Publisher.Close]
// returns, and two during [Publisher.Run]: one watches for a time-out, and one checks for duplicates.
package records
