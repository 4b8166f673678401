package queuewire

import (
	"encoding/binary"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tags of an acknowledgement batch, in ShareAcknowledge and ShareFetch requests.
const (
	TagDelay  = 10000 // int64, milliseconds: how long released records are held back
	TagLock   = 10001 // int64, milliseconds: how long renewed locks last from now on
	TagReason = 10002 // string: why records are rejected, or released after their last delivery

	// TagTransaction says in which transaction records are accepted: its id (string), and the
	// producer's id (int64) and epoch (int16). The acknowledgement's type is AcceptIn.
	TagTransaction = 10003

	TagNotStarted = 10004 // int8, 0: the work on released records has not begun
)

// AcceptIn is the acknowledgement type that accepts records when a transaction commits. It is a new
// type, not just a tag, so that Apache Kafka refuses it. Kafka would ignore an unknown tag and
// accept the records at once.
const AcceptIn int8 = 100

// Limits of these fields.
const (
	MaxDelay       = 365 * 24 * time.Hour
	MaxLock        = 12 * time.Hour
	MaxReasonBytes = 1000 // the rest is cut off

	MaxTransactionalIDBytes = 255 // of TagTransaction
)

// Delay sets how long the records that an acknowledgement releases are held back.
func Delay(batch *kmsg.Tags, d time.Duration) { batch.Set(TagDelay, duration(d)) }

// Lock sets the new duration of the locks that an acknowledgement renews. 0 releases the records.
func Lock(batch *kmsg.Tags, d time.Duration) { batch.Set(TagLock, duration(d)) }

// NotStarted says that the member has not begun the work on the records that an acknowledgement
// releases. Their delivery does not count, and they are available again at once.
func NotStarted(batch *kmsg.Tags) { batch.Set(TagNotStarted, []byte{0}) }

// tagSelfPaced is a tag of a ShareFetch request: int8, 0.
const tagSelfPaced = 10000

// SelfPaced marks the fetch of a member that asks only for records that it can start soon, and that
// renews their locks. A paced group does not limit such a member by its measured speed.
func SelfPaced(request *kmsg.Tags) { request.Set(tagSelfPaced, []byte{0}) }

// IsSelfPaced reports whether SelfPaced was called.
func IsSelfPaced(request *kmsg.Tags) (marked bool) {
	request.Each(func(tag uint32, _ []byte) { marked = marked || tag == tagSelfPaced })
	return marked
}

// Reason says why an acknowledgement rejects or releases its records.
func Reason(batch *kmsg.Tags, text string) { batch.Set(TagReason, appendText(nil, text)) }

// ClipReason shortens a reason that is too long, without cutting a character in two.
func ClipReason(s string) string {
	if s = strings.ToValidUTF8(s, "\uFFFD"); len(s) <= MaxReasonBytes {
		return s
	}
	end := MaxReasonBytes
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end]
}

// In names the transaction of an acknowledgement of type [AcceptIn]. The transaction must be open,
// and must end with EndTxn version 5 or later.
func In(batch *kmsg.Tags, transactionalID string, producerID int64, epoch int16) {
	b := binary.BigEndian.AppendUint64(appendText(nil, transactionalID), uint64(producerID))
	batch.Set(TagTransaction, append(binary.BigEndian.AppendUint16(b, uint16(epoch)), 0)) // the final 0 is an empty list of tagged fields
}

// TransactionOf reads the value of TagTransaction. ok is false if it is not complete.
func TransactionOf(value []byte) (transactionalID string, producerID int64, epoch int16, ok bool) {
	size, n := binary.Uvarint(value)
	if n <= 0 || size == 0 || size-1 > uint64(len(value)-n) {
		return "", 0, 0, false
	}
	end := n + int(size-1)
	if len(value)-end < 8+2 {
		return "", 0, 0, false
	}
	return string(value[n:end]), int64(binary.BigEndian.Uint64(value[end:])), int16(binary.BigEndian.Uint16(value[end+8:])), true
}

func duration(d time.Duration) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(d.Milliseconds()))
}

// Tags of a partition in an AlterShareGroupOffsets request: int64.
const (
	tagGiveUp    = 10000
	tagBringBack = 10001
	tagHold      = 10002 // milliseconds
	tagReplay    = 10003
	tagMoveAhead = 10004
	tagHoldOne   = 10005
	tagEndHold   = 10006
)

