package admin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Failures has the errors of some topics, groups or partitions among several.
type Failures []error

func (l *Failures) add(err error) {
	if err != nil {
		*l = append(*l, err)
	}
}

// First returns err, the error of the whole call, or else the first failure, or nil.
func (l Failures) First(err error) error {
	if err == nil && len(l) > 0 {
		return l[0]
	}
	return err
}

func (l Failures) Error() string { return errors.Join(l...).Error() }

func (l Failures) Unwrap() []error { return l }

// Explain turns an error of a request into a readable one. doing says what was being done,
// and may be empty.
func (c *Client) Explain(ctx context.Context, doing string, err error) error {
	if err == nil {
		return nil
	}
	if doing != "" {
		doing += ": "
	}
	if ctx.Err() != nil && errors.Is(context.Cause(ctx), context.Canceled) {
		return ErrInterrupted
	}
	if told, ok := errors.AsType[*refusal](err); ok && errors.Is(told, kerr.KafkaStorageError) {
		return withCode(told, fmt.Errorf("%s%s", doing, told.text))
	}
	var answered *kerr.Error
	if errors.As(err, &answered) {
		return withCode(answered, fmt.Errorf("%s%s", doing, ProtocolText(err, "")))
	}
	if address, dialErr := c.DialFailure(); dialErr != nil {
		return withCode(kerr.BrokerNotAvailable, fmt.Errorf("%sthe broker at %s cannot be reached: %s (is it down, or advertised under a wrong address?)", doing, address, RootCause(dialErr)))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return withCode(kerr.RequestTimedOut, hinted(fmt.Errorf("%sno response within %s", doing, units.FormatElapsed(c.options.Timeout)), "; --timeout sets how long to wait", "; try again"))
	}
	return withCode(kerr.NetworkException, fmt.Errorf("%s%w", doing, err))
}

// codedError is a readable error that remembers the kind of its cause, for CodeOf.
type codedError struct {
	error
	code error
}

func (e *codedError) Unwrap() error { return e.error }

func withCode(code, err error) error { return &codedError{err, code} }

// CodeOf returns the error of Kafka's protocol that has caused an error of this package, or that
// describes it best. It is nil if there is none, as for most mistakes in a caller's arguments.
func CodeOf(err error) *kerr.Error {
	if coded, ok := errors.AsType[*codedError](err); ok {
		err = coded.code
	}
	if _, missing := errors.AsType[*NoSuchGroupError](err); missing {
		return kerr.GroupIDNotFound
	}
	code, _ := errors.AsType[*kerr.Error](err)
	return code
}

// ProtocolText returns what a broker's error means: the broker's own message if there is
// one, or else the protocol's description.
func ProtocolText(err error, message string) string { return jobs.ProtocolText(err, message) }

// RootCause returns the shortest text that explains a connection error.
func RootCause(err error) string {
	var dns *net.DNSError
	var errno syscall.Errno
	switch {
	case errors.As(err, &dns):
		return "cannot resolve the host name " + dns.Name
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, context.DeadlineExceeded) || isTimeout(err):
		return "no connection within " + connectTimeout.String()
	}
	return err.Error()
}

func isTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}

// answerError turns a broker's answer into an error, with its message if there is one. It
// is nil for code 0.
func answerError(doing string, code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	text := ""
	if message != nil {
		text = *message
	}
	return &refusal{text: fmt.Sprintf("%s: %s", doing, ProtocolText(err, text)), err: err}
}

// refusal is something that a broker refused, in readable form.
type refusal struct {
	text string
	err  error
}

func (r *refusal) Error() string { return r.text }

func (r *refusal) Unwrap() error { return r.err }

// Denied is jobs.Denied.
func Denied(err error, right string) error { return jobs.Denied(err, right) }

// ErrNoSuchTopic is used if an answer does not mention a topic.
var ErrNoSuchTopic error = kerr.UnknownTopicOrPartition

// TopicError explains a broker's error about a topic, and says what to do.
func TopicError(name string, err error, message string) error {
	return withCode(err, topicText(name, err, message))
}

func topicText(name string, err error, message string) error {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.UnknownTopicID):
		return hinted(fmt.Errorf("topic %q does not exist; create it", name), " with: fanfold topic create "+name+" (all topics: fanfold topic list)", " first")
	case errors.Is(err, kerr.TopicAlreadyExists):
		return hinted(fmt.Errorf("topic %q exists already", name), "; --if-not-exists ignores that, and fanfold topic alter "+name+" changes it", "")
	case errors.Is(err, kerr.InvalidTopicException) && message == "":
		return fmt.Errorf("topic name %q is not valid: letters, digits, '.', '_' and '-', at most 249 of them", name)
	case errors.Is(err, kerr.TopicAuthorizationFailed) && message == "":
		return Denied(err, "describe topic "+name)
	}
	return fmt.Errorf("topic %q: %s", name, ProtocolText(err, message))
}

func missingTopic(name string) error {
	return withCode(ErrNoSuchTopic, hinted(fmt.Errorf("topic %q does not exist", name), "; --if-exists ignores that", ""))
}

var errNoSuchGroup = kerr.GroupIDNotFound

// NoSuchGroupError says that a group does not exist.
type NoSuchGroupError struct{ name string }

func (e *NoSuchGroupError) Error() string { return e.plain() + " (all groups: fanfold group list)" }

func (e *NoSuchGroupError) plain() string { return fmt.Sprintf("group %q does not exist", e.name) }

// GroupError explains a broker's error about a group, and says what to do.
func GroupError(name string, err error, message string) error {
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return &NoSuchGroupError{name}
	case errors.Is(err, kerr.NonEmptyGroup), errors.Is(err, kerr.UnknownMemberID):
		return withCode(kerr.NonEmptyGroup, hinted(fmt.Errorf("group %q has active members; stop them first", name), " (to list them: fanfold group describe "+name+")", ""))
	case errors.Is(err, kerr.GroupAuthorizationFailed) && message == "":
		return Denied(err, "describe group "+name+" (the consumer, worker or observer role)")
	}
	return &refusal{text: fmt.Sprintf("group %q: %s", name, ProtocolText(err, message)), err: err}
}

func missingGroup(name string) error {
	return withCode(errNoSuchGroup, hinted(fmt.Errorf("group %q does not exist", name), "; --if-exists ignores that", ""))
}
