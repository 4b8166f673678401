package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// topicsOfGroup returns the topics that a share group works on.
func (s *Server) topicsOfGroup(ctx context.Context, group string) (topics []string, err error) {
	if _, err := s.queues.SyncGroup(ctx, group); err != nil {
		return nil, err
	}
	for q := range s.node.Image().QueuesOfGroup(group) {
		topics = append(topics, q.Topic)
	}
	return topics, nil
}

// checkDeletion refuses to delete the topics of a queue if another queue needs one of them. It names that
// queue's group only to a client that may describe it.
func (a *access) checkDeletion(ctx context.Context, d *queuewire.Deletion) error {
	for _, name := range d.Topics() {
		if err := a.check(acl.Describe, acl.Topic, name); err != nil {
			return err
		}
	}
	image, err := a.srv.queues.AllEntries(ctx)
	if err != nil {
		return err
	}
	q, harm := catalog.Harm(image, *d)
	switch {
	case q == nil:
		return nil
	case a.may(acl.Describe, acl.Group, q.Group):
		return protocol.Errorf(kerr.PolicyViolation, "share group %q %s", host.Clip(q.Group), harm)
	}
	return protocol.Errorf(kerr.PolicyViolation, "a share group that you may not describe %s", harm)
}
