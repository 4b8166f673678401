package queuewire

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/binread"
)

// Tags of a group in a DescribeShareGroupOffsets request.
const (
	tagFrom    = 10000 // int64: the first offset whose state is wanted, in each partition
	tagMost    = 10001 // int32: the most runs of records to return for each partition
	tagPartial = 10002 // int8, 0: do not wait long for partitions without a leader
)

// Tags of a partition in its response.
const (
	tagCounts = 10000 // five int64
	tagRuns   = 10001 // an array of structs, and from newer brokers two int64 and a string
)

// MostRuns is the most runs that a partition returns at a time.
const MostRuns = 10_000

// View is the state of a share group in a partition.
type View struct {
	Counts
	Runs []Run
	// Warning is the first of these that applies, or empty: why dead letters cannot be written, that the
	// queue is full, the last record whose delay or key was not honoured, or a note that a lock has expired recently.
	Warning string
	Removed Removed
	// Died is true if a job has died within DyingFor.
	Died bool
	// WaitingBytes is the size of the values that count for the queue's limit of bytes. It is 0 without such a limit.
	WaitingBytes int64
	// RetryingUnknown is true if records are delayed, but the leader's release does not report which of them wait for a retry.
	RetryingUnknown bool
}

// Removed counts the records that rules of the queue have removed from a partition, since its leader
// has loaded the group's state.
type Removed struct {
	Expired    int64
	Overflowed int64 // they were the oldest of a full queue
	Dropped    int64 // they have no dead letter
	Replaced   int64 // by a newer record with their key
}

// Counts says how many records are in each state.
type Counts struct {
	Ready   int64 // a worker could take them now
	Locked  int64 // a worker holds them
	Delayed int64 // they wait for their delay or backoff
	Dead    int64 // given up, but not in the dead-letter topic yet
	// Oldest is the timestamp of the first unfinished record, as its batch says. It is zero
	// if there is none.
	Oldest time.Time `json:"-"` // JSON has no years beyond 9999, and a record may

	Blocked int64 // behind a record with their key, or behind an open transaction
	// Unread is how many offsets the broker has yet to read for their delays and keys. Their
	// records count as ready meanwhile, though they may be delayed or blocked.
	Unread int64
	// Priority is that of the ready record which comes next.
	Priority uint8
	// Limited is how many of the ready records wait for a limit of rate or concurrency.
	Limited int64
	// Offsets is how many offsets the log has used so far, also for records that are finished or deleted.
	// Only the counts for gateways have it.
	Offsets int64
	// SparedBytes is about how many bytes of finished records stay on disk only because an earlier one is unfinished.
	SparedBytes int64
	// Snoozed is how many of the delayed records their workers have snoozed.
	Snoozed int64
	// Retrying is how many of the delayed records wait for a retry.
	Retrying int64
	// CutOff is how many of the locked records had their push request cut off, and no longer count against the concurrency limit.
	CutOff int64
}

// Include adds the counts of another partition.
func (c *Counts) Include(d *Counts) {
	c.Ready += d.Ready
	c.Locked += d.Locked
	c.Delayed += d.Delayed
	c.Blocked += d.Blocked
	c.Unread += d.Unread
	c.Limited += d.Limited
	c.Dead += d.Dead
	c.Offsets += d.Offsets
	c.SparedBytes += d.SparedBytes
	c.Snoozed += d.Snoozed
	c.CutOff += d.CutOff
	c.Retrying += d.Retrying
	c.Priority = max(c.Priority, d.Priority)
	if !d.Oldest.IsZero() && (c.Oldest.IsZero() || d.Oldest.Before(c.Oldest)) {
		c.Oldest = d.Oldest
	}
}

// State is the state of a record.
type State int8

// The states, with their numbers on the wire.
const (
	Ready State = iota
	Locked
	Delayed
	Dead
	Finished
	Blocked
	Unknown // finished or dead; only a job that was looked up by its name or found by a search has it
)

func (s State) String() string {
	if s < Ready || s > Blocked {
		return "unknown"
	}
	return [...]string{"ready", "locked", "delayed", "dead", "finished", "blocked"}[s]
}

