package aws

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Kind is a kind of error, as programs tell them apart.
type Kind struct {
	Status int
	Code   string // in XML, and in the header x-amzn-query-error
	// Type is __type in JSON, by which SDKs choose their exception. If it is empty, it is Code. Without
	// a "#" it belongs to SQS.
	Type string
}

// The kinds that SQS and SNS share.
var (
	AccessDenied               = &Kind{http.StatusForbidden, "AccessDenied", common + "AccessDeniedException"}
	IncompleteSignature        = &Kind{http.StatusBadRequest, "IncompleteSignature", common + "IncompleteSignatureException"}
	InvalidAction              = &Kind{http.StatusBadRequest, "InvalidAction", common + "UnknownOperationException"}
	InvalidClientTokenID       = &Kind{http.StatusForbidden, "InvalidClientTokenId", common + "UnrecognizedClientException"}
	InvalidParameterValue      = &Kind{http.StatusBadRequest, "InvalidParameterValue", "InvalidParameterValueException"}
	MalformedQueryString       = &Kind{http.StatusBadRequest, "MalformedQueryString", ""}
	MissingAuthenticationToken = &Kind{http.StatusForbidden, "MissingAuthenticationToken", common + "MissingAuthenticationTokenException"}
	RequestEntityTooLarge      = &Kind{http.StatusRequestEntityTooLarge, "RequestEntityTooLarge", common + "RequestEntityTooLargeException"}
	Serialization              = &Kind{http.StatusBadRequest, "MalformedInput", common + "SerializationException"}
	ServiceUnavailable         = &Kind{http.StatusServiceUnavailable, "ServiceUnavailable", common + "ServiceUnavailableException"}
	SignatureDoesNotMatch      = &Kind{http.StatusForbidden, "SignatureDoesNotMatch", common + "InvalidSignatureException"}
)

const common = "com.amazon.coral.service#"

// Error is an error as a client gets it.
type Error struct {
	*Kind
	Message string
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an *Error of this kind.
func (k *Kind) Errorf(format string, args ...any) error {
	return &Error{k, fmt.Sprintf(format, args...)}
}

// SenderFault reports whether the request is to blame.
func (k *Kind) SenderFault() bool { return k.Status < http.StatusInternalServerError }

func (k *Kind) fault() string {
	if k.SenderFault() {
		return "Sender"
	}
	return "Receiver"
}

func (k *Kind) jsonType() string {
	switch {
	case k.Type == "":
		return "com.amazonaws.sqs#" + k.Code
	case !strings.Contains(k.Type, "#"):
		return "com.amazonaws.sqs#" + k.Type
	}
	return k.Type
}

// ErrorOf returns any error as a client of the service gets it.
func (s *Service) ErrorOf(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if e, ok := errors.AsType[*queueapi.Error](err); ok && s.Errors[e.Kind] != nil {
		return &Error{s.Errors[e.Kind], e.Text}
	}
	return &Error{ServiceUnavailable, err.Error()}
}
