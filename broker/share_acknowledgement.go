package broker

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// acknowledgement converts an acknowledgement of a request. The text says what is wrong
// with it, and is empty if nothing is. selfPaced means that the member is Fanfold's Go library.
func acknowledgement(first, last int64, types []int8, tags *kmsg.Tags, selfPaced bool) (share.Acknowledgement, string) {
	a := share.Acknowledgement{First: first, Last: last, Verdicts: make([]share.Verdict, len(types))}
	a.Options.Interrupts = selfPaced
	wrong := ""
	var flags ackFlags
	tags.Each(func(tag uint32, value []byte) {
		switch tag {
		case queuewire.TagDelay:
			if !asDuration(value, queuewire.MaxDelay, &a.Options.Delay) {
				wrong = "a record can be held back from 0 ms to 365 days"
			}
		case queuewire.TagLock:
			if !asDuration(value, queuewire.MaxLock, &a.Options.Lock) {
				wrong = "a record can be locked from 0 ms to 12 hours"
			}
		case queuewire.TagReason:
			_, n := binary.Uvarint(value) // the schema has checked this already
			a.Options.Reason = queuewire.ClipReason(string(value[n:]))
		case queuewire.TagNotStarted:
			flags.notStarted = true
		case queuewire.TagInterrupted:
			flags.interrupted = true
		case queuewire.TagAlone:
			flags.alone = true
		case queuewire.TagNotAlone:
			flags.notAlone = true
		case queuewire.TagError:
			a.Options.Error, _, _ = queuewire.CutError(value) // the schema has checked this already
		case queuewire.TagResult:
			report := queuewire.ReadResultReport(&kbin.Reader{Src: value})
			a.Options.Result = report
			if first != last && (report.Value != "" || report.ValueError != "") {
				wrong = "an acknowledgement with a result value must be for a single record"
			}
		case queuewire.TagRan:
			if !asDuration(value, queuewire.MaxRan, &a.Options.Ran) {
				wrong = "a record can have run from 0 ms to 400 days"
			}
		case queuewire.TagTransaction:
			in := &a.Options.Transaction
			in.ID, in.Producer, in.Epoch, _ = queuewire.TransactionOf(value) // the schema has checked this already
			if in.ID == "" || len(in.ID) > queuewire.MaxTransactionalIDBytes {
				wrong = "the id of a transaction that accepts records has from 1 to 255 bytes"
			}
		}
	})
	for i, t := range types {
		a.Verdicts[i] = flags.verdict(t)
	}
	return a, wrong
}

// ackFlags are the tagged fields of an acknowledgement that refine the meaning of its types.
type ackFlags struct{ notStarted, interrupted, alone, notAlone bool }

// verdict translates an acknowledgement type of Kafka's protocol.
func (f ackFlags) verdict(ackType int8) share.Verdict {
	switch v := share.Verdict(ackType); {
	case ackType == queuewire.AcceptIn:
		return share.AckIn
	case ackType == queuewire.Snooze && f.notStarted:
		return share.Skip
	case ackType == queuewire.Snooze:
		return share.Snooze
	case v == share.Release && f.interrupted:
		return share.Interrupt
	case v == share.Release && f.notStarted:
		return share.Return
	case v == share.Extend && f.interrupted:
		return share.ExtendInShutdown
	case v == share.Extend && f.notAlone:
		return share.ExtendNotAlone
	case v == share.Extend && f.alone:
		return share.ExtendAlone
	case v >= share.Gap && v <= share.Extend:
		return v
	}
	return share.Unknown
}

// asDuration reads milliseconds. 0 becomes [share.None]. It returns false if they are out
// of range.
func asDuration(value []byte, most time.Duration, to *time.Duration) bool {
	ms := int64(binary.BigEndian.Uint64(value))
	if ms < 0 || ms > most.Milliseconds() {
		return false
	}
	if *to = time.Duration(ms) * time.Millisecond; ms == 0 {
		*to = share.None
	}
	return true
}

// acknowledge passes on what the session's member says about its records. A member that paces itself is Fanfold's
// library, which repeats refused acknowledgements in parts. Other clients would lose all of them for one stopped job.
func (s *shareSession) acknowledge(p *sharehub.Partition, acks []share.Acknowledgement, done func(error)) {
	if s.selfPaced.Load() {
		p.Acknowledge(s.key.member, acks, done)
	} else {
		p.AcknowledgeDespiteStops(s.key.member, acks, done)
	}
}
