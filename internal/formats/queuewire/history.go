package queuewire

import (
	"encoding/base64"
	"encoding/binary"
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
)

// History lists the recent attempts of a job, the oldest first.
type History struct {
	Attempts []Attempt `json:"attempts"`
	// Omitted is how many earlier attempts were dropped to keep the history within its limits.
	Omitted int `json:"omitted,omitempty"`
}

// Limits of a History.
const (
	MaxAttempts = 20
	// MaxHistoryBytes limits the packed form, so that the header of a dead letter has at most 4 KiB.
	MaxHistoryBytes = 3 << 10
	// shortMessageBytes is what remains of the error messages of older attempts in a full history.
	shortMessageBytes = 100
)

// PackedHistory is a History as it is stored. The empty string is a history without attempts. Numbers are varints,
// and a text follows its length.
//
//	omitted attempts
//	for each attempt:
//	  a byte: the outcome in bits 0 to 3, then counted, trimmed, redriven, and whether texts follow
//	  start in milliseconds, less that of the attempt before; signed
//	  duration in milliseconds
//	  texts: worker, error type, error message, stack trace
type PackedHistory string

const (
	attemptOutcome = 1<<4 - 1
	attemptCounted = 1 << (3 + iota)
	attemptTrimmed
	attemptRedriven
	attemptTexts
)

// Pack trims the history to its limits, and returns it in packed form. Older attempts first lose their stack traces,
// then most of their error messages, and are then dropped. The texts of each attempt must be within their limits.
func (h *History) Pack() PackedHistory {
	if len(h.Attempts) == 0 {
		return ""
	}
	for len(h.Attempts) > MaxAttempts {
		h.dropOne()
	}
	var buffer [MaxHistoryBytes]byte
	packed := h.appendTo(buffer[:0])
	for len(packed) > MaxHistoryBytes && len(h.Attempts) > 1 {
		if !h.trimOne() {
			h.dropOne()
		}
		packed = h.appendTo(packed[:0])
	}
	return PackedHistory(packed)
}

// trimOne shortens the oldest attempt that has a stack trace, or else a long message. The newest attempt stays whole.
func (h *History) trimOne() bool {
	older := h.Attempts[:len(h.Attempts)-1]
	if i := slices.IndexFunc(older, func(a Attempt) bool { return a.Error.Stack != "" }); i >= 0 {
		older[i].Error.Stack = ""
		older[i].Trimmed = true
		return true
	}
	if i := slices.IndexFunc(older, func(a Attempt) bool { return len(a.Error.Message) > shortMessageBytes }); i >= 0 {
		older[i].Error.Message = ClipMiddle(older[i].Error.Message, shortMessageBytes)
		older[i].Trimmed = true
		return true
	}
	return false
}

// dropOne omits the oldest attempt that did not count, or else the oldest one. A job may be snoozed or interrupted very
// often, and that must not push its errors out.
func (h *History) dropOne() {
	older := h.Attempts[:len(h.Attempts)-1]
	i := max(0, slices.IndexFunc(older, func(a Attempt) bool { return !a.Counted }))
	h.Attempts = slices.Delete(h.Attempts, i, i+1)
	h.Omitted++
}

// Abridge reduces the history to the times and the outcome of its newest attempt, which take about a dozen bytes.
func (h *History) Abridge() {
	if len(h.Attempts) == 0 {
		return
	}
	h.Omitted += len(h.Attempts) - 1
	h.Attempts = h.Attempts[len(h.Attempts)-1:]
	last := &h.Attempts[0]
	last.Trimmed = last.Trimmed || last.hasTexts()
	last.Worker = ""
	last.Error = JobError{}
}

func (a *Attempt) hasTexts() bool { return a.Worker != "" || a.Error != JobError{} }

func (h *History) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(h.Omitted))
	previous := int64(0)
	for i := range h.Attempts {
		a := &h.Attempts[i]
		flags := byte(a.Outcome) & attemptOutcome
		flags |= byteOf(a.Counted) * attemptCounted
		flags |= byteOf(a.Trimmed) * attemptTrimmed
		flags |= byteOf(a.Redriven) * attemptRedriven
		flags |= byteOf(a.hasTexts()) * attemptTexts
		b = append(b, flags)
		b = binary.AppendVarint(b, a.StartedMillis-previous)
		b = binary.AppendUvarint(b, uint64(a.DurationMillis))
		previous = a.StartedMillis
		if !a.hasTexts() {
			continue
		}
		for _, text := range [...]string{a.Worker, a.Error.Type, a.Error.Message, a.Error.Stack} {
			b = binary.AppendUvarint(b, uint64(len(text)))
			b = append(b, text...)
		}
	}
	return b
}

// Unpack returns the history. ok is false if it is damaged or exceeds a limit. That can happen to the history of
// a dead letter, because any client can write any header.
func (p PackedHistory) Unpack() (h History, ok bool) {
	if p == "" || len(p) > MaxHistoryBytes {
		return History{}, p == ""
	}
	r := binread.Reader{Rest: []byte(p)}
	text := func(limit int) string { return ClipMiddle(string(r.Take(r.Bound(r.Uvarint(), 1))), limit) }
	h.Omitted = int(min(r.Uvarint(), math.MaxInt32))
	started := int64(0)
	for len(r.Rest) > 0 && len(h.Attempts) < MaxAttempts {
		flags := r.Uint8()
		started += r.Varint()
		a := Attempt{
			StartedMillis:  started,
			DurationMillis: int64(min(r.Uvarint(), uint64(MaxRan.Milliseconds()))),
			Outcome:        Outcome(flags & attemptOutcome),
			Counted:        flags&attemptCounted != 0,
			Trimmed:        flags&attemptTrimmed != 0,
			Redriven:       flags&attemptRedriven != 0,
		}
		if flags&attemptTexts != 0 {
			a.Worker = text(MaxWorkerBytes)
			a.Error.Type = text(MaxErrorTypeBytes)
			a.Error.Message = text(MaxErrorMessageBytes)
			a.Error.Stack = text(MaxStackBytes)
		}
		h.Attempts = append(h.Attempts, a)
	}
	if r.Err != nil || len(r.Rest) > 0 || len(h.Attempts) == 0 {
		return History{}, false
	}
	return h, true
}

// DeadHistory is the header in which a dead letter carries its job's history, in base64. It is not one of the job's
// headers: Fanfold's gateways and libraries remove it before they deliver a record to a worker.
const DeadHistory = DeadPrefix + "history"

// Header returns the value of the DeadHistory header.
func (p PackedHistory) Header() []byte { return base64.StdEncoding.AppendEncode(nil, []byte(p)) }

// HistoryOfHeader reads the value of the DeadHistory header. The result is empty if the value is not base64, or too long.
func HistoryOfHeader(value []byte) PackedHistory {
	if len(value) > base64.StdEncoding.EncodedLen(MaxHistoryBytes) {
		return ""
	}
	packed, err := base64.StdEncoding.AppendDecode(nil, value)
	if err != nil {
		return ""
	}
	return PackedHistory(packed)
}

// RedrivenHistory is the history of a dead letter, with the offset that its job has after the redrive.
type RedrivenHistory struct {
	Offset  int64
	History PackedHistory
}
