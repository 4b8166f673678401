package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
)

// ShownAttempt is an attempt of a job as the command line and the console show it. Workers choose the texts, so
// control characters in them are escaped, except for the line breaks of Error and Stack.
type ShownAttempt struct {
	Started  time.Time // zero: not known
	Duration string
	Worker   string
	Outcome  string // in words, such as "worker lost"
	Counted  string // whether it counts towards the delivery limit: "yes", "no", or "-" while it runs
	Error    string
	Stack    string
	Trimmed  bool
	Redriven bool // the job was a dead letter after this attempt, and was then redriven
}

// withoutError explains the outcomes for which no worker can send an error.
var withoutError = map[queuewire.Outcome]string{
	queuewire.OutcomeWorkerLost: "the worker did not acknowledge the job: its visibility timeout expired, or its connection closed",
	queuewire.OutcomeTimedOut:   "the job exceeded the queue's maximum running time",
}

// Attempts returns the job's history, the oldest attempt first.
func (j *JobInGroup) Attempts() []ShownAttempt {
	if j.History == nil {
		return nil
	}
	shown := make([]ShownAttempt, len(j.History.Attempts))
	for i := range shown {
		shown[i] = shownAttemptOf(&j.History.Attempts[i])
	}
	return shown
}

func shownAttemptOf(a *queuewire.Attempt) ShownAttempt {
	shown := ShownAttempt{
		Duration: "-",
		Worker:   cmp.Or(printable.Line(a.Worker), "-"),
		Outcome:  strings.ReplaceAll(a.Outcome.String(), "_", " "),
		Counted:  "no",
		Error:    cmp.Or(printable.Lines(a.Error.String()), withoutError[a.Outcome]),
		Stack:    printable.Lines(a.Error.Stack),
		Trimmed:  a.Trimmed,
		Redriven: a.Redriven,
	}
	if a.StartedMillis != 0 {
		shown.Started = time.UnixMilli(a.StartedMillis)
		shown.Duration = units.FormatElapsed(units.Millis(a.DurationMillis))
	}
	if a.Counted {
		shown.Counted = "yes"
	} else if a.Outcome == queuewire.OutcomeRunning {
		shown.Counted = "-"
	}
	return shown
}

// HistoryNotes says what is missing from Attempts.
func (j *JobInGroup) HistoryNotes() (notes []string) {
	if j.History == nil {
		return nil
	}
	if n := j.History.Omitted; n > 0 {
		notes = append(notes, "Not shown: "+units.Plural(int64(n), "earlier attempt")+", omitted to limit the size of the history.")
	}
	if slices.ContainsFunc(j.History.Attempts, func(a queuewire.Attempt) bool { return a.Trimmed }) {
		notes = append(notes, "Attempts marked as trimmed have lost some of their text to limit the size of the history.")
	}
	return notes
}
