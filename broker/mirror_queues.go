package broker

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// queueOpsWithin is how long an operation without a leader may delay the results of the others.
const queueOpsWithin = 2 * time.Second

// queues runs the operations on the states of queues. Each has its own result.
func (m *mirrorCall) queues(ctx context.Context) ([]mirrorwire.QueueResult, error) {
	service := m.gate.srv.queues
	if !service.CopiesStates() {
		return nil, protocol.Errorf(kerr.UnsupportedVersion, "copying the state of a queue needs feature level %d: finish the upgrade of this cluster", queue.StateCopiesLevel)
	}
	if len(m.Queues) > mirrorwire.MaxQueueOps {
		return nil, protocol.Errorf(kerr.PolicyViolation, "a call may have %d operations on queues, and this one has %d", mirrorwire.MaxQueueOps, len(m.Queues))
	}
	ctx, cancel := context.WithTimeout(ctx, queueOpsWithin)
	defer cancel()
	results := make([]mirrorwire.QueueResult, len(m.Queues))
	var allowed []int
	for i := range m.Queues {
		results[i].Failure = mirrorwire.FailureOf(m.checkQueueOp(&m.Queues[i]))
		if results[i].Failure == nil {
			allowed = append(allowed, i)
		}
	}
	wait.Each(allowed, len(allowed), func(i int) (err error) {
		results[i], err = service.MirrorOp(ctx, &m.Queues[i], mirrorPageBytes/len(allowed))
		results[i].Failure = cmp.Or(mirrorwire.FailureOf(err), results[i].Failure)
		return nil
	})
	return results, nil
}

// checkQueueOp checks the ACLs. A read needs those for listing the queue's jobs, and a write those for promoting the queue.
func (m *mirrorCall) checkQueueOp(op *mirrorwire.QueueOp) error {
	image := m.gate.srv.node.Image()
	t, err := host.TopicByID(image, op.Topic)
	switch {
	case err != nil:
		return err
	case !m.may.may(acl.Describe, acl.Topic, t.Name):
		return protocol.Errorf(kerr.TopicAuthorizationFailed, "%s may not describe the topic with the id %s", host.Clip(m.caller.Principal.String()), t.ID)
	case op.Group == "" || len(op.Group) > math.MaxInt16:
		return protocol.Errorf(kerr.InvalidGroupID, "a group's name must have 1 to %d bytes", math.MaxInt16)
	}
	err = cmp.Or(m.may.check(acl.Read, acl.Topic, t.Name), m.may.check(acl.Describe, acl.Group, op.Group), host.CheckPartition(t, op.Partition))
	if err != nil || !op.Writes() {
		return err
	}
	if !image.IsMirror(t.Name) {
		return protocol.Errorf(kerr.InvalidTopicException, "topic %q is not a mirror, or has been promoted", t.Name)
	}
	return cmp.Or(m.may.check(acl.Alter, acl.Topic, t.Name), m.may.check(acl.Read, acl.Group, op.Group), m.may.check(acl.Delete, acl.Group, op.Group))
}
