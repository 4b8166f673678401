package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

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
	hasRead := map[string]bool{}
	for _, t := range read {
		hasRead[t.Name] = true
	}
	for _, asked := range firstOf(req.Topics, func(t *kmsg.DeleteShareGroupOffsetsRequestTopic) string { return t.Topic }) {
		out := kmsg.NewDeleteShareGroupOffsetsResponseTopic()
		out.Topic = asked.Topic
		t, err := host.TopicByName(image, asked.Topic)
		if err == nil {
			out.TopicID = t.ID
			if hasRead[t.Name] {
				_, err = c.srv.queues.DeleteOfGroup(ctx, req.GroupID, t.Name)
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