// GiveUp changes what an AlterShareGroupOffsets request does to a partition. Instead of resetting
// the start offset, it discards the records from StartOffset to last that are not locked, including
// delayed ones. This is allowed while the group has members.
func GiveUp(partition *kmsg.Tags, last int64) {
	partition.Set(tagGiveUp, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// tagDiscarded is a tag of a partition in an AlterShareGroupOffsets response: int64.
const tagDiscarded = 10000

// Uncounted stands for the number of discarded records if the broker is of an earlier release, which does not report it.
const Uncounted = -1

// SpanResult is the result of a change to neighbouring records.
type SpanResult struct {
	Discarded int64 // for GiveUp: how many records were discarded, or Uncounted
	Err       error
}

// SetDiscarded adds to a response how many records GiveUp has discarded.
func SetDiscarded(partition *kmsg.Tags, records int64) {
	partition.Set(tagDiscarded, binary.BigEndian.AppendUint64(nil, uint64(records)))
}

// Discarded returns what SetDiscarded has set, or Uncounted.
func Discarded(partition *kmsg.Tags) int64 {
	if value := TagValue(partition, tagDiscarded); len(value) == 8 {
		return int64(binary.BigEndian.Uint64(value))
	}
	return Uncounted
}

// BringBack makes an AlterShareGroupOffsets request redeliver the finished records from StartOffset
// to last, however they were finished. Other groups are not affected. The error OFFSET_OUT_OF_RANGE
// says that the log no longer has them. This is allowed while the group has members.
func BringBack(partition *kmsg.Tags, last int64) {
	partition.Set(tagBringBack, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// BringBackLater is like BringBack, but delays the records by d. A later BringBack of the same
// records ends the delay.
func BringBackLater(partition *kmsg.Tags, last int64, d time.Duration) {
	BringBack(partition, last)
	partition.Set(tagHold, duration(d))
}

// Replay is like BringBack, for a rewind: the records may expire, and duplicates among them are skipped. A
// broker that does not know the field does BringBack.
func Replay(partition *kmsg.Tags, last int64) {
	BringBack(partition, last)
	partition.Set(tagReplay, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// MoveAhead makes an AlterShareGroupOffsets request give the copies from StartOffset to last the places of
// their originals. A broker that does not know the field gives up an empty range, and so does nothing.
func MoveAhead(partition *kmsg.Tags, last int64) {
	GiveUp(partition, -1)
	partition.Set(tagMoveAhead, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// HoldFor is how long a Hold lasts.
const HoldFor = 10 * time.Second

// Hold makes an AlterShareGroupOffsets request keep the record at StartOffset, which is also last, from workers and from
// other holds. The error is OPERATION_NOT_ATTEMPTED if somebody else holds it, and INVALID_RECORD_STATE if it is locked or
// finished. A broker that does not know the field does nothing.
func Hold(partition *kmsg.Tags, last int64) {
	GiveUp(partition, -1)
	partition.Set(tagHoldOne, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// EndHold undoes Hold.
func EndHold(partition *kmsg.Tags, last int64) {
	GiveUp(partition, -1)
	partition.Set(tagEndHold, binary.BigEndian.AppendUint64(nil, uint64(last)))
}

// Holds returns the delay that BringBackLater has set. ok is false if it exceeds MaxDelay.
func Holds(partition *kmsg.Tags) (d time.Duration, ok bool) {
	ms := uint64(0)
	partition.Each(func(tag uint32, value []byte) {
		if tag == tagHold && len(value) == 8 {
			ms = binary.BigEndian.Uint64(value)
		}
	})
	return time.Duration(ms) * time.Millisecond, ms <= uint64(MaxDelay.Milliseconds())
}

// Change is what an AlterShareGroupOffsets request does to a partition.
type Change int8

// The kinds.
const (
	BeginAnew Change = iota // Kafka's meaning: the group starts again at StartOffset
	GivesUp
	BringsBack
	Replays
	MovesAhead
	BeginsHold
	EndsHold
)

// ChangeOf reads what one of the functions above has set. The highest tag counts.
func ChangeOf(partition *kmsg.Tags) (how Change, last int64) {
	partition.Each(func(tag uint32, value []byte) {
		switch {
		case len(value) != 8:
			return
		case tag == tagGiveUp:
			how = GivesUp
		case tag == tagBringBack:
			how = BringsBack
		case tag == tagReplay:
			how = Replays
		case tag == tagMoveAhead:
			how = MovesAhead
		case tag == tagHoldOne:
			how = BeginsHold
		case tag == tagEndHold:
			how = EndsHold
		default: // another tag, such as tagHold
			return
		}
		last = int64(binary.BigEndian.Uint64(value))
	})
	return how, last
}
