package queuewire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/binread"
)

// The tagged fields with which Fanfold's library reports outcomes, and learns which jobs must run alone. Apache Kafka
// and Fanfold 0.5 ignore them.

// Tags of an acknowledgement batch.
const (
	TagInterrupted = 10006 // int8, 0: the worker shuts down
	TagError       = 10007 // three strings: the type, the message and the stack trace of an error
	TagAlone       = 10008 // int8, 0: the worker starts the renewed record, and has no other job
	TagNotAlone    = 10009 // int8, 0: the worker withdraws TagAlone; Fanfold 0.6 ignores it
)

// Alone says that the worker has no other job than the one that an acknowledgement renews.
func Alone(batch *kmsg.Tags) { batch.Set(TagAlone, []byte{0}) }

// NotAlone withdraws Alone for the rest of the delivery. The worker may start other jobs once it has the response.
func NotAlone(batch *kmsg.Tags) { batch.Set(TagNotAlone, []byte{0}) }

// Interrupted says that the worker shuts down. The attempts of released records are interrupted. So are those of renewed
// records, if the worker is lost before it answers.
func Interrupted(batch *kmsg.Tags) { batch.Set(TagInterrupted, []byte{0}) }

// SetError adds the details of an error to an acknowledgement that releases or rejects its records.
func SetError(batch *kmsg.Tags, e JobError) {
	b := AppendError(nil, e.Clipped())
	batch.Set(TagError, append(b, 0)) // the 0 says that the struct has no tagged fields
}

// AppendError appends an error as three compact strings.
func AppendError(b []byte, e JobError) []byte {
	b = appendText(b, e.Type)
	b = appendText(b, e.Message)
	return appendText(b, e.Stack)
}

// CutError reads what AppendError has written, and returns the bytes after it. The error is clipped.
func CutError(b []byte) (e JobError, rest []byte, ok bool) {
	r := kbin.Reader{Src: b}
	e.Type = r.CompactString()
	e.Message = r.CompactString()
	e.Stack = r.CompactString()
	return e.Clipped(), r.Src, r.Ok()
}

// tagIsolates is a tag of a ShareFetch request: int8, 0.
const tagIsolates = 10002

// Isolates marks the fetch of a member that honours Redelivery.IsolationWait.
func Isolates(request *kmsg.Tags) { request.Set(tagIsolates, []byte{0}) }

// IsIsolating reports whether Isolates was called.
func IsIsolating(request *kmsg.Tags) bool { return TagValue(request, tagIsolates) != nil }

// Redelivery describes acquired records of which the delivery count does not tell everything.
type Redelivery struct {
	Topic       [16]byte
	Partition   int32
	First, Last int64
	// Uncounted is how many of their earlier deliveries do not count towards the delivery limit.
	Uncounted int8
	// IsolationWait is above 0 if the record is suspected of crashing workers. The member pauses its other work for at most
	// that long. If its other jobs end in time, it sends a renewal with TagRan and TagAlone, waits for the response, and runs
	// only this job. If this job still runs when the time is over, it sends TagNotAlone. It is sent as an int32 of seconds.
	IsolationWait time.Duration
}

// TagRedeliveries is a tag of the response to a ShareFetch that Isolates or ReportsStarts has marked. Its value is a sequence of
// Redelivery, each with its fields in their order, big-endian.
const TagRedeliveries = 10001

// Append appends r to the value of TagRedeliveries.
func (r Redelivery) Append(b []byte) []byte {
	b = append(b, r.Topic[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(r.Partition))
	b = binary.BigEndian.AppendUint64(b, uint64(r.First))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Last))
	b = append(b, byte(r.Uncounted))
	return binary.BigEndian.AppendUint32(b, uint32(r.IsolationWait/time.Second))
}

// Redeliveries reads TagRedeliveries. Most responses have none.
func Redeliveries(response *kmsg.Tags) (all []Redelivery) {
	r := binread.Reader{Rest: TagValue(response, TagRedeliveries)}
	for len(r.Rest) > 0 {
		next := Redelivery{
			Topic:         r.UUID(),
			Partition:     int32(r.Uint32()),
			First:         int64(r.Uint64()),
			Last:          int64(r.Uint64()),
			Uncounted:     int8(r.Uint8()),
			IsolationWait: time.Duration(r.Uint32()) * time.Second,
		}
		if r.Err != nil {
			break
		}
		all = append(all, next)
	}
	return all
}

// tagLossLimit is a tag of a response with records to a ShareFetch that ReportsStarts has marked: int32.
const tagLossLimit = 10002

// SetLossLimit tells a member that its loss would count as an attempt of all its records, including those that it has not
// started, and that the queue has this delivery limit. The limit 0 adds nothing.
func SetLossLimit(response *kmsg.Tags, limit int) {
	if limit > 0 {
		response.Set(tagLossLimit, binary.BigEndian.AppendUint32(nil, uint32(limit)))
	}
}

// LossLimit returns what SetLossLimit has set, or 0.
func LossLimit(response *kmsg.Tags) int {
	value := TagValue(response, tagLossLimit)
	if len(value) != 4 {
		return 0
	}
	return int(int32(binary.BigEndian.Uint32(value)))
}
