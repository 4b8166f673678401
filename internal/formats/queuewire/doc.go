// Package queuewire defines the tagged fields with which Fanfold extends Kafka's share-group
// requests. Clients use them to inspect a queue, to discard or redeliver records, and to add a
// delay, a lock time or a reason to an acknowledgement. docs/internals/queue-protocol.md describes them. The broker
// and its clients both use this package.
//
//	req.Groups[0] = group                  // of DescribeShareGroupOffsets, to any broker
//	queuewire.Look(&req.Groups[0].UnknownTags, 0, 100)
//	...
//	view, ok, err := queuewire.ViewOf(&partition.UnknownTags)
package queuewire
