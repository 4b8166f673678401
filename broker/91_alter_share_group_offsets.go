package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// AlterShareGroupOffsets (91), version 0 (KIP-932). A group without members, or one that
// does not exist yet, begins anew at other offsets. With Fanfold's own tagged fields a
// group gives up records instead, or gets them again (internal/queue/queuewire). Then it may have
// members.

func (c *conn) alterShareGroupOffsets(ctx context.Context, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.AlterShareGroupOffsetsResponse)
	refuse := func(err *kerr.Error) kmsg.Response {
		resp.ErrorCode, resp.ErrorMessage = err.Code, &err.Description
		return resp
	}
	rewind := c.srv.queues.Rewind
	if mirrorwire.IsCopy(&req.UnknownTags) {
		rewind = c.srv.queues.AdoptCopies
		if err := c.srv.onlyMirrors(ctx, req); err != nil {
			return refuse(err)
		}
	} else if !rewindsNowhere(req) {
		if err := c.srv.groups.ChangeableShare(ctx, req.GroupID); err != nil {
			return refuse(err)
		}
	}
	type place struct{ topic, partition int }
	image := c.srv.node.Image()
	unknown := func(t kmsg.AlterShareGroupOffsetsRequestTopic) bool { return image.Topic(t.Topic) == nil }
	if slices.ContainsFunc(req.Topics, unknown) { // a new queue's topic was just made, perhaps at another node
		var err error
		if image, err = c.srv.host.CurrentImage(ctx); err != nil {
			return refuse(kerr.CoordinatorNotAvailable)
		}
	}
	change, rights := group.ShareStates{Group: req.GroupID}, c.access()
	var keys []share.Key
	var offsets []int64
	var places []place
	var running sync.WaitGroup
	defer running.Wait()
	resp.Topics = make([]kmsg.AlterShareGroupOffsetsResponseTopic, len(req.Topics))
	for i, asked := range req.Topics {
		out := &resp.Topics[i]
		out.Topic, out.Partitions = asked.Topic, make([]kmsg.AlterShareGroupOffsetsResponseTopicPartition, len(asked.Partitions))
		t, err := host.TopicByName(image, asked.Topic)
		if t != nil {
			out.TopicID = t.ID
		}
		begins, foreign := false, rights.foreignDeadLetters(queuewire.Queue{Topic: asked.Topic, Group: req.GroupID})
		for j, p := range asked.Partitions {
			out.Partitions[j].Partition = p.Partition
			how, _ := queuewire.ChangeOf(&p.UnknownTags)
			wrong := errors.Join(err, host.CheckPartition(t, p.Partition))
			if wrong == nil && p.StartOffset < 0 {
				wrong = protocol.Errorf(kerr.InvalidRequest, "a group cannot begin at offset %d", p.StartOffset)
			} else if wrong == nil && how == queuewire.BeginAnew && len(foreign) > 0 {
				wrong = rights.refuseDeadLetters(asked.Topic, foreign[0], (*access).refuse)
			}
			if wrong != nil {
				c.shareAltered(&out.Partitions[j], wrong)
				continue
			}
			k := share.Key{Group: req.GroupID, Topic: t.ID, Partition: p.Partition}
			if how != queuewire.BeginAnew {
				running.Go(func() {
					discarded, err := rights.changeRecords(ctx, k, &p, foreign)
					c.shareAltered(&out.Partitions[j], err)
					if err == nil && how == queuewire.GivesUp {
						queuewire.SetDiscarded(&out.Partitions[j].UnknownTags, discarded)
					}
				})
				continue
			}
			if !begins {
				begins = true
				change.Made = append(change.Made, coordinators.TopicOf(image, t))
			}
			keys = append(keys, k)
			offsets, places = append(offsets, p.StartOffset), append(places, place{i, j})
		}
	}
	if len(keys) == 0 {
		return resp
	}
	for _, t := range change.Made {
		if c.srv.queues.AwaitPurged(ctx, req.GroupID, image.TopicByID(t.ID)) != nil {
			return refuse(kerr.CoordinatorNotAvailable)
		}
	}
	// The coordinator is told first, because it has to know all states that exist.
	if err := c.srv.groups.Tell(ctx, req.GroupID, change); err != nil {
		return refuse(err)
	}
	for i, err := range rewind(ctx, keys, func(i int) int64 { return offsets[i] }) {
		if err != nil {
			c.shareAltered(&resp.Topics[places[i].topic].Partitions[places[i].partition], err)
		}
	}
	_, _ = c.srv.queues.SyncGroup(ctx, req.GroupID) // so that all protocols know a new queue now; otherwise they do soon
	return resp
}