// Run is a range of consecutive records in the same state.
type Run struct {
	First, Last int64
	State       State
	Deliveries  int16     // the delivery count
	Until       time.Time // when a Locked or Delayed state ends
	Member      string    // for Locked: the member that holds the lock
	Reason      string    // why it is Dead, or for which limit a Ready one waits
	Worker      string    // who that member is, if that is known; it is not encoded
	Retrying    bool      // a Delayed run waits for a retry
	Failure     string    // its last error, if the Listing includes errors
	Detail      string    // another wording of that error, which searches also read
}

// Tags of a Run.
const (
	tagRetrying = 0 // empty
	tagFailure  = 1 // the text
	tagDetail   = 2 // the text
)

// Listing chooses the runs of a View. Errors can quote a job's contents, so they are only for users who may read the
// topic. Release 0.6 treats every Listing as WithoutErrors.
type Listing int8

// The listings, with their numbers between nodes.
const (
	WithoutErrors Listing = iota
	WithErrors
	// OnlyFailed is WithErrors without the records that have never been delivered.
	OnlyFailed
)

// Look asks for a View of each partition of a group. Each lists no more than runs ranges of
// records, from the offset from on.
func Look(group *kmsg.Tags, from int64, runs int32) {
	group.Set(tagFrom, binary.BigEndian.AppendUint64(nil, uint64(from)))
	group.Set(tagMost, binary.BigEndian.AppendUint32(nil, uint32(runs)))
}

// AcceptPartial says that the caller would rather have an error for a partition without a leader than
// wait for one.
func AcceptPartial(group *kmsg.Tags) { group.Set(tagPartial, []byte{0}) }

// AcceptsPartial reports whether AcceptPartial was called.
func AcceptsPartial(group *kmsg.Tags) (accepts bool) {
	group.Each(func(tag uint32, _ []byte) { accepts = accepts || tag == tagPartial })
	return accepts
}

// Looks reads what Look has set. ok is false if Look was not called.
func Looks(group *kmsg.Tags) (from int64, runs int32, ok bool) {
	group.Each(func(tag uint32, value []byte) {
		switch {
		case tag == tagFrom && len(value) == 8:
			from, ok = int64(binary.BigEndian.Uint64(value)), true
		case tag == tagMost && len(value) == 4:
			runs, ok = int32(binary.BigEndian.Uint32(value)), true
		}
	})
	return max(from, 0), min(max(runs, 0), MostRuns), ok
}

// countsBytes is the size of the field tagCounts.
const countsBytes = 5 * 8

// SetEncoded adds a View, as Encode returns it, to a partition of the response.
func SetEncoded(partition *kmsg.Tags, view []byte) {
	if len(view) > countsBytes {
		partition.Set(tagCounts, view[:countsBytes])
		partition.Set(tagRuns, view[countsBytes:])
	}
}

// Encode returns both fields of a View.
func Encode(v View) []byte {
	b := make([]byte, 0, countsBytes+1)
	for _, n := range []int64{v.Ready, v.Locked, v.Delayed, v.Dead, millis(v.Oldest)} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	b = binary.AppendUvarint(b, uint64(len(v.Runs)+1))
	for _, r := range v.Runs {
		b = binary.BigEndian.AppendUint64(b, uint64(r.First))
		b = binary.BigEndian.AppendUint64(b, uint64(r.Last))
		b = binary.BigEndian.AppendUint16(append(b, byte(r.State)), uint16(r.Deliveries))
		b = binary.BigEndian.AppendUint64(b, uint64(millis(r.Until)))
		b = appendText(appendText(b, r.Member), r.Reason)
		b = r.appendTags(b)
	}
	// These fields were added later. They follow the runs, so that older nodes pass them on and
	// older clients ignore them.
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(v.Blocked)), uint64(v.Unread))
	b = append(appendText(b, v.Warning), v.Priority)
	if v.RetryingUnknown {
		v.Retrying = -1
	}
	for _, n := range []int64{v.Removed.Expired, v.Removed.Overflowed, v.Removed.Dropped, v.Limited, v.Offsets, v.SparedBytes, v.Snoozed, v.WaitingBytes, v.CutOff, v.Retrying} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	b = append(b, byteOf(v.Died))
	return binary.BigEndian.AppendUint64(b, uint64(v.Removed.Replaced))
}

