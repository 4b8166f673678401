package worker

import (
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// action is how a job is acknowledged.
type action string

const (
	jobDone     action = "done"
	jobNacked   action = "nacked"
	jobRejected action = "rejected"
)

// outcome is what becomes of a job whose command has ended, and why.
type outcome struct {
	action action
	why    string
	delay  time.Duration // of a nacked job; 0: the queue's own
	reason string        // in the command's words; empty: it has written none
}

// outcomeOf turns the end of a command into the outcome of its job. Only a failure of the job itself
// can reject it: a job is nacked if its command was killed or could not be run.
func (cfg *Config) outcomeOf(err error, timedOut, killed bool) outcome {
	failure := jobNacked
	if cfg.RejectOnFailure {
		failure = jobRejected
	}
	code, ran := exitCode(err)
	switch {
	case err == nil:
		return outcome{action: jobDone}
	case killed:
		return outcome{action: jobNacked, why: "ended by the second signal"}
	case timedOut:
		return outcome{action: failure, why: "ran for longer than --time-limit"}
	case !ran, code == exitNotFound, code == exitNotAllowed, code == exitTryLater:
		return outcome{action: jobNacked, why: err.Error()}
	}
	return outcome{action: failure, why: err.Error()}
}

// add applies what the command has written into its files. A job with a delay is nacked, not
// rejected. So is a job whose files cannot be read, because they may hold a delay.
func (v *outcome) add(report jobReport) {
	if v.action == jobDone {
		return
	}
	v.delay, v.reason = report.delay, report.reason
	if report.err != nil {
		v.why += "; " + report.err.Error()
	}
	if report.delay > 0 || report.err != nil {
		v.action = jobNacked
	}
}

func (v *outcome) text() string {
	text := v.why
	if v.reason != "" {
		text += ": " + v.reason
	}
	text += "; " + string(v.action)
	if v.delay > 0 {
		text += " for " + units.FormatMillis(v.delay.Milliseconds())
	}
	return text
}
