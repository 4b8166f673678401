package adviser

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/protocol"
)

func noSuchGroup(id string) error {
	return protocol.Errorf(kerr.GroupIDNotFound, "there is no group %q", host.Clip(id))
}

func noCoordinator(why string) error { return protocol.Errorf(kerr.CoordinatorNotAvailable, "%s", why) }

// Advice returns the advice for a group as JSON. If another node coordinates the group,
// that node is asked. The error is a *protocol.Error.
func (a *Adviser) Advice(ctx context.Context, id string) ([]byte, error) {
	t := a.node.Image().Topic(coordinators.OffsetsTopic)
	if t == nil {
		return a.firstAdvice(ctx, id)
	}
	number := shard.PartitionOf(id, len(t.Partitions))
	if a.groups.Leads(number) {
		return a.adviceHere(ctx, id)
	}
	leader := a.node.Leader(t.ID, int32(number)).Node
	if leader < 0 || leader == a.node.NodeID() {
		return nil, noCoordinator("the group has no coordinator at the moment")
	}
	b, err := peercall.Await(ctx, func(reply peercall.Reply) { a.peers.Ask(leader, append([]byte{byte(peercall.Advice)}, id...), reply) })
	switch {
	case errors.Is(err, peercall.ErrNoAnswer):
		return nil, noCoordinator(fmt.Sprintf("node %d coordinates the group and is not responding", leader))
	case err != nil:
		return nil, noCoordinator(fmt.Sprintf("node %d coordinates the group and returned no advice: %v", leader, err))
	}
	return peercall.Decode(b)
}

// adviceHere is Advice on the node that coordinates the group.
func (a *Adviser) adviceHere(ctx context.Context, id string) ([]byte, error) {
	a.mu.Lock()
	var now advice.Advice
	if g := a.mu.groups[id]; g != nil {
		now = g.now
	}
	a.mu.Unlock()
	if now.State == "" {
		return a.firstAdvice(ctx, id)
	}
	return json.Marshal(now)
}

// firstAdvice is the advice for a group that was not looked at yet. A group that exists only at the source of a mirror
// gets advice too, because KEDA starts a consumer for a group that is not found.
func (a *Adviser) firstAdvice(ctx context.Context, id string) ([]byte, error) {
	source := a.readersAtSource(a.node.Image())
	info := group.GroupInfo{ID: id, Kind: source.kind(id)}
	for _, one := range a.groups.Shards.All() {
		one.View(func(m *coordinators.GroupMachine) {
			for g := range m.Groups {
				if g.ID == id {
					info = g
				}
			}
		})
	}
	if info.Kind == "" {
		return nil, noSuchGroup(id)
	}
	reading := advice.Reading{At: a.host.Now(), Consumers: info.Members, AtSource: source.reason(&group.Usage{GroupInfo: info})}
	if info.Kind == kindShare {
		a.addFirstWorkers(ctx, &reading, id)
	}
	var g advised
	now := g.tracker.Add(g.meter.Read(&reading))
	now.Group, now.Type, now.Topics = id, info.Kind, []string{}
	now.Incomplete = true // only its consumers were counted
	return json.Marshal(now)
}

// answerAdvice answers another node that was asked for the advice for a group.
func (a *Adviser) answerAdvice(request []byte, reply peercall.Reply) {
	a.host.Go(func() { reply(peercall.Encode(a.adviceHere(a.host.Context(), string(request[1:]))), nil) })
}
