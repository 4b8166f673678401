package amqp

import (
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The reply codes. Those from 403 to 406 close a channel, and the others the connection.
const (
	noRoute            = 312
	ConnectionForced   = 320
	AccessRefused      = 403
	NotFound           = 404
	ResourceLocked     = 405
	PreconditionFailed = 406
	FrameError         = 501
	CommandInvalid     = 503
	ChannelError       = 504
	UnexpectedFrame    = 505
	ResourceError      = 506
	NotAllowed         = 530
	NotImplemented     = 540
	InternalError      = 541
)

var codeNames = map[uint16]string{
	ConnectionForced: "CONNECTION_FORCED", AccessRefused: "ACCESS_REFUSED", NotFound: "NOT_FOUND", ResourceLocked: "RESOURCE_LOCKED",
	PreconditionFailed: "PRECONDITION_FAILED", FrameError: "FRAME_ERROR", CommandInvalid: "COMMAND_INVALID", ChannelError: "CHANNEL_ERROR",
	UnexpectedFrame: "UNEXPECTED_FRAME", ResourceError: "RESOURCE_ERROR", NotAllowed: "NOT_ALLOWED", NotImplemented: "NOT_IMPLEMENTED",
	InternalError: "INTERNAL_ERROR",
}

// Error is why a method has failed. Its text begins with the name of its code, as in RabbitMQ.
type Error struct {
	Code uint16
	Text string
}

func (e *Error) Error() string { return e.Text }

func (e *Error) closesConnection() bool { return e.Code < AccessRefused || e.Code > PreconditionFailed }

func errorf(code uint16, format string, args ...any) error {
	return &Error{code, codeNames[code] + " - " + fmt.Sprintf(format, args...)}
}

var errShutdown = errorf(ConnectionForced, "broker forced connection closure with reason 'shutdown'")

func missing(kind, virtualHost, name string) error {
	return errorf(NotFound, "no %s", route.Describe(kind, virtualHost, name))
}

// unmet returns an error of package route or message as an *Error, or nil.
func unmet(err error) error {
	if err == nil {
		return nil
	}
	return errorf(PreconditionFailed, "%v", err)
}

func malformed(err error) error {
	if err == nil {
		return nil
	}
	return errorf(FrameError, "cannot decode a frame: %v", err)
}

var codeOfKind = map[queueapi.Kind]uint16{
	queueapi.Unauthenticated: AccessRefused, queueapi.Denied: AccessRefused, queueapi.NotFound: NotFound,
	queueapi.Invalid: PreconditionFailed, queueapi.Conflict: PreconditionFailed, queueapi.TooLarge: PreconditionFailed, queueapi.Full: PreconditionFailed,
	queueapi.Throttled: ResourceError,
}

// kindOf returns the kind of an error of the queue's service, or "".
func kindOf(err error) queueapi.Kind {
	if e, ok := errors.AsType[*queueapi.Error](err); ok {
		return e.Kind
	}
	return ""
}

// asError returns any error as an *Error. err must not be nil.
func asError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	code, known := codeOfKind[kindOf(err)]
	if !known {
		code = InternalError
	}
	return &Error{code, codeNames[code] + " - " + err.Error()}
}

// translate is asError for an error that may be nil.
func translate(err error) error {
	if err == nil {
		return nil
	}
	return asError(err)
}
