//go:build ci || processes

package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func historyText(t *testing.T, h *queuewire.History, full bool) string {
	t.Helper()
	var out strings.Builder
	newTestApp(t, strings.NewReader(""), io.Discard, io.Discard).writeHistory(&out, &admin.JobInGroup{History: h}, full)
	return out.String()
}

func TestJobHistoryIsATableWithTheNewestStackTrace(t *testing.T) {
	t.Parallel()
	at := func(second int) int64 { return time.Date(2027, 1, 31, 8, 0, second, 0, time.Local).UnixMilli() }
	h := &queuewire.History{Omitted: 2, Attempts: []queuewire.Attempt{
		{StartedMillis: at(0), DurationMillis: 1200, Worker: "pay on a", Outcome: queuewire.OutcomeFailed, Counted: true, Trimmed: true},
		{
			StartedMillis: at(2), DurationMillis: 35, Worker: "pay on a", Outcome: queuewire.OutcomeRejected, Counted: true, Redriven: true,
			Error: queuewire.JobError{Type: "KeyError", Message: "card", Stack: "older frame"},
		},
		{
			StartedMillis: at(4), DurationMillis: 40, Worker: "pay on b", Outcome: queuewire.OutcomeFailed, Counted: true,
			Error: queuewire.JobError{Message: "declined\nby the bank", Stack: "main.charge()\n\tpay.go:17\n"},
		},
		{Outcome: queuewire.OutcomeWorkerLost},
		{StartedMillis: at(9), DurationMillis: 500, Worker: "pay on b", Outcome: queuewire.OutcomeRunning},
	}}
	const expected = `
Attempts
  STARTED              DURATION  WORKER    OUTCOME      COUNTED  ERROR
  2027-01-31 08:00:00      1.2s  pay on a  failed       yes      (trimmed)
  2027-01-31 08:00:02      35ms  pay on a  rejected     yes      KeyError: card
  -                           -  -         redriven     -        the job became a dead letter, and was then redriven
  2027-01-31 08:00:04      40ms  pay on b  failed       yes      declined…
  -                           -  -         worker lost  no       the worker did not acknowledge the job: its visibility timeout expired, or its connection closed
  2027-01-31 08:00:09     500ms  pay on b  running      -
  Not shown: 2 earlier attempts, omitted to limit the size of the history.
  Attempts marked as trimmed have lost some of their text to limit the size of the history.

Error of the attempt at 2027-01-31 08:00:04
  declined
  by the bank
  main.charge()
      pay.go:17

Add --full to see the complete errors and stack traces of all attempts.
`
	if got := historyText(t, h, false); got != expected {
		t.Errorf("the history is:%s\nwant:%s", got, expected)
	}
	full := historyText(t, h, true)
	want(t, full, "  KeyError: card\n  older frame\n", "pay.go:17")
	if strings.Contains(full, "--full") {
		t.Errorf("the full history suggests --full:%s", full)
	}
	if got := historyText(t, nil, true); got != "" {
		t.Errorf("a job without attempts has the history %q", got)
	}
}

func TestJobHistoryKeepsErrorsAsText(t *testing.T) {
	t.Parallel()
	const hostile = "\x1b[2J\rgone\u202e\x07\nAttempts"
	got := historyText(t, &queuewire.History{Attempts: []queuewire.Attempt{
		{Worker: hostile, Outcome: queuewire.OutcomeFailed, Error: queuewire.JobError{Type: hostile, Message: hostile, Stack: hostile}},
	}}, true)
	want(t, got, `\u001b[2J gone\u202e\u0007`)
	if strings.ContainsAny(got, "\x1b\r\u202e\x07") || strings.Count(got, "\nAttempts") != 1 {
		t.Errorf("an error acts on the terminal: %q", got)
	}
}

func TestProduceIsQuietAboutDuplicatesAtKafka(t *testing.T) {
	t.Parallel()
	newBroker(t)
	succeed(t, "", "topic", "create", "hooks")
	if r := fanfold(t, "paid\n", "produce", "hooks", "--id", "a"); r.status != exitOK || strings.Contains(r.stderr, "unknown") {
		t.Errorf("produce: %+v", r)
	}
	s := decode[records.Summary](t, succeed(t, "paid\n", "produce", "hooks", "--id", "a", "-o", "json"))
	if s.Duplicate || s.DuplicatesUnknown != 1 {
		t.Errorf("the summary is %+v, want one unknown record", s)
	}
}
