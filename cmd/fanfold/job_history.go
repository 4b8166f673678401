package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

// errorColumnLength is how many characters of an error the table of attempts shows.
const errorColumnLength = 100

// writeHistory adds the table of a job's attempts, and then its newest stack trace. With full, it adds the complete
// error and the stack trace of every attempt instead.
func (a *app) writeHistory(out *strings.Builder, j *admin.JobInGroup, full bool) {
	attempts := j.Attempts()
	if len(attempts) == 0 {
		return
	}
	fmt.Fprintf(out, "\n%s\n", a.outStyle.heading("Attempts"))
	_ = a.attemptTable(attempts).Write(out) // a strings.Builder cannot fail
	for _, note := range j.HistoryNotes() {
		fmt.Fprintf(out, "  %s\n", note)
	}

	// The table has no room for a stack trace, a response body or any other long error.
	isCut := func(a *admin.ShownAttempt) bool { return a.Stack != "" || shortError(a) != a.Error }
	newestCut := -1
	for i := range attempts {
		if isCut(&attempts[i]) {
			newestCut = i
		}
	}
	hasMore := false
	for i := range attempts {
		attempt := &attempts[i]
		switch {
		case attempt.Error == "" && attempt.Stack == "":
		case full || i == newestCut:
			a.writeAttemptError(out, attempt)
		case isCut(attempt):
			hasMore = true
		}
	}
	if hasMore {
		fmt.Fprintln(out, "\nAdd --full to see the complete errors and stack traces of all attempts.")
	}
}

func (a *app) attemptTable(attempts []admin.ShownAttempt) *table.Table {
	t := a.newTable(table.Left("STARTED"), table.Right("DURATION"), table.Left("WORKER"), table.Left("OUTCOME"), table.Left("COUNTED"), table.Left("ERROR"))
	t.Indent = "  "
	for i := range attempts {
		attempt := &attempts[i]
		errorText := shortError(attempt)
		if attempt.Trimmed {
			errorText = strings.TrimSpace(errorText + " (trimmed)")
		}
		t.Row(cmp.Or(startText(attempt), "-"), attempt.Duration, attempt.Worker, attempt.Outcome, attempt.Counted, errorText)
		if attempt.Redriven {
			t.Row("-", "-", "-", "redriven", "-", "the job became a dead letter, and was then redriven")
		}
	}
	return t
}

func (a *app) writeAttemptError(out *strings.Builder, attempt *admin.ShownAttempt) {
	heading := "Error of the attempt at " + cmp.Or(startText(attempt), "an unknown time")
	fmt.Fprintf(out, "\n%s\n", a.outStyle.heading(heading))
	// Every line is indented, so that a worker's text cannot pass for a part of the command's own output.
	for line := range strings.Lines(strings.Trim(attempt.Error+"\n"+attempt.Stack, "\n") + "\n") {
		out.WriteString("  " + line)
	}
}

func shortError(attempt *admin.ShownAttempt) string {
	if attempt.Error == "" {
		return ""
	}
	return shortText(&attempt.Error, errorColumnLength)
}

// startText is empty if the start is not known.
func startText(attempt *admin.ShownAttempt) string {
	if attempt.Started.IsZero() {
		return ""
	}
	return attempt.Started.Format(time.DateTime)
}
