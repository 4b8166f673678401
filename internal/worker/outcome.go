package worker

import (
	"cmp"
	"errors"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/text/units"
)

// action is how a job is acknowledged.
type action string

const (
	jobDone        action = "done"
	jobNacked      action = "nacked"
	jobRejected    action = "rejected"
	jobSnoozed     action = "snoozed"
	jobCancelled   action = "cancelled"
	jobInterrupted action = "interrupted"
)

// outcome is what becomes of a job whose command has ended, and why.
type outcome struct {
	action action
	why    string
	delay  time.Duration // of a nacked or snoozed job; 0: the queue's own
	reason string        // in the command's words; empty: it has written none
	exit   string        // how the command has ended, such as "exit status 3"; empty: it has not run, or has succeeded
	stderr string        // the end of its standard error, if the worker has seen that

	mayBeShutdown bool // the failure is an interruption if the worker shuts down
}

// commandError is a failed command, for the job's history.
type commandError struct{ outcome *outcome }

func (e commandError) Error() string { return cmp.Or(e.outcome.reason, e.outcome.why) }

// ErrorType returns the exit status, unless that is the message already.
func (e commandError) ErrorType() string {
	if e.outcome.exit == e.Error() {
		return ""
	}
	return e.outcome.exit
}

// ErrorStack returns the end of the standard error, which the client library reports as the stack trace.
func (e commandError) ErrorStack() string { return e.outcome.stderr }

// commandFailure is a failure that a shutdown may have caused. It implements the interface of the same name in package
// client, which holds the job's verdict back for a moment without occupying a handler.
type commandFailure struct {
	error
	shutdown <-chan struct{}
	decided  func(interrupted bool)
}

// FailUnlessShutdown is called by the client library.
func (f commandFailure) FailUnlessShutdown() (shutdown <-chan struct{}, decided func(interrupted bool), failure error) {
	return f.shutdown, f.decided, f.error
}

// outcomeOf turns the end of a command into the outcome of its job. Only a failure of the job itself
// can reject it: a job is nacked if its command could not be run.
// killed says that the second signal has ended the command.
func (cfg *Config) outcomeOf(err error, timedOut, killed bool) outcome {
	failure := jobNacked
	if cfg.RejectOnFailure {
		failure = jobRejected
	}
	code, ran := exitCode(err)
	switch {
	case err == nil:
		return outcome{action: jobDone}
	case timedOut:
		return outcome{action: failure, why: "ran for longer than --time-limit"}
	case killed:
		return outcome{action: jobInterrupted, why: "ended by the second signal"}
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
	v.reason = report.reason
	if v.action == jobInterrupted {
		return
	}
	v.delay = report.delay
	if report.err != nil {
		v.why += "; " + report.err.Error()
	}
	if report.delay > 0 || report.err != nil {
		v.action = jobNacked
	}
}

// snooze applies the snooze file of a command that has ended by itself or by a shutdown, whatever its exit status.
// If the time cannot be read, the job is nacked: the command has not done it.
func (v *outcome) snooze(report jobReport) {
	switch {
	case report.snooze > 0:
		*v = outcome{action: jobSnoozed, why: "it has written to " + snoozeFile, delay: report.snooze}
	case report.unclear && v.action == jobDone:
		*v = outcome{action: jobNacked, why: "exit status 0; " + report.err.Error()}
	}
}

// stop applies the cause with which the context of a job has ended, or nil.
func (v *outcome) stop(cause error) {
	switch {
	case errors.Is(cause, client.ErrCancelled):
		*v = outcome{action: jobCancelled, why: "its command was ended"}
	case errors.Is(cause, client.ErrRanTooLong):
		*v = outcome{action: jobNacked, why: "ran for longer than the queue's --max-running-time"}
	}
}

// interrupt notes that a shutdown has turned the failure of a command into an interruption.
func (v *outcome) interrupt() {
	if v.action != jobInterrupted {
		v.action = jobInterrupted
		v.why += " during the shutdown"
	}
}

// asError returns a failure in the form that the client library takes.
func (v *outcome) asError() error {
	var err error = commandError{v}
	switch {
	case v.action == jobRejected:
		return client.Reject(err)
	case v.delay > 0:
		return client.RetryAfter(v.delay, err)
	}
	return err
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
