package lease

import (
	"encoding/binary"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// AckLinger is the longest time for which acks wait for their NextTake.
const AckLinger = sharehub.AckLinger

// nextTakeLevel is the feature level from which an Outcome may have a NextTake.
const nextTakeLevel = 14

// NextTake is a take that accompanies acks, and whose locks should share a write with them.
type NextTake struct {
	ID TakeID
	// Start is called just before the acks are sent, because a take that overtakes them causes two writes. It must not block.
	Start func()
	hash  uint64 // of ID
}

// AcceptsNextTake reports whether the acks of a queue may name a NextTake. The topic must have a single partition,
// because jobs from another partition would have to wait for the lingering acks.
func (l *Leases) AcceptsNextTake(topic, group string) bool {
	image := l.Node.Image()
	t := image.Topic(topic)
	if t == nil || len(t.Partitions) != 1 || image.FeatureLevel() < nextTakeLevel {
		return false
	}
	return l.Hub.AcksMayLinger(share.Key{Group: group, Topic: t.ID})
}

// cutNextTake splits the id of a take from the start of a request's body.
func cutNextTake(body []byte) (id uint64, rest []byte, _ error) {
	if len(body) < 8 {
		return 0, nil, peercall.ErrMalformed
	}
	return binary.BigEndian.Uint64(body), body[8:], nil
}
