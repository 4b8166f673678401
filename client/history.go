package client

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// History lists the recent attempts of a job.
type History struct {
	Attempts []Attempt // the oldest first
	Omitted  int       // how many earlier attempts the broker has dropped to limit the history's size
}

// Attempt is one delivery of a job to a worker.
type Attempt struct {
	Started  time.Time // zero if it is not known
	Duration time.Duration
	Worker   string // such as "mailer on web-3"
	// Outcome is failed, rejected, snoozed, interrupted, worker_lost or timed_out, or running if the attempt has not
	// ended. Later releases may add others.
	Outcome string
	// Counted says that the attempt counts towards [QueueOptions.MaxDeliveries].
	Counted bool
	Error   AttemptError
	// Trimmed says that the broker has removed or shortened texts of the attempt to limit the history's size.
	Trimmed bool
	// Redriven says that the job became a dead letter after this attempt, and was then redriven.
	Redriven bool
}

// AttemptError is the error that a worker has reported. Any of its fields may be empty.
//
// For a Go handler, Type is the Go type of the error, or the result of its method ErrorType() string if it has one.
// Stack is the stack trace of a panic, or what the error prints with %+v beyond its text.
type AttemptError struct {
	Type    string
	Message string
	Stack   string
}

// hasUnreportedAttempt reports whether an attempt since the last redrive has counted without its worker's verdict.
func (h *History) hasUnreportedAttempt() (found bool) {
	if h == nil {
		return false
	}
	for _, a := range h.Attempts {
		found = !a.Redriven && (found || a.Counted && (a.Outcome == "timed_out" || a.Outcome == "worker_lost"))
	}
	return found
}

func historyOf(w *queuewire.History) *History {
	if w == nil {
		return nil
	}
	h := &History{Omitted: w.Omitted}
	for _, from := range w.Attempts {
		a := Attempt{
			Duration: time.Duration(from.DurationMillis) * time.Millisecond,
			Worker:   from.Worker,
			Outcome:  from.Outcome.String(),
			Counted:  from.Counted,
			Error:    AttemptError(from.Error),
			Trimmed:  from.Trimmed,
			Redriven: from.Redriven,
		}
		if from.StartedMillis != 0 {
			a.Started = time.UnixMilli(from.StartedMillis)
		}
		h.Attempts = append(h.Attempts, a)
	}
	return h
}
