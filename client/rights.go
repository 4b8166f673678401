package client

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// rolesWith names the roles of `fanfold acl add` that allow an operation.
var rolesWith = map[string]string{"read": " (the worker or consumer role)", "write": " (the producer role)", "create": " (the operator role)"}

// withRight adds the missing permission to an authorization error. Many responses have only an error code, and franz-go
// drops the text of others. operation is the operation that was attempted on the topic.
func withRight(err error, operation, topic, group string) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return fmt.Errorf("the user needs permission to %s topic %s%s: %w", operation, topic, rolesWith[operation], kerr.TopicAuthorizationFailed)
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return fmt.Errorf("the user needs permission to read group %s%s: %w", group, rolesWith["read"], kerr.GroupAuthorizationFailed)
	case errors.Is(err, kerr.ClusterAuthorizationFailed) && operation == "write": // it may write nowhere, and gets no producer id
		return fmt.Errorf("the user needs permission to write topic %s%s: %w", topic, rolesWith["write"], err)
	}
	return err
}
