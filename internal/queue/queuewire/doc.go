// Package queuewire has tagged fields for what Kafka's protocol cannot express. With them
// clients look into a share group, give records up, and say more about a record when they
// acknowledge it. docs/queue.md describes them. The broker and its clients both use this
// package.
//
//	req.Groups[0] = group                  // of DescribeShareGroupOffsets, to any broker
//	queuewire.Look(&req.Groups[0].UnknownTags, 0, 100)
//	...
//	view, ok, err := queuewire.ViewOf(&partition.UnknownTags)
package queuewire
