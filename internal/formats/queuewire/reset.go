package queuewire

import "github.com/twmb/franz-go/pkg/kmsg"

const tagReset = 10000 // int8 of an OffsetCommit request: 0

// SetReset marks an OffsetCommit as an operator's, so that the coordinator does not take it for a sign of a reader.
func SetReset(request *kmsg.Tags) { request.Set(tagReset, []byte{0}) }

// IsReset reads what SetReset has set.
func IsReset(request *kmsg.Tags) bool { return TagValue(request, tagReset) != nil }
