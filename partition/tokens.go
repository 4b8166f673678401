package partition

import "github.com/fanfold/fanfold/protocol/record"

// tokenPrefix is the first byte of the producer ids of retry tokens (internal/queue/queueapi/retry_token.go).
const tokenPrefix = 0x7d

// isTokenProducer reports whether a producer stands for a retry token. Such a producer writes one batch in each epoch,
// and the batch's sequence is a checksum of its contents. So the partition can tell a repeat from another batch even
// after the records have been deleted.
func isTokenProducer(id int64) bool { return id>>56 == tokenPrefix }

// repeats reports whether a batch is the one of its producer and epoch that has these sequences.
func repeats(h *record.Header, first, last int32) bool {
	// Below feature level 16 a token's sequence is 0, and the level may rise between two tries.
	if isTokenProducer(h.ProducerID) && (first == 0 || h.BaseSequence == 0) {
		return last == record.AddSequence(first, h.LastOffsetDelta)
	}
	return first == h.BaseSequence && last == h.LastSequence()
}
