package lease

import (
	"encoding/binary"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// The bodies of the calls. docs/peer-protocol.md describes them.

// The bits of the byte that is the body of a Take request.
const (
	takeSameKey   = 1 << iota // see Take.SameKey
	takeAnyway                // even if another partition has more urgent jobs
	takeThorough              // see Take.Thorough
	takeAgain                 // if the lease has jobs already, it gets those
	takeOnlyAgain             // and no others
)

// answerAllLocked is the Number of the answer to a thorough take, if no more jobs may be locked.
const answerAllLocked = -1

// The Number of a Settle request has the verdict in its lowest byte. Then come these bits, and from
// bit 16 on the delivery of the receipts, if they are Exact.
const (
	settleExact = 1 << (8 + iota)
	settleLate
)

func settleNumber(o Outcome, deliveries int16) int64 {
	n := int64(o.Verdict)
	if o.Exact {
		n |= settleExact | int64(deliveries)<<16
	}
	if o.Late {
		n |= settleLate
	}
	return n
}

func settleTerms(number int64) share.Terms {
	if number&settleExact == 0 {
		return share.Terms{}
	}
	return share.Terms{Deliveries: int16(number >> 16), Late: number&settleLate != 0, Longest: queuewire.MaxLock}
}

func takeFlags(body string) byte {
	if body == "" {
		return 0
	}
	return body[0]
}

// appendJob appends a record to the answer of a take.
func appendJob(b []byte, h *record.Header, r *record.Record, deliveries int16) []byte {
	b = binary.AppendVarint(binary.AppendVarint(b, h.RecordOffset(r)), h.RecordTimestamp(r))
	b = append(binary.BigEndian.AppendUint16(b, uint16(deliveries)), byteOf(h.TimestampType() == record.LogAppendTime))
	b = binary.AppendUvarint(appendBytes(appendBytes(b, r.Key), r.Value), uint64(len(r.Headers)))
	for _, header := range r.Headers {
		b = appendBytes(appendBytes(b, header.Key), header.Value)
	}
	return b
}

// parseJobs reads the answer of a take. The jobs share its memory.
func parseJobs(b []byte) ([]Job, error) {
	var jobs []Job
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	for len(r.Rest) > 0 {
		j := Job{Offset: r.Varint(), Timestamp: r.Varint(), Deliveries: int16(r.Uint16()), AppendTime: r.Uint8() == 1}
		j.Key, j.Value = readBytes(&r), readBytes(&r)
		headers := r.Bound(r.Uvarint(), 2)
		j.Headers = slices.Grow(j.Headers, headers)
		for range headers {
			j.Headers = append(j.Headers, record.RecordHeader{Key: readBytes(&r), Value: readBytes(&r)})
		}
		jobs = append(jobs, j)
	}
	return jobs, r.Err
}

func byteOf(yes bool) byte {
	if yes {
		return 1
	}
	return 0
}

// appendBytes appends the length plus one, or 0 for nil, and the bytes.
func appendBytes(b, p []byte) []byte {
	if p == nil {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(p))+1), p...)
}

func readBytes(r *binread.Reader) []byte {
	if n := r.Uvarint(); n > 0 {
		return r.Take(r.Bound(n-1, 1))
	}
	return nil
}

// settleBody returns the body of a Settle request.
func settleBody(offsets []int64, reason string) string {
	return string(append(appendOffsets(nil, offsets), reason...))
}

func parseSettleBody(body string) (offsets []int64, reason string, err error) {
	r := binread.Reader{Rest: []byte(body), Short: peercall.ErrMalformed}
	offsets = readOffsets(&r)
	return offsets, string(r.Rest), r.Err
}

// holdBody returns the body of a Hold request.
func holdBody(settlements []Settlement, d Demand) string {
	b, last := make([]byte, 0, 16+2*len(settlements)), int64(0)
	b = binary.AppendVarint(binary.AppendUvarint(b, uint64(d.Consumers)), d.Priority)
	for _, s := range settlements {
		b, last = append(binary.AppendVarint(b, s.Offset-last), byte(s.Verdict)), s.Offset
	}
	return string(b)
}

func parseHoldBody(body string) ([]Settlement, Demand, error) {
	r, last := binread.Reader{Rest: []byte(body), Short: peercall.ErrMalformed}, int64(0)
	d := Demand{Consumers: int(min(r.Uvarint(), MaxHeld)), Priority: r.Varint()}
	settlements := make([]Settlement, 0, len(body)/2)
	for len(r.Rest) > 0 {
		last += r.Varint()
		settlements = append(settlements, Settlement{Place{Offset: last}, Verdict(r.Uint8())})
	}
	return settlements, d, r.Err
}

func parseHoldAnswer(b []byte) (lost []int64, jobs []Job, err error) {
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	if lost = readOffsets(&r); r.Err != nil {
		return nil, nil, r.Err
	}
	jobs, err = parseJobs(r.Rest)
	return lost, jobs, err
}

func appendOffsets(b []byte, offsets []int64) []byte {
	b = binary.AppendUvarint(b, uint64(len(offsets)))
	for _, offset := range offsets {
		b = binary.AppendVarint(b, offset)
	}
	return b
}

func readOffsets(r *binread.Reader) []int64 {
	offsets := make([]int64, r.Bound(r.Uvarint(), 1))
	for i := range offsets {
		offsets[i] = r.Varint()
	}
	return offsets
}
