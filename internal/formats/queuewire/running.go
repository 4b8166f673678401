package queuewire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Snooze is the acknowledgement type that releases records for the time of TagDelay, and does not count their
// delivery. Like AcceptIn it is a new type, so that Apache Kafka, which would count the delivery, refuses it.
const Snooze int8 = 101

// Why a running job was stopped. The error INVALID_RECORD_STATE has these texts. They must not change, because clients
// up to 0.7 ignore the Cause and look for them. RanTooLong is also the stored reason of the failed delivery.
const (
	RanTooLong   = "the job ran for longer than the queue's longest running time"
	WasCancelled = "the job was cancelled"
)

// TagRan is a tag of an acknowledgement batch: int64, the milliseconds since the work on the renewed records began.
const TagRan = 10005

// MaxRan is the highest value of TagRan. It is above every longest running time.
const MaxRan = 400 * 24 * time.Hour

// Ran says for how long the member has worked on the records that an acknowledgement renews.
func Ran(batch *kmsg.Tags, d time.Duration) {
	batch.Set(TagRan, duration(min(max(d, time.Millisecond), MaxRan)))
}

// tagReportsStarts is a tag of a ShareFetch request: int8, 0.
const tagReportsStarts = 10001

// ReportsStarts marks the fetch of a member that calls Ran. The running time of its records begins only with that.
func ReportsStarts(request *kmsg.Tags) { request.Set(tagReportsStarts, []byte{0}) }

// IsReportingStarts reports whether ReportsStarts was called.
func IsReportingStarts(request *kmsg.Tags) bool { return TagValue(request, tagReportsStarts) != nil }

// tagMaxRunning is a tag of the responses to ShareFetch and ShareAcknowledge: int64, milliseconds.
// protocol.ShareFetchEncoder writes it too.
const tagMaxRunning = 10000

// SetMaxRunning adds the longest running time of the queue to a response, if there is one.
func SetMaxRunning(response *kmsg.Tags, d time.Duration) {
	if d > 0 {
		response.Set(tagMaxRunning, duration(d))
	}
}

// MaxRunning returns what SetMaxRunning has set, or 0.
func MaxRunning(response *kmsg.Tags) time.Duration {
	value := TagValue(response, tagMaxRunning)
	if len(value) != 8 {
		return 0
	}
	return time.Duration(binary.BigEndian.Uint64(value)) * time.Millisecond
}
