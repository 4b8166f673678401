package queuewire

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Outcome says how an attempt ended. The numbers are stored, and the names are in JSON. What an outcome means for
// its job is decided by the table in share/outcomes.go.
type Outcome uint8

// The outcomes.
const (
	OutcomeRunning     Outcome = 0 // the attempt has not ended; this is never stored
	OutcomeSucceeded   Outcome = 1
	OutcomeFailed      Outcome = 2
	OutcomeRejected    Outcome = 3
	OutcomeSnoozed     Outcome = 4
	OutcomeInterrupted Outcome = 5 // the worker shut down in an orderly way
	OutcomeWorkerLost  Outcome = 6 // the worker's connection closed, or its lock expired
	OutcomeTimedOut    Outcome = 7 // it exceeded the queue's maximum running time
	OutcomeCancelled   Outcome = 8
	OutcomeNotStarted  Outcome = 9 // the worker returned the job without running it
)

var outcomeNames = [...]string{
	"running", "succeeded", "failed", "rejected", "snoozed", "interrupted", "worker_lost", "timed_out", "cancelled", "not_started",
}

// outcomeUnknown stands for an outcome that a later release has added.
const outcomeUnknown Outcome = 15

func (o Outcome) String() string {
	if int(o) >= len(outcomeNames) {
		return "unknown"
	}
	return outcomeNames[o]
}

// MarshalText is String.
func (o Outcome) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText accepts any name, so that a client can read the responses of a later release.
func (o *Outcome) UnmarshalText(text []byte) error {
	*o = outcomeUnknown
	if i := slices.Index(outcomeNames[:], string(text)); i >= 0 {
		*o = Outcome(i)
	}
	return nil
}

// JobError is the error with which an attempt ended. Any of its fields may be empty.
type JobError struct {
	Type    string `json:"type,omitempty"` // such as the class of an exception
	Message string `json:"message,omitempty"`
	Stack   string `json:"stack,omitempty"`
}

// The longest texts of an attempt, in bytes. Together they fit into a history with room to spare.
const (
	MaxWorkerBytes       = 120
	MaxErrorTypeBytes    = 120
	MaxErrorMessageBytes = 600
	MaxStackBytes        = 1500
)

// Clipped returns the error as valid UTF-8 within the limits.
func (e JobError) Clipped() JobError {
	return JobError{
		Type:    ClipMiddle(e.Type, MaxErrorTypeBytes),
		Message: ClipMiddle(e.Message, MaxErrorMessageBytes),
		Stack:   ClipMiddle(e.Stack, MaxStackBytes),
	}
}

// String returns the type and the message on one line.
func (e JobError) String() string {
	if e.Type == "" || e.Message == "" {
		return e.Type + e.Message
	}
	return fmt.Sprintf("%s: %s", e.Type, e.Message)
}

// cutMark stands for the text that ClipMiddle has removed.
const cutMark = " […] "

// Ellipsis ends an error text of which a partition has kept only the beginning.
const Ellipsis = "…"

// IsShortened reports whether a part of an error text has been removed.
func IsShortened(text string) bool {
	return strings.HasSuffix(text, Ellipsis) || strings.Contains(text, cutMark)
}

// ClipMiddle shortens a text to at most limit bytes of valid UTF-8. It keeps both ends, because the cause is at the
// end of a Python traceback, and at the start of a Go or JavaScript stack trace. limit must be above 10.
func ClipMiddle(text string, limit int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= limit {
		return text
	}
	half := (limit - len(cutMark)) / 2
	headEnd := half
	for !utf8.RuneStart(text[headEnd]) {
		headEnd--
	}
	tailStart := len(text) - half
	for tailStart < len(text) && !utf8.RuneStart(text[tailStart]) {
		tailStart++
	}
	return text[:headEnd] + cutMark + text[tailStart:]
}

// Attempt is one entry in the history of a job.
type Attempt struct {
	StartedMillis  int64   `json:"started,omitempty"` // since 1970; 0: not known
	DurationMillis int64   `json:"duration_ms"`
	Worker         string  `json:"worker,omitempty"` // such as "mailer on web-3"
	Outcome        Outcome `json:"outcome"`
	// Counted says that the attempt counts towards the queue's delivery limit.
	Counted bool     `json:"counted"`
	Error   JobError `json:"error,omitzero"`
	// Trimmed says that texts of the attempt were removed or shortened to keep the history within its limits.
	Trimmed bool `json:"trimmed,omitempty"`
	// Redriven says that the job was a dead letter after this attempt, and was then redriven.
	Redriven bool `json:"redriven,omitempty"`
}