func (r *Run) appendTags(b []byte) []byte {
	b = append(b, byteOf(r.Retrying)+byteOf(r.Failure != "")+byteOf(r.Detail != ""))
	if r.Retrying {
		b = append(b, tagRetrying, 0)
	}
	b = appendTaggedText(b, tagFailure, r.Failure)
	return appendTaggedText(b, tagDetail, r.Detail)
}

func appendTaggedText(b []byte, tag byte, text string) []byte {
	if text == "" {
		return b
	}
	b = binary.AppendUvarint(append(b, tag), uint64(len(text)))
	return append(b, text...)
}

// Decode reads what Encode returns.
func Decode(view []byte) (View, error) {
	var tags kmsg.Tags
	SetEncoded(&tags, view)
	v, ok, err := ViewOf(&tags)
	if !ok {
		err = errShort
	}
	return v, err
}

// ViewOf reads the View of a partition. ok is false if the broker sent none: it does not
// support this, or knows nothing about the group.
func ViewOf(partition *kmsg.Tags) (v View, ok bool, err error) {
	partition.Each(func(tag uint32, value []byte) {
		r := reader{binread.Reader{Rest: value}}
		switch tag {
		case tagCounts:
			ok = true
			v.Ready, v.Locked, v.Delayed, v.Dead, v.Oldest = r.int64(), r.int64(), r.int64(), r.int64(), r.time()
		case tagRuns:
			const least = 8 + 8 + 1 + 2 + 8 + 1 + 1 + 1
			n := r.uvarint() - 1
			if n < 0 || n > len(r.Rest)/least {
				r.FailShort()
				break
			}
			v.Runs = make([]Run, n)
			for i := range v.Runs {
				v.Runs[i] = r.run()
			}
			if len(r.Rest) > 0 {
				v.Blocked, v.Unread, v.Warning = r.int64(), r.int64(), r.text()
			}
			if len(r.Rest) > 0 {
				v.Priority = r.Uint8()
			}
			if len(r.Rest) > 0 {
				v.Removed, v.Limited = Removed{Expired: r.int64(), Overflowed: r.int64(), Dropped: r.int64()}, r.int64()
			}
			if len(r.Rest) > 0 {
				v.Offsets = r.int64()
			}
			if len(r.Rest) > 0 {
				v.SparedBytes = r.int64()
			}
			if len(r.Rest) > 0 {
				v.Snoozed = r.int64()
			}
			if len(r.Rest) > 0 {
				v.WaitingBytes = r.int64()
			}
			if len(r.Rest) > 0 {
				v.CutOff = r.int64()
			}
			retrying := int64(-1)
			if len(r.Rest) > 0 {
				retrying = r.int64()
			}
			v.Retrying = max(retrying, 0)
			v.RetryingUnknown = retrying < 0 && v.Delayed > 0
			if len(r.Rest) > 0 {
				v.Died = r.Uint8() != 0
			}
			if len(r.Rest) > 0 {
				v.Removed.Replaced = r.int64()
			}
		default:
			return
		}
		if r.Err != nil {
			err = errShort
		}
	})
	return v, ok, err
}

var errShort = errors.New("the broker's report about a share group is truncated")

func millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s)+1)), s...)
}

// reader reads the types of Kafka's flexible versions.
type reader struct{ binread.Reader }

func (r *reader) int64() int64 { return int64(r.Uint64()) }

func (r *reader) time() time.Time {
	if ms := r.int64(); ms != 0 {
		return time.UnixMilli(ms)
	}
	return time.Time{}
}

func (r *reader) uvarint() int {
	n := r.Uvarint()
	if n > 1<<31 {
		r.FailShort()
		return 0
	}
	return int(n)
}

func (r *reader) text() string { return string(r.Take(max(r.uvarint()-1, 0))) }

func (r *reader) run() Run {
	run := Run{First: r.int64(), Last: r.int64(), State: State(r.Uint8()), Deliveries: int16(r.Uint16()), Until: r.time(), Member: r.text(), Reason: r.text()}
	for tags := r.uvarint(); tags > 0 && r.Err == nil; tags-- {
		tag := r.uvarint()
		value := r.Take(r.uvarint())
		switch tag {
		case tagRetrying:
			run.Retrying = true
		case tagFailure:
			run.Failure = string(value)
		case tagDetail:
			run.Detail = string(value)
		}
	}
	return run
}

// LeasePrefix begins the Member of a [Run] that a worker without a connection has taken, as over HTTP.
const LeasePrefix = "lease-"
