package client

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// leave commits what the handlers have done, and leaves the group. It returns the error of the commit. Each step has
// its own time, because a member that does not leave keeps its partitions until its session ends.
func (r *reader) leave(ctx context.Context) error {
	err := r.despiteRebalance(ctx, r.kafka.CommitMarkedOffsets, func(ctx context.Context) error {
		return r.commitAsMember(ctx, r.markedOffsets)
	})
	r.leaving.Store(true)
	_ = r.despiteRebalance(ctx, r.kafka.LeaveGroupContext, r.sendLeave) // otherwise the session timeout removes the member
	return err
}

// joinCheck is how often a member that leaves checks whether it is held up by a rebalance.
const joinCheck = 100 * time.Millisecond

// despiteRebalance calls usual, which is a method of franz-go that waits while the member joins. That takes as long as
// the slowest handler of any other member. So meanwhile it calls direct, which has the same effect, until one succeeds.
func (r *reader) despiteRebalance(ctx context.Context, usual, direct func(context.Context) error) error {
	var waiting sync.WaitGroup
	defer waiting.Wait()
	ctx, cancel := context.WithTimeout(ctx, closeWithin)
	defer cancel()
	result := make(chan error, 1)
	waiting.Go(func() { result <- usual(ctx) })
	ticker := time.NewTicker(joinCheck)
	defer ticker.Stop()
	for {
		select {
		case err := <-result:
			return err
		case <-ticker.C:
		}
		if r.membership.state() == stateJoining && direct(ctx) == nil {
			return nil
		}
	}
}

func (r *reader) markedOffsets() map[int32]int64 {
	offsets := map[int32]int64{}
	for number, marked := range r.kafka.MarkedOffsets()[r.topic] {
		offsets[number] = marked.Offset
	}
	return offsets
}

// leaveIfOverdue leaves the group unless ctx ends within the rebalance timeout. A cooperative revocation follows its
// rebalance, so the coordinator has no timer for it, and a handler that hangs would keep all partitions for ever.
func (r *reader) leaveIfOverdue(ctx context.Context) {
	if !wait.For(ctx, r.membership.rebalanceTimeout) {
		return
	}
	r.client.log.Error("a handler ignores its context and holds up a rebalance, so this member leaves its group", "group", r.o.Group)
	defer r.membership.forget()
	for r.removeMember(ctx) != nil && wait.For(ctx, time.Second) {
	}
}

// sendLeave leaves the group. Like franz-go, it lets a static member stay, so that a restart causes no rebalance.
func (r *reader) sendLeave(ctx context.Context) error {
	if r.membership.instanceID != nil {
		return nil
	}
	return r.removeMember(ctx)
}

func (r *reader) removeMember(ctx context.Context) error {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = r.o.Group
	req.MemberID, _ = r.kafka.GroupMetadata()
	req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: req.MemberID, InstanceID: r.membership.instanceID}}
	resp, err := req.RequestWith(ctx, r.kafka)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}
