package sqs

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func badRequest(code, jsonType string) *aws.Kind {
	return &aws.Kind{Status: http.StatusBadRequest, Code: code, Type: jsonType}
}

const codePrefix = "AWS.SimpleQueueService."

func prefixed(name string) *aws.Kind { return badRequest(codePrefix+name, name) }

// The errors of SQS.
var (
	batchEntryIDsNotDistinct = prefixed("BatchEntryIdsNotDistinct")
	batchRequestTooLong      = prefixed("BatchRequestTooLong")
	emptyBatchRequest        = prefixed("EmptyBatchRequest")
	invalidBatchEntryID      = prefixed("InvalidBatchEntryId")
	queueDeletedRecently     = prefixed("QueueDeletedRecently")
	tooManyEntries           = prefixed("TooManyEntriesInBatchRequest")
	unsupportedOperation     = prefixed("UnsupportedOperation")

	invalidAttributeName   = badRequest("InvalidAttributeName", "")
	invalidAttributeValue  = badRequest("InvalidAttributeValue", "")
	invalidMessageContents = badRequest("InvalidMessageContents", "")
	invalidValue           = aws.InvalidParameterValue
	missingParameter       = badRequest("MissingParameter", "MissingRequiredParameterException")
	queueDoesNotExist      = badRequest(codePrefix+"NonExistentQueue", "QueueDoesNotExist")
	queueNameExists        = badRequest("QueueAlreadyExists", "QueueNameExists")
	receiptHandleIsInvalid = badRequest("ReceiptHandleIsInvalid", "")
	requestThrottled       = badRequest("RequestThrottled", "")

	overLimit        = &aws.Kind{Status: http.StatusForbidden, Code: "OverLimit"}
	purgeInProgress  = &aws.Kind{Status: http.StatusForbidden, Code: codePrefix + "PurgeQueueInProgress", Type: "PurgeQueueInProgress"}
	resourceNotFound = &aws.Kind{Status: http.StatusNotFound, Code: "ResourceNotFoundException"}
)

// ErrNoQueue says that there is no queue of a name.
var ErrNoQueue = queueDoesNotExist.Errorf("The specified queue does not exist.")

// errorKinds translates the errors of package queueapi.
var errorKinds = aws.Service{Errors: map[queueapi.Kind]*aws.Kind{
	queueapi.Invalid: invalidValue, queueapi.TooLarge: invalidValue, queueapi.Conflict: unsupportedOperation,
	queueapi.Denied: aws.AccessDenied, queueapi.NotFound: queueDoesNotExist, queueapi.Throttled: requestThrottled, queueapi.Full: overLimit,
}}

// kindOf returns the kind of an error of package queueapi, or "".
func kindOf(err error) queueapi.Kind {
	if e, ok := errors.AsType[*queueapi.Error](err); ok {
		return e.Kind
	}
	return ""
}

func missing(parameter string) error {
	return missingParameter.Errorf("The request must contain the parameter %s.", parameter)
}

func invalid(value any, parameter, reason string, args ...any) error {
	return invalidValue.Errorf("Value %.300s for parameter %s is invalid. Reason: %s", fmt.Sprint(value), parameter, fmt.Sprintf(reason, args...))
}

// number returns a parameter within its range, or otherwise if it is not given.
func number(p aws.Params, name string, otherwise, least, most int) (int, error) {
	n, given := p.Int(name)
	switch {
	case !given:
		return otherwise, nil
	case n < least || n > most:
		return 0, invalid(n, name, "Must be between %d and %d, if provided.", least, most)
	}
	return n, nil
}