// onlyMirrors returns an error if a request names a topic that is no mirror now. A queue on a mirror has delivered
// nothing, so it may begin anew while its workers already wait.
func (s *Server) onlyMirrors(ctx context.Context, req *kmsg.AlterShareGroupOffsetsRequest) *kerr.Error {
	image, err := s.host.CurrentImage(ctx)
	if err != nil {
		return kerr.CoordinatorNotAvailable
	}
	for _, t := range req.Topics {
		if !image.IsMirror(t.Topic) {
			return kerr.InvalidTopicException
		}
	}
	return nil
}

// rewindsNowhere reports whether the request only gives up records or brings them back, so that
// the group begins anew nowhere.
func rewindsNowhere(req *kmsg.AlterShareGroupOffsetsRequest) bool {
	some := false
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if how, _ := queuewire.ChangeOf(&p.UnknownTags); how == queuewire.BeginAnew {
				return false
			}
			some = true
		}
	}
	return some
}

func (g *gate) ChangeRecords(ctx context.Context, c queue.Caller, group string, t *cluster.Topic, changes kmsg.AlterShareGroupOffsetsRequestTopic) []queuewire.SpanResult {
	rights := g.srv.accessOf(gatewayClient{g.srv, c}, c.Principal, c.Address.Addr())
	foreign := rights.foreignDeadLetters(queuewire.Queue{Topic: t.Name, Group: group})
	results := make([]queuewire.SpanResult, len(changes.Partitions))
	indexes := make([]int, len(results))
	for i := range indexes {
		indexes[i] = i
	}
	each := wait.Each(indexes, changedTogether, func(i int) error {
		p, r := &changes.Partitions[i], &results[i]
		if r.Err = host.CheckPartition(t, p.Partition); r.Err == nil {
			r.Discarded, r.Err = rights.changeRecords(ctx, share.Key{Group: group, Topic: t.ID, Partition: p.Partition}, p, foreign)
		}
		return r.Err
	})
	g.auditChange(c, "AlterShareGroupOffsets", "group "+group, shareChangeText(&changes), cmp.Or(each...))
	return results
}

// changedTogether is how many ranges a call changes at a time. These share their writes.
const changedTogether = 500

// changeRecords does what Fanfold's tagged fields ask for some records of a partition. foreign is the result of foreignDeadLetters.
func (a *access) changeRecords(ctx context.Context, k share.Key, p *kmsg.AlterShareGroupOffsetsRequestTopicPartition, foreign []queuewire.Queue) (discarded int64, _ error) {
	s := a.srv
	how, last := queuewire.ChangeOf(&p.UnknownTags)
	if p.StartOffset < 0 {
		return 0, protocol.Errorf(kerr.InvalidRequest, "there is no offset %d", p.StartOffset)
	}
	if err := a.checkDeadLetters(ctx, k, p.StartOffset, last, foreign); err != nil {
		return 0, err
	}
	switch how {
	case queuewire.GivesUp:
		purged, err := s.queues.Purge(ctx, k, p.StartOffset, last)
		return purged.Jobs, err
	case queuewire.Replays:
		return 0, s.queues.Replay(ctx, k, p.StartOffset, last)
	case queuewire.MovesAhead:
		return 0, s.queues.MoveAhead(ctx, k, p.StartOffset, last)
	case queuewire.BeginsHold, queuewire.EndsHold:
		if last != p.StartOffset {
			return 0, protocol.Errorf(kerr.InvalidRequest, "a hold is for one record")
		}
		return 0, s.queues.Hold(ctx, k, last, how == queuewire.BeginsHold)
	default:
	}
	delay, ok := queuewire.Holds(&p.UnknownTags)
	if !ok {
		return 0, protocol.Errorf(kerr.InvalidRequest, "records cannot be held back for longer than %v", queuewire.MaxDelay)
	}
	return 0, s.queues.Redrive(ctx, k, p.StartOffset, last, delay)
}

func (c *conn) shareAltered(p *kmsg.AlterShareGroupOffsetsResponseTopicPartition, err error) {
	if err == nil {
		return
	}
	code, text := c.srv.shareError(err)
	p.ErrorCode, p.ErrorMessage = code, &text
	queuewire.SetCause(&p.UnknownTags, err)
}
