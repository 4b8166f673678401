package broker

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/protocol"
)

// Without entries of queues, only a group's coordinator knows which topics the group works on, and any node may be that coordinator.
// The functions here ask with the broker's own rights. They fail if an answer is missing.

// coordinatorsWait is how long they wait for elections. A client waits longer for its answer.
const coordinatorsWait = queue.AdminWait / 2

// askCoordinators calls ask until it succeeds.
func askCoordinators[T any](ctx context.Context, question string, ask func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, coordinatorsWait)
	defer cancel()
	for failures := 0; ; failures++ {
		answer, err := ask(ctx)
		if err == nil {
			return answer, nil
		}
		if !peercall.PauseAfter(ctx, failures) {
			return answer, protocol.Errorf(kerr.CoordinatorNotAvailable, "it is not known %s: %v; try again when the nodes are up", question, err)
		}
	}
}

// askAsBroker sends a request of a flexible version to a node.
func (s *Server) askAsBroker(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	frame, err := s.passOn(ctx, queue.Caller{Principal: principal.Broker}, node, kmsg.NewRequestFormatter().AppendRequest(nil, req, 0))
	if err != nil {
		return nil, fmt.Errorf("node %d does not answer: %w", node, err)
	}
	r := kbin.Reader{Src: frame}
	r.Int64() // size and correlation id
	kmsg.SkipTags(&r)
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(r.Src)
}

// topicsOfGroup returns the topics that a share group works on.
func (s *Server) topicsOfGroup(ctx context.Context, group string) (topics []string, err error) {
	if s.queues.HasEntries() {
		if _, err := s.queues.SyncGroup(ctx, group); err != nil {
			return nil, err
		}
		for q := range s.node.Image().QueuesOfGroup(group) {
			topics = append(topics, q.Topic)
		}
		return topics, nil
	}
	return askCoordinators(ctx, "which topics a group works on", func(ctx context.Context) (topics []string, _ error) {
		if exists, err := s.host.TopicExists(ctx, coordinators.OffsetsTopic); !exists {
			return nil, err // there is no group yet
		}
		coordinator, err := s.groups.CoordinatorOf(ctx, group)
		if err != nil {
			return nil, err
		}
		asked := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group}
		queuewire.AcceptPartial(&asked.UnknownTags)
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		req.Groups = append(req.Groups, asked)
		resp, err := s.askAsBroker(ctx, coordinator.ID, req)
		if err != nil {
			return nil, err
		}
		for _, g := range resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups {
			if g.ErrorCode != 0 && g.ErrorCode != kerr.GroupIDNotFound.Code {
				return nil, kerr.ErrorForCode(g.ErrorCode)
			}
			for _, t := range g.Topics {
				topics = append(topics, t.Topic)
			}
		}
		return topics, nil
	})
}

// groupsOfTopics returns the share groups that may work on one of the topics, or have their dead letters there.
func (s *Server) groupsOfTopics(ctx context.Context, image *cluster.Image, topics []string) ([]string, error) {
	offsets := image.Topic(coordinators.OffsetsTopic)
	if offsets == nil {
		return nil, nil
	}
	req := &kmsg.ListGroupsRequest{Version: 5, TypesFilter: []string{"share"}}
	queuewire.GroupFilter{Topics: topics}.Set(&req.UnknownTags)
	queuewire.AskCoverage(&req.UnknownTags)
	return askCoordinators(ctx, "which groups work on topic "+host.Clip(topics[0]), func(ctx context.Context) (groups []string, _ error) {
		leads := map[int32]int32{} // by node: how many coordinators
		for number := range offsets.Partitions {
			node, err := s.groups.AwaitLeader(ctx, offsets, number)
			if err != nil {
				return nil, err
			}
			leads[node]++
		}
		for node, expected := range leads {
			answer, err := s.askAsBroker(ctx, node, req)
			if err != nil {
				return nil, err
			}
			resp := answer.(*kmsg.ListGroupsResponse)
			coverage, told := queuewire.CoverageOf(&resp.UnknownTags)
			if resp.ErrorCode != 0 || told && coverage.Answered != expected {
				return nil, errors.New("a group coordinator is moving to another node")
			}
			for _, g := range resp.Groups {
				groups = append(groups, g.Group)
			}
		}
		return groups, nil
	})
}

// checkDeletion refuses to delete the topics of a queue if another queue needs one of them. It names that
// queue's group only to a client that may describe it.
func (a *access) checkDeletion(ctx context.Context, d *queuewire.Deletion) error {
	s := a.srv
	for _, name := range d.Topics() {
		if err := a.check(acl.Describe, acl.Topic, name); err != nil {
			return err
		}
	}
	group, harm, err := s.harmedGroup(ctx, d)
	switch {
	case err != nil || harm == "":
		return err
	case a.may(acl.Describe, acl.Group, group):
		return protocol.Errorf(kerr.PolicyViolation, "share group %q %s", host.Clip(group), harm)
	}
	return protocol.Errorf(kerr.PolicyViolation, "a share group that you may not describe %s", harm)
}

// harmedGroup returns a group that would lose something by a deletion, with the text of queuewire.Deletion.Harms.
func (s *Server) harmedGroup(ctx context.Context, d *queuewire.Deletion) (group, harm string, _ error) {
	if s.queues.HasEntries() {
		image, err := s.queues.AllEntries(ctx)
		if err != nil {
			return "", "", err
		}
		if q, harm := catalog.Harm(image, *d); q != nil {
			return q.Group, harm, nil
		}
		return "", "", nil
	}
	image, err := s.queues.CurrentImage(ctx)
	if err != nil {
		return "", "", err
	}
	groups, err := s.groupsOfTopics(ctx, image, d.Topics())
	for _, group := range groups {
		topics, err := s.topicsOfGroup(ctx, group)
		if err != nil {
			return "", "", err
		}
		for _, topic := range topics {
			if harm := d.Harms(group, topic, image.GroupConfigs(group)[setting.DeadLetters]); harm != "" {
				return group, harm, nil
			}
		}
	}
	return "", "", err
}
