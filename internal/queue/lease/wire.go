package lease

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// The bodies of the calls. docs/internals/peer-protocol.md describes them.

// The flags of a job in the answer of a take. Release 0.5 knows only the first, and so is sent no others.
const (
	jobAppendTime = 1 << iota
	jobUncounted  // a byte each with Job.Uncounted and Job.Losses follows
	jobHistory    // Job.History follows the headers
)

// appendJob appends a record to the answer of a take. The history of a dead letter is not a header of the job,
// because push would forward it, and workers would copy it into new jobs. It is sent apart, and only with histories.
func appendJob(b []byte, h *record.Header, r *record.Record, d share.Delivery, histories bool) []byte {
	headers := r.Headers
	var history []byte
	if i := slices.IndexFunc(headers, isHistory); i >= 0 {
		if histories {
			history = headers[i].Value
		}
		headers = slices.DeleteFunc(slices.Clone(headers), isHistory)
	}
	b = binary.AppendVarint(binary.AppendVarint(b, h.RecordOffset(r)), h.RecordTimestamp(r))
	b = binary.BigEndian.AppendUint16(b, uint16(d.Deliveries))
	flags := byteOf(h.TimestampType() == record.LogAppendTime)*jobAppendTime | byteOf(history != nil)*jobHistory
	if d.Uncounted == 0 && d.Losses == 0 {
		b = append(b, flags)
	} else {
		b = append(b, flags|jobUncounted, byte(d.Uncounted), byte(d.Losses))
	}
	b = binary.AppendUvarint(appendBytes(appendBytes(b, r.Key), r.Value), uint64(len(headers)))
	for _, header := range headers {
		b = appendBytes(appendBytes(b, header.Key), header.Value)
	}
	if history != nil {
		b = appendBytes(b, history)
	}
	return b
}

func isHistory(h record.RecordHeader) bool { return string(h.Key) == queuewire.DeadHistory }

// parseJobs reads the answer of a take. The jobs share its memory.
func parseJobs(b []byte) ([]Job, error) {
	var jobs []Job
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	for len(r.Rest) > 0 {
		j := Job{Offset: r.Varint(), Timestamp: r.Varint(), Deliveries: int16(r.Uint16())}
		flags := r.Uint8()
		j.AppendTime = flags&jobAppendTime != 0
		if flags&jobUncounted != 0 {
			j.Uncounted = int8(r.Uint8())
			j.Losses = int8(r.Uint8())
		}
		j.Key, j.Value = readBytes(&r), readBytes(&r)
		headers := r.Bound(r.Uvarint(), 2)
		j.Headers = slices.Grow(j.Headers, headers)
		for range headers {
			j.Headers = append(j.Headers, record.RecordHeader{Key: readBytes(&r), Value: readBytes(&r)})
		}
		if flags&jobHistory != 0 {
			j.History = queuewire.HistoryOfHeader(readBytes(&r))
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

// encodeVerdict returns the two fields that stand for a verdict in a Settle request. A skip is sent as a snooze with a
// flag, because that is the form which earlier releases know.
func encodeVerdict(v share.Verdict) (number int8, notStarted bool) {
	switch v {
	case share.Skip:
		return int8(share.Snooze), true
	case share.SkipInPlace:
		return int8(share.Postpone), true
	default:
		return int8(v), false
	}
}

func decodeVerdict(number int8, notStarted bool) share.Verdict {
	v := share.Verdict(number)
	switch {
	case notStarted && v == share.Snooze:
		return share.Skip
	case notStarted && v == share.Postpone:
		return share.SkipInPlace
	}
	return v
}

// settleBody returns the body of a Settle request.
func settleBody(offsets []int64, reason string) []byte {
	return append(appendOffsets(nil, offsets), reason...)
}

func parseSettleBody(body []byte) (offsets []int64, reason string, err error) {
	r := binread.Reader{Rest: body, Short: peercall.ErrMalformed}
	offsets = readOffsets(&r)
	return offsets, string(r.Rest), r.Err
}

// appendFingerprints appends what comes first in the body of a Settle request with Fingerprints.
func appendFingerprints(b []byte, fingerprints []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(fingerprints)))
	for _, f := range fingerprints {
		b = binary.BigEndian.AppendUint64(b, f)
	}
	return b
}

func cutFingerprints(body []byte) (fingerprints []uint64, rest []byte, err error) {
	r := binread.Reader{Rest: body, Short: peercall.ErrMalformed}
	fingerprints = make([]uint64, r.Bound(r.Uvarint(), 8))
	for i := range fingerprints {
		fingerprints[i] = r.Uint64()
	}
	return fingerprints, r.Rest, r.Err
}

// holdBody returns the body of a Hold request.
func holdBody(settlements []Settlement, d Demand) []byte {
	b, last := make([]byte, 0, 16+2*len(settlements)), int64(0)
	b = binary.AppendVarint(binary.AppendUvarint(b, uint64(d.Consumers)), d.Priority)
	for _, s := range settlements {
		b, last = append(binary.AppendVarint(b, s.Offset-last), byte(s.Verdict)), s.Offset
	}
	return b
}

func parseHoldBody(body []byte) ([]Settlement, Demand, error) {
	r, last := binread.Reader{Rest: body, Short: peercall.ErrMalformed}, int64(0)
	d := Demand{Consumers: int(min(r.Uvarint(), MaxHeld)), Priority: r.Varint()}
	settlements := make([]Settlement, 0, len(body)/2)
	for len(r.Rest) > 0 {
		last += r.Varint()
		settlements = append(settlements, Settlement{Place{Offset: last}, share.Verdict(r.Uint8())})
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

// packReports encodes the number of result reports, and for each one a flag that is followed by the report if it is set.
func packReports(reports []*queuewire.ResultReport) []byte {
	b := kbin.AppendCompactArrayLen(nil, len(reports))
	for _, r := range reports {
		b = kbin.AppendBool(b, r != nil)
		if r != nil {
			b = r.Append(b)
		}
	}
	return b
}

// cutReports reads what packReports has written, and returns the bytes after it.
func cutReports(b []byte) (reports []*queuewire.ResultReport, rest []byte, _ error) {
	from := kbin.Reader{Src: b}
	count := from.CompactArrayLen()
	if count < 0 || count > MaxJobs {
		return nil, nil, peercall.ErrMalformed
	}
	reports = make([]*queuewire.ResultReport, count)
	for i := range reports {
		if from.Bool() {
			reports[i] = queuewire.ReadResultReport(&from)
		}
	}
	return reports, from.Src, from.Complete()
}
