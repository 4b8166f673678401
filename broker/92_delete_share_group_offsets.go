package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/protocol"
)

// DeleteShareGroupOffsets (92), version 0 (KIP-932). A group without members forgets what
// it has done with some topics.

func (c *conn) deleteShareGroupOffsets(ctx context.Context, req *kmsg.DeleteShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.DeleteShareGroupOffsetsResponse)
	read, refused := c.srv.groups.ShareTopics(ctx, req.GroupID)
	if refused == nil {
		refused = c.srv.groups.ChangeableShare(ctx, req.GroupID)
	}
	if refused != nil {
		resp.ErrorCode, resp.ErrorMessage = refused.Code, &refused.Description
		return resp
	}
	image := c.srv.node.Image()
	byName := map[string][]stored.ShareTopicPartitions{} // several, if a topic was created again
	for _, t := range read {
		byName[t.Name] = append(byName[t.Name], t)
	}
	for _, asked := range firstOf(req.Topics, func(t *kmsg.DeleteShareGroupOffsetsRequestTopic) string { return t.Topic }) {
		out := kmsg.NewDeleteShareGroupOffsetsResponseTopic()
		out.Topic = asked.Topic
		t, err := host.TopicByName(image, asked.Topic)
		if err == nil {
			out.TopicID = t.ID
			if topics, ok := byName[t.Name]; ok {
				err = c.srv.deleteShareOffsets(ctx, req.GroupID, topics)
			} else {
				err = protocol.Errorf(kerr.UnknownTopicOrPartition, "group %q has not read topic %q: there is nothing to delete", req.GroupID, t.Name)
			}
		}
		if err != nil {
			code, text := c.srv.shareError(err)
			out.ErrorCode, out.ErrorMessage = code, &text
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// deleteShareOffsets deletes a group's queue on topics that all have the same name.
func (s *Server) deleteShareOffsets(ctx context.Context, id string, topics []stored.ShareTopicPartitions) error {
	if s.queues.HasEntries() {
		_, err := s.queues.DeleteOfGroup(ctx, id, topics[0].Name)
		return err
	}
	if err := s.queues.DeleteStates(ctx, id, topics); err != nil {
		return err
	}
	return coordinators.AsError(s.groups.Tell(ctx, id, group.ShareStates{Group: id, Deleted: shareTopicIDs(topics)}))
}
