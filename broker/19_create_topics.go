package broker

import (
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// CreateTopics (19), versions 2–7.
//
//	2    throttle time
//	3    the client waits out a throttle
//	4    −1 partitions and replication factor stand for the broker's defaults
//	     (KIP-464); accepted below, too
//	5    flexible; the answer tells partitions, replication factor and configs
//	6    quota errors
//	7    topic ids

func (c *conn) createTopics(ctx context.Context, req *kmsg.CreateTopicsRequest) kmsg.Response {
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	untilLed, cancel := leadersTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	if len(req.Topics) > maxCreatedTopics {
		return refuseTopics(req, protocol.Errorf(kerr.PolicyViolation, "the request has %d topics, and at most %d are allowed", len(req.Topics), maxCreatedTopics))
	}
	times := make(map[string]int, len(req.Topics))
	for i := range req.Topics {
		times[req.Topics[i].Topic]++
	}
	placed := c.srv.placeAlone(ctx)
	defer placed()
	image := c.srv.node.Image()
	var made []*cluster.CreateTopic // one for each of resp.Topics; nil: it is not created
	for i := range req.Topics {
		asked := &req.Topics[i]
		if times[asked.Topic] == 0 {
			continue // it is answered where it was named first
		}
		out := kmsg.NewCreateTopicsResponseTopic()
		out.Topic = asked.Topic
		var cmd *cluster.CreateTopic
		err := error(nil)
		if times[asked.Topic] > 1 {
			err = protocol.Errorf(kerr.InvalidRequest, "topic %q is named twice in the request", host.Clip(asked.Topic))
		} else if cmd, err = c.srv.planTopic(image, asked); err == nil {
			image = image.With(cmd)
			c.srv.tellCreated(cmd, &out)
			for _, config := range asked.Configs {
				c.srv.warnIfIgnored(asked.Topic, config.Name)
			}
		}
		times[asked.Topic] = 0
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		resp.Topics, made = append(resp.Topics, out), append(made, cmd)
	}
	if req.ValidateOnly {
		return resp
	}
	unchanged := func(cmd *cluster.CreateTopic) cluster.Command { return cmd }
	proposeEach(ctx, c.srv, made, unchanged, func(i int, err error) {
		out, cmd := &resp.Topics[i], made[i]
		if err == nil {
			out.TopicID = cmd.ID
			return
		}
		*out = kmsg.NewCreateTopicsResponseTopic()
		out.Topic = cmd.Name
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
	})
	placed()
	for i := range resp.Topics {
		if id := resp.Topics[i].TopicID; id != ([16]byte{}) {
			_ = c.srv.node.WaitReady(untilLed, id, 0) // the topic exists in any case
		}
	}
	return resp
}

// maxCreatedTopics limits the topics of one request, because the answer has all configs of
// each. Apache Kafka has the same limit for partitions.
const maxCreatedTopics = 10_000

// refuseTopics gives all topics the same error.
func refuseTopics(req *kmsg.CreateTopicsRequest, err error) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	resp.Topics = make([]kmsg.CreateTopicsResponseTopic, len(req.Topics))
	for i := range resp.Topics {
		out := &resp.Topics[i]
		out.Default()
		out.Topic = req.Topics[i].Topic
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
	}
	return resp
}

// fillError sets the fields of an answer for an error.
func fillError(code *int16, message **string, err error) {
	var text string
	*code, text = protocol.ErrorOf(err)
	*message = textPtr(text)
}

// planTopic returns the command that creates a topic as the client wants it.
func (s *Server) planTopic(image *cluster.Image, asked *kmsg.CreateTopicsRequestTopic) (*cluster.CreateTopic, error) {
	spec, err := topicSpec(asked)
	if err != nil {
		return nil, err
	}
	return s.host.NewCreateTopic(image, spec)
}

// warnIfIgnored logs that a client names a config without effect. Kafka's answers have no place for a warning.
func (s *Server) warnIfIgnored(topic, config string) {
	if note := configs.IgnoredNote(config); note != "" {
		s.log.Warn("a config of a topic is ignored", "topic", topic, "cause", note)
	}
}

func (s *Server) tellCreated(made *cluster.CreateTopic, out *kmsg.CreateTopicsResponseTopic) {
	out.NumPartitions = int32(len(made.Assignment))
	out.ReplicationFactor = int16(len(made.Assignment[0]))
	out.Configs = s.createdConfigs(made.Configs)
}

// topicSpec converts what the client wants to the metadata's form.
func topicSpec(asked *kmsg.CreateTopicsRequestTopic) (cluster.TopicSpec, error) {
	spec := cluster.TopicSpec{
		Name: asked.Topic, Partitions: asked.NumPartitions, ReplicationFactor: asked.ReplicationFactor,
	}
	for _, a := range asked.ReplicaAssignment {
		spec.Assignment = append(spec.Assignment, cluster.PartitionReplicas{Partition: a.Partition, Nodes: a.Replicas})
	}
	for _, kv := range asked.Configs {
		if kv.Value == nil {
			return spec, protocol.Errorf(kerr.InvalidConfig, "config %q has no value", host.Clip(kv.Name))
		}
		if _, twice := spec.Configs[kv.Name]; twice {
			return spec, protocol.Errorf(kerr.InvalidConfig, "config %q is named twice", host.Clip(kv.Name))
		}
		if spec.Configs == nil {
			spec.Configs = make(map[string]string, len(asked.Configs))
		}
		spec.Configs[kv.Name] = *kv.Value
	}
	return spec, nil
}

// createdConfigs returns all configs of a new topic with their sources (KIP-525).
func (s *Server) createdConfigs(overrides map[string]string) []kmsg.CreateTopicsResponseTopicConfig {
	entries := configs.DescribeTopic(s.node.Configs(), overrides)
	out := make([]kmsg.CreateTopicsResponseTopicConfig, 0, len(entries))
	for i := range entries {
		out = append(out, createdConfig(&entries[i]))
	}
	return out
}

func createdConfig(e *configs.Entry) kmsg.CreateTopicsResponseTopicConfig {
	return kmsg.CreateTopicsResponseTopicConfig{
		Name: e.Name, Value: e.Value, ReadOnly: e.ReadOnly, Source: int8(e.Source), IsSensitive: e.Sensitive,
	}
}

// brokerName returns a broker's id as the name of a config resource.
func brokerName(id int32) string { return strconv.Itoa(int(id)) }
