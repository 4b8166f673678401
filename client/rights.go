package client

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// withRight adds the missing permission to an authorization error. Many responses have only an error code, and franz-go
// drops the text of others. operation is the operation that was attempted on the topic.
func withRight(err error, operation, topic, group string) error {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return fmt.Errorf("the user needs permission to %s topic %s: %w", operation, topic, kerr.TopicAuthorizationFailed)
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return fmt.Errorf("the user needs permission to read group %s: %w", group, kerr.GroupAuthorizationFailed)
	case errors.Is(err, kerr.ClusterAuthorizationFailed) && operation == "write": // it may write nowhere, and gets no producer id
		return fmt.Errorf("the user needs permission to write topic %s: %w", topic, err)
	}
	return err
}
