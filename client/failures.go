package client

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Fail ends the attempt with an error, for programs that use a [Receiver]. Unlike [Message.Release], it records the
// error's type and stack trace in the job's [History]. An error of [Reject], [RetryAfter] or [Snooze] means the same
// as in a [Handler]. After any other error the message is retried after the queue's backoff.
func (m *Message) Fail(err error) { m.decide(verdictOf(usableError(err))) }

// usableError returns an error of the program, or a substitute if one of its methods panics. That is common for a nil
// pointer which was returned as an error. The library, loggers and tracers call those methods outside the handler, where
// a panic would end the process.
func usableError(err error) (usable error) {
	if err == nil {
		return nil
	}
	defer func() {
		if cause := recover(); cause != nil {
			usable = &brokenError{typeName: fmt.Sprintf("%T", err), text: describeBroken(err, cause)}
		}
	}()
	_ = err.Error()
	verdictOf(err)
	errorType(err)
	return err
}

// brokenError stands for an error whose methods panic.
type brokenError struct{ typeName, text string }

func (e *brokenError) Error() string { return e.text }

func (e *brokenError) ErrorType() string { return e.typeName }

func describeBroken(err error, cause any) string {
	if isNilPointer(err) {
		return fmt.Sprintf("the error is a nil %T, which is not equal to nil; return a plain nil for success", err)
	}
	return fmt.Sprintf("%s (a method of this error has panicked: %s)", textOf(err), textOf(cause))
}

func isNilPointer(err error) bool {
	v := reflect.ValueOf(err)
	return v.Kind() == reflect.Pointer && v.IsNil()
}

// verdictOf returns what an error says about its message.
func verdictOf(err error) verdict {
	v := verdict{kind: release, reason: fmt.Sprint(err)}
	var later postponed
	var put snoozing
	switch {
	case errors.As(err, new(rejection)):
		v.kind = reject
	case errors.As(err, &put):
		return snoozeFor(put.delay)
	case errors.As(err, &later):
		v.delay = later.delay
	}
	v.failure = describeError(err, v.reason)
	return v
}

// describeError returns an error for the job's history, or nil if its text says everything. The type is that of the
// outermost error that is more than a wrapper. The stack trace is that of the innermost error that has one.
func describeError(err error, text string) *queuewire.JobError {
	if p, ok := errors.AsType[*panicked](err); ok {
		return &p.details
	}
	details := queuewire.JobError{Message: text}
	for ; err != nil && !isNilPointer(err); err = errors.Unwrap(err) {
		if details.Type == "" {
			details.Type = typeOf(err)
		}
		if stack := stackOf(err); stack != "" {
			details.Stack = stack
		}
	}
	if details.Type == "" && details.Stack == "" {
		return nil
	}
	return &details
}

// typeOf returns the type of an error, or "" if that says nothing about the cause.
func typeOf(err error) string {
	switch named := any(err).(type) {
	case interface{ ErrorType() string }:
		return named.ErrorType()
	case rejection, postponed:
		return ""
	}
	name := fmt.Sprintf("%T", err)
	if strings.HasPrefix(name, "*errors.") || strings.HasPrefix(name, "*fmt.") {
		return ""
	}
	return name
}

// stackOf returns the stack trace that an error names, or else what it prints with %+v beyond its text. By the
// convention of github.com/pkg/errors, that is its stack trace.
func stackOf(err error) string {
	if named, ok := any(err).(interface{ ErrorStack() string }); ok {
		return trimStack(named.ErrorStack())
	}
	if _, formats := any(err).(fmt.Formatter); !formats {
		return ""
	}
	stack := strings.TrimPrefix(fmt.Sprintf("%+v", err), fmt.Sprint(err)) // Error panics if err wraps a nil pointer
	if !strings.Contains(stack, "\n\t") {                                 // a wrapper that only adds a message has no frames
		return ""
	}
	return trimStack(stack)
}

// ownFrames begins the names of this package's functions in a stack trace.
var ownFrames = reflect.TypeFor[Client]().PkgPath() + "."

// trimStack removes the frames that called the handler, and keeps as many of the innermost ones as a broker stores.
func trimStack(stack string) string {
	stack, _, _ = strings.Cut(stack, "\n"+ownFrames+"(*Client).handle")
	stack = strings.TrimSpace(stack)
	if len(stack) <= queuewire.MaxStackBytes {
		return stack
	}
	stack = stack[:queuewire.MaxStackBytes]
	if end := strings.LastIndexByte(stack, '\n'); end > 0 {
		return stack[:end]
	}
	return stack
}
