package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// DeleteTopics (20), versions 1–6.
//
//	1    throttle time
//	2    the client waits out a throttle
//	3    TOPIC_DELETION_DISABLED
//	4    flexible
//	5    error messages
//	6    topics may be named by id

func (c *conn) deleteTopics(ctx context.Context, req *kmsg.DeleteTopicsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DeleteTopicsResponse)
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	asked := req.Topics
	for i := range req.TopicNames {
		asked = append(asked, kmsg.DeleteTopicsRequestTopic{Topic: &req.TopicNames[i]})
	}
	if c.answerForQueue(ctx, req, asked, resp) {
		return resp
	}
	// A node that lags would confirm the deletion of an earlier topic of the same name.
	var lags error
	if len(asked) > 0 && len(c.srv.node.Image().Nodes()) > 1 {
		_, lags = c.srv.host.CurrentImage(ctx)
	}
	image := c.srv.node.Image()
	resp.Topics = make([]kmsg.DeleteTopicsResponseTopic, 0, len(asked))
	var jobs []func()
	times := make(map[namedTopic]int, len(asked))
	for i := range asked {
		times[nameOf(image, &asked[i])]++
	}
	for i := range asked {
		name := nameOf(image, &asked[i])
		if times[name] == 0 {
			continue // it is answered where it was named first
		}
		out := kmsg.NewDeleteTopicsResponseTopic()
		out.Topic, out.TopicID = asked[i].Topic, asked[i].TopicID
		resp.Topics = append(resp.Topics, out)
		answer := &resp.Topics[len(resp.Topics)-1]
		if times[name] > 1 {
			fillError(&answer.ErrorCode, &answer.ErrorMessage, protocol.Errorf(kerr.InvalidRequest, "a topic is named twice in the request"))
		} else if lags != nil {
			fillError(&answer.ErrorCode, &answer.ErrorMessage, protocol.Errorf(kerr.RequestTimedOut, "the metadata has no leader, or this node lags: nothing was deleted"))
		} else {
			jobs = append(jobs, func() {
				err := c.srv.deleteRequested(ctx, &asked[i], answer)
				fillError(&answer.ErrorCode, &answer.ErrorMessage, err)
			})
		}
		times[name] = 0
	}
	wait.Parallel(jobs, proposalsInParallel)
	return resp
}

// answerForQueue checks a request that deletes the topics of a queue (queuewire.Deletion). It reports whether
// it has answered, because the request is refused or asks only for the check.
func (c *conn) answerForQueue(ctx context.Context, req *kmsg.DeleteTopicsRequest, asked []kmsg.DeleteTopicsRequestTopic, resp *kmsg.DeleteTopicsResponse) bool {
	d := queuewire.DeletionOf(&req.UnknownTags)
	if d == nil {
		return false
	}
	may := c.access()
	err := may.checkDeletion(ctx, d)
	if len(asked) == 0 {
		asked = []kmsg.DeleteTopicsRequestTopic{{Topic: &d.Topic}}
	} else if err == nil {
		return false
	}
	for _, t := range asked {
		out := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		resp.Topics = append(resp.Topics, out)
	}
	return true
}

// namedTopic is a topic as requests name it: by id if there is a topic with that id.
type namedTopic struct {
	name string
	id   cluster.TopicID
}

func nameOf(image *cluster.Image, asked *kmsg.DeleteTopicsRequestTopic) namedTopic {
	id := cluster.TopicID(asked.TopicID)
	if asked.Topic == nil {
		return namedTopic{id: id}
	}
	if t := image.Topic(*asked.Topic); t != nil && id.IsZero() {
		return namedTopic{id: t.ID}
	}
	return namedTopic{name: *asked.Topic, id: id}
}

func (s *Server) deleteRequested(ctx context.Context, asked *kmsg.DeleteTopicsRequestTopic, out *kmsg.DeleteTopicsResponseTopic) error {
	t, err := s.deletable(asked)
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return errNotBegun
	}
	out.Topic, out.TopicID = &t.Name, t.ID
	_, err = s.change(ctx, &cluster.DeleteTopic{ID: t.ID, TimeMs: s.host.Now().UnixMilli()})
	return err
}

// deletable returns the topic with that name or id, if it may be deleted.
func (s *Server) deletable(asked *kmsg.DeleteTopicsRequestTopic) (*cluster.Topic, error) {
	image := s.node.Image()
	id := cluster.TopicID(asked.TopicID)
	var t *cluster.Topic
	var err error
	switch {
	case asked.Topic != nil && !id.IsZero():
		return nil, protocol.Errorf(kerr.InvalidRequest, "name a topic by its name or its id, not by both")
	case asked.Topic != nil:
		t, err = host.TopicByName(image, *asked.Topic)
	case !id.IsZero():
		t, err = host.TopicByID(image, id)
	default:
		return nil, protocol.Errorf(kerr.InvalidRequest, "a topic has neither name nor id")
	}
	switch {
	case err != nil:
		return nil, err
	case !s.host.Settings().DeleteTopics:
		return nil, protocol.Errorf(kerr.TopicDeletionDisabled, "delete.topic.enable is false on this broker")
	case t.Internal && !s.beyondRepair(t):
		return nil, protocol.Errorf(kerr.InvalidTopicException, "topic %q belongs to the broker", t.Name)
	}
	return t, nil
}

// beyondRepair reports whether a partition of the topic is lost for good. Then even the
// broker's own topics may be deleted. They are created again at their next use.
func (s *Server) beyondRepair(t *cluster.Topic) bool {
	for number := range t.Partitions {
		if s.node.Lost(t.ID, int32(number)) != nil {
			return true
		}
	}
	return false
}
