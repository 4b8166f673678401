package queueapi

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/protocol"
)

// Kind classifies an error by what the caller can do about it. Gateways translate it into their own errors. The
// values are part of the HTTP API.
type Kind string

// The kinds.
const (
	Invalid         Kind = "invalid"         // the request is invalid
	Unauthenticated Kind = "unauthenticated" // authentication failed
	Denied          Kind = "denied"          // a permission is missing
	NotFound        Kind = "not_found"
	Conflict        Kind = "conflict"     // the queue's state or configs do not allow the call
	Outdated        Kind = "outdated"     // a definition has changed since it was read; only Define returns it
	LeaseEnded      Kind = "lease_ended"  // the caller no longer holds the job
	Finished        Kind = "finished"     // replaces LeaseEnded for an Exact outcome if the job will not be redelivered
	RanTooLong      Kind = "ran_too_long" // the delivery exceeded the queue's maximum running time
	Cancelled       Kind = "cancelled"    // an operator cancelled the job while the caller held it
	TooLarge        Kind = "too_large"
	Throttled       Kind = "throttled"   // a quota or a limit is reached; nothing was done
	Full            Kind = "queue_full"  // a queue on the topic is at its length limit; the message is not stored
	Unavailable     Kind = "unavailable" // repeat the call; a change may have been made already
)

// EndsWork reports whether the caller must stop working on the job of its receipt.
func (k Kind) EndsWork() bool { return k == LeaseEnded || k == RanTooLong || k == Cancelled }

// Error describes a failed call.
type Error struct {
	Kind       Kind
	Text       string        // the message, including what to do
	RetryAfter time.Duration // for Throttled; 0: not known
	DiskFull   bool          // for Unavailable: a message is not stored because there is no space

	Code   *kerr.Error     // the Kafka error code; may be nil
	Cause  queuewire.Cause // may be empty
	Others []Queue         // for NotFound: the queues with the same topic or group
}

func (e *Error) Error() string { return e.Text }

func errorf(kind Kind, format string, args ...any) error {
	return &Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

func refusal(code *kerr.Error, cause queuewire.Cause, format string, args ...any) error {
	return &Error{Kind: kinds[code], Text: fmt.Sprintf(format, args...), Code: code, Cause: cause}
}

func noQueue(q Queue) error {
	return refusal(kerr.GroupIDNotFound, "", "there is no %s; create it first", q)
}

// kinds maps Kafka error codes to kinds.
var kinds = map[*kerr.Error]Kind{
	kerr.SaslAuthenticationFailed: Unauthenticated,

	kerr.TopicAuthorizationFailed: Denied, kerr.GroupAuthorizationFailed: Denied, kerr.ClusterAuthorizationFailed: Denied,

	kerr.UnknownTopicOrPartition: NotFound, kerr.UnknownTopicID: NotFound, kerr.GroupIDNotFound: NotFound,

	kerr.InvalidRequest: Invalid, kerr.InvalidConfig: Invalid, kerr.InvalidRecord: Invalid, kerr.InvalidTimestamp: Invalid,
	kerr.InvalidTopicException: Invalid, kerr.InvalidGroupID: Invalid, kerr.InvalidPartitions: Invalid,
	kerr.InvalidReplicationFactor: Invalid,

	kerr.NonEmptyGroup: Conflict, kerr.TopicDeletionDisabled: Conflict, kerr.PolicyViolation: Conflict, kerr.OffsetOutOfRange: Conflict,

	kerr.InvalidUpdateVersion: Outdated, kerr.ResourceNotFound: NotFound,

	kerr.InvalidRecordState: LeaseEnded,
	kerr.MessageTooLarge:    TooLarge, kerr.RecordListTooLarge: TooLarge,
	kerr.ThrottlingQuotaExceeded: Throttled,
}

// classify is ErrorOf for an error that may be nil.
func classify(err error, otherwise Kind) error {
	if err == nil {
		return nil
	}
	return ErrorOf(err, otherwise)
}

// ErrorOf converts an error to an *Error. If the kind cannot be derived from err, it is set to otherwise.
func ErrorOf(err error, otherwise Kind) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	code, _ := errors.AsType[*kerr.Error](err)
	text := err.Error()
	if e, ok := errors.AsType[*protocol.Error](err); ok {
		code, text = e.Code, e.Message
	}
	kind, known := kinds[code]
	switch {
	case known:
	case errors.Is(err, lease.ErrFinished):
		kind = Finished
	case errors.Is(err, lease.ErrRanTooLong):
		kind = RanTooLong
	case errors.Is(err, lease.ErrCancelled):
		kind = Cancelled
	case errors.Is(err, lease.ErrAllLocked):
		kind = Full
	case code != nil && code.Retriable:
		kind = Unavailable
	default:
		kind = otherwise
	}
	return &Error{Kind: kind, Text: text, Code: code, Cause: queuewire.CauseOf(err)}
}
