package jobs

import (
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ErrOtherTopic rejects a change that was meant for a topic that has since been replaced. The same offsets now refer to
// different records.
var ErrOtherTopic error = queuewire.Fail(kerr.PolicyViolation, "", "the topic was deleted and created again, or replaced, since it was shown; load the page again")

type explained struct {
	text  string
	cause error
}

func (e *explained) Error() string { return e.text }
func (e *explained) Unwrap() error { return e.cause }

// Explained returns an error with another text.
func Explained(text string, cause error) error { return &explained{text, cause} }

// ProtocolText returns what a broker's error means: the broker's own message if there is
// one, or else the protocol's description. It ends with the name of the code.
func ProtocolText(err error, message string) string {
	code, ok := errors.AsType[*kerr.Error](err)
	switch {
	case !ok:
		return err.Error()
	case strings.Contains(message, "("+code.Message+")"): // a broker has passed it on
		return message
	case message == "" && strings.HasPrefix(code.Description, "SASL"):
		message = code.Description
	case message == "":
		first := min(1, len(code.Description))
		message = strings.ToLower(code.Description[:first]) + code.Description[first:]
	}
	return strings.TrimSuffix(message, ".") + " (" + code.Message + ")"
}

// IsDenied reports whether an error is a refusal by the ACLs.
func IsDenied(err error) bool {
	code, _ := errors.AsType[*kerr.Error](err)
	return code == kerr.TopicAuthorizationFailed || code == kerr.GroupAuthorizationFailed || code == kerr.ClusterAuthorizationFailed
}

// Denied returns an error that names the missing permission, if err is a refusal by the ACLs. Otherwise it returns nil.
// It is for responses that have no text. The permission is written as for "acl add", such as "read topic orders".
func Denied(err error, right string) error {
	if !IsDenied(err) {
		return nil
	}
	return Explained(ProtocolText(err, "this needs permission to "+right), err)
}

func invalid(format string, args ...any) error {
	return queuewire.Fail(kerr.InvalidRequest, "", format, args...)
}

// leftOut marks a problem that omits part of a page without failing the whole page.
type leftOut struct{ error }

func (e leftOut) Unwrap() error { return e.error }

func partitionError(p *queuewire.Partition) error {
	return Explained(fmt.Sprintf("partition %d: %s", p.Partition, ProtocolText(p.Failure, p.Failure.Text)), p.Failure)
}
