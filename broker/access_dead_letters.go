package broker

import (
	"context"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// Several queues can have one dead-letter topic. The group that has the topic's name notes which dead letters are
// finished, so the operators of all these queues have rights to it. That must not let one of them discard the dead
// letters of another. So a client also needs the right to purge each queue whose dead letters it changes.
//
// The metadata says which queues these can be. The headers of a record only narrow that down. A client cannot change
// the headers of a dead letter that the broker has written, so forged ones affect only its own records.

// foreignDeadLetters returns the queues that the client may not purge, and whose dead letters a queue holds.
func (a *access) foreignDeadLetters(holder queuewire.Queue) (foreign []queuewire.Queue) {
	if a.open || holder.Topic != holder.Group {
		return nil
	}
	image := a.srv.node.Image()
	if image.Queue(cluster.QueueKey(holder)) == nil {
		return nil
	}
	for q := range catalog.DeadLetterSources(image, holder.Topic) {
		if !a.may(acl.Delete, acl.Group, q.Group) && (a.srv.node.Configs().PurgeRequiresDelete() || !a.may(acl.Read, acl.Group, q.Group)) {
			foreign = append(foreign, q)
		}
	}
	return foreign
}

// refuser is access.refuse, or a function that leaves no trace.
type refuser func(*access, acl.Operation, acl.ResourceType, string) error

// refuseDeadLetters returns the error for a change of the dead letters of a foreign queue. Only the logs name that queue.
func (a *access) refuseDeadLetters(topic string, foreign queuewire.Queue, refuse refuser) error {
	_ = refuse(a, acl.Delete, acl.Group, foreign.Group)
	return protocol.Errorf(kerr.GroupAuthorizationFailed, "%s is not authorized: topic %s receives the dead letters of a queue that this user may not purge; purge only the dead letters of your own queue",
		host.Clip(a.who.Principal.String()), topic)
}

// checkAllDeadLetters is for a request that may discard all records of a queue.
func (a *access) checkAllDeadLetters(holder queuewire.Queue, refuse refuser) error {
	if foreign := a.foreignDeadLetters(holder); len(foreign) > 0 {
		return a.refuseDeadLetters(holder.Topic, foreign[0], refuse)
	}
	return nil
}

// checkDeadLetters is for a request that changes the records of a partition from first to last. foreign is the result
// of foreignDeadLetters.
func (a *access) checkDeadLetters(ctx context.Context, k share.Key, first, last int64, foreign []queuewire.Queue) error {
	if len(foreign) == 0 {
		return nil
	}
	sources, err := a.srv.queues.DeadLetterSources(ctx, k, first, last)
	if err != nil {
		return err
	}
	for _, q := range foreign {
		if sources.Any || slices.Contains(sources.Queues, q) {
			return a.refuseDeadLetters(k.Group, q, (*access).refuse)
		}
	}
	return nil
}

// deleteGroupsNeeds keeps the groups that hold the dead letters of foreign queues.
func deleteGroupsNeeds(a *asking, req *kmsg.DeleteGroupsRequest) kmsg.Response {
	a.takeOut(reflect.ValueOf(&req.Groups).Elem(), "Groups", func(group reflect.Value) error {
		return a.checkAllDeadLetters(queuewire.Queue{Topic: group.String(), Group: group.String()}, (*access).refuse)
	})
	return nil
}

// deleteShareOffsetsNeeds keeps a queue that holds the dead letters of foreign queues.
func deleteShareOffsetsNeeds(a *asking, req *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	for _, t := range req.Topics {
		if err := a.checkAllDeadLetters(queuewire.Queue{Topic: t.Topic, Group: req.GroupID}, (*access).refuse); err != nil {
			return failRequest(req, err)
		}
	}
	return nil
}
