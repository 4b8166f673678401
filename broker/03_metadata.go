package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// Metadata (3), versions 0–13.
//
//	0    no topics asks for all
//	1    null asks for all, an empty list for none; rack, controller, internal
//	2    the cluster's id
//	3    throttle time
//	4    whether topics may be created (before: always)
//	5    offline replicas
//	6    the client waits out a throttle
//	7    leader epochs
//	8    authorized operations
//	9    flexible
//	10   topic ids in answers
//	11   no more of the cluster's authorized operations
//	12   topics are found by id
//	13   an error for the whole answer

func (c *conn) metadata(ctx context.Context, req *kmsg.MetadataRequest) kmsg.Response {
	s, may := c.srv, c.access()
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	if all := req.Topics == nil || req.Version == 0 && len(req.Topics) == 0; all {
		image := s.node.Image()
		resp.Topics = make([]kmsg.MetadataResponseTopic, 0, image.NumTopics())
		asksAll := queuewire.AsksAllTopics(&req.UnknownTags)
		seesAll := asksAll && may.mayCluster(acl.Describe) // as in DescribeLogDirs
		for t := range image.Topics() {
			if seesAll || may.may(acl.Describe, acl.Topic, t.Name) {
				resp.Topics = append(resp.Topics, s.topicMetadata(t))
			}
		}
		if asksAll {
			queuewire.SetTopicsHidden(&resp.UnknownTags, len(resp.Topics) < image.NumTopics())
		}
	} else {
		req.Topics = firstOf(req.Topics, metadataKey)
		mayCreate := req.AllowAutoTopicCreation || req.Version < 4
		s.awaitFirstLeaders(ctx, req.Topics)
		for i := range req.Topics {
			resp.Topics = append(resp.Topics, s.requestedMetadata(ctx, &may, req.Version, &req.Topics[i], mayCreate))
		}
	}
	if slices.ContainsFunc(resp.Topics, lacksLeader) {
		c.askElsewhere()
	}
	for i := range resp.Topics {
		if req.IncludeTopicAuthorizedOperations && resp.Topics[i].ErrorCode == 0 {
			resp.Topics[i].AuthorizedOperations = may.operations(acl.Topic, *resp.Topics[i].Topic)
		}
	}
	if req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = may.clusterOperations()
	}
	for _, n := range s.shownNodes(func(node int32) bool { return c.keepsListed(req, node) }) {
		host, port, ok := c.address(n)
		if !ok {
			continue
		}
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{
			NodeID: n.ID, Host: host, Port: port, Rack: textPtr(n.Rack),
		})
	}
	if missing := c.unreachable(); len(missing) > 0 {
		for i := range resp.Topics {
			hideLeaders(resp.Topics[i].Partitions, missing, req.Version)
		}
	}
	id := s.node.ClusterID()
	resp.ClusterID = &id
	resp.ControllerID = s.controller()
	return resp
}

// librdkafkaListsFor is how long librdkafka is told about a node that has gone silent. If a group's coordinator vanishes
// from the metadata before the client has found the next one, send_offsets_to_transaction hangs for good (librdkafka#5511).
const librdkafkaListsFor = 10 * time.Second

// keepsListed reports whether a silent node stays in the client's metadata.
func (c *conn) keepsListed(req *kmsg.MetadataRequest, node int32) bool {
	s := c.srv
	// Admin calls name no topics, and would wait for a response from each listed node.
	if c.librdkafka.Load() && len(req.Topics) > 0 && s.health.Silence(node) < librdkafkaListsFor {
		return true
	}
	// Clients hang up on a broker that is not listed, and a worker would lose its jobs with that.
	return s.node.Image().NumQueues() > 0 && s.node.MayBeAlive(node)
}

// askedTopic is a topic as a request names it.
type askedTopic struct {
	named bool
	name  string
	id    cluster.TopicID
}

func metadataKey(asked *kmsg.MetadataRequestTopic) askedTopic {
	if asked.Topic == nil {
		return askedTopic{id: asked.TopicID}
	}
	return askedTopic{named: true, name: *asked.Topic, id: asked.TopicID}
}

// requestedMetadata returns the metadata of one topic, found by name or id. The topic is
// created if that is allowed.
func (s *Server) requestedMetadata(ctx context.Context, may *access, version int16, asked *kmsg.MetadataRequestTopic, mayCreate bool) kmsg.MetadataResponseTopic {
	t, err := s.findOrCreate(ctx, may, version, asked, mayCreate)
	if err == nil {
		m := s.topicMetadata(t)
		if queuewire.AsksIgnored(&asked.UnknownTags) {
			queuewire.SetIgnored(&m.UnknownTags, s.queues.IgnoredFields(t.Name))
		}
		return m
	}
	failed := kmsg.NewMetadataResponseTopic()
	failed.ErrorCode, _ = protocol.ErrorOf(err)
	failed.Topic, failed.TopicID = asked.Topic, asked.TopicID
	if failed.Topic == nil && version < 12 {
		failed.Topic = new(string) // null is only for clients of version 12 and above, which asked by id
	}
	return failed
}

func (s *Server) findOrCreate(ctx context.Context, may *access, version int16, asked *kmsg.MetadataRequestTopic, mayCreate bool) (*cluster.Topic, error) {
	image := s.node.Image()
	if id := cluster.TopicID(asked.TopicID); !id.IsZero() {
		if version < 12 {
			return nil, protocol.Errorf(kerr.InvalidRequest, "topics can be named by id only from version 12 on")
		}
		t, err := host.TopicByID(image, id) // a name beside the id is ignored
		if err == nil {
			err = may.check(acl.Describe, acl.Topic, t.Name)
		}
		return t, err
	}
	if asked.Topic == nil {
		return nil, protocol.Errorf(kerr.InvalidRequest, "a topic has neither name nor id")
	}
	name := *asked.Topic
	if err := may.check(acl.Describe, acl.Topic, name); err != nil {
		return nil, err
	}
	if t := image.Topic(name); t != nil {
		return t, nil
	}
	if err := cluster.ValidateTopicName(name); err != nil {
		return nil, err
	}
	if !mayCreate || s.health.Outage() != nil || host.IsInternalTopic(name) || !s.host.Settings().AutoCreateTopics {
		return nil, protocol.Errorf(kerr.UnknownTopicOrPartition, "This server does not host this topic-partition: topic '%s' does not exist.", name)
	}
	if !may.mayCluster(acl.Create) {
		if err := may.check(acl.Create, acl.Topic, name); err != nil {
			return nil, err
		}
	}
	return s.autoCreate(ctx, name)
}

// autoCreate creates a topic that somebody wants to use. It waits until the topic serves,
// because clients such as kafka-go give up after LEADER_NOT_AVAILABLE.
func (s *Server) autoCreate(ctx context.Context, name string) (*cluster.Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	t, err := s.host.CreateTopic(ctx, cluster.TopicSpec{Name: name, Partitions: -1, ReplicationFactor: -1})
	if errors.Is(err, kerr.TopicAlreadyExists) { // another request created it meanwhile
		if t = s.node.Image().Topic(name); t != nil {
			err = s.node.WaitReady(ctx, t.ID, 0)
		}
	}
	switch {
	case err == nil:
		return t, nil
	case errors.Is(err, context.DeadlineExceeded), t != nil:
		if !errors.Is(err, context.Canceled) { // otherwise the client has left, as librdkafka does after its bootstrap
			s.log.Warn("new topic is not ready", "topic", name, "cause", err)
		}
		return nil, protocol.Errorf(kerr.LeaderNotAvailable, "topic %q is being created", name)
	case errors.Is(err, kerr.NotController): // clients do not repeat a Metadata request after this code
		s.log.Info("topic not created yet", "topic", name, "cause", err)
		return nil, protocol.Errorf(kerr.LeaderNotAvailable, "topic %q cannot be created yet", name)
	default:
		s.log.Info("topic not created", "topic", name, "cause", err)
		return nil, err
	}
}

// topicMetadata returns the part of the answer for an existing topic.
func (s *Server) topicMetadata(t *cluster.Topic) kmsg.MetadataResponseTopic {
	m := kmsg.NewMetadataResponseTopic()
	m.Topic, m.TopicID, m.IsInternal = &t.Name, t.ID, t.Internal
	m.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i := range m.Partitions {
		p := &m.Partitions[i]
		p.Partition = int32(i)
		var err error
		p.Leader, p.LeaderEpoch, err = s.host.LeaderToAsk(t, p.Partition)
		if err == nil && s.awaitsFirstLeader(t, p.Partition) {
			p.Leader = -1
			err = kerr.LeaderNotAvailable
		}
		p.ErrorCode, _ = protocol.ErrorOf(err)
		p.Replicas, p.ISR, p.OfflineReplicas = s.replicas(t, p.Partition)
	}
	return m
}

// awaitsFirstLeader reports whether no leader of a partition has been heard of, although other nodes may elect one. No
// replica may be named in its place then: one that is not open yet would refuse the first batch, and take the second.
func (s *Server) awaitsFirstLeader(t *cluster.Topic, partition int32) bool {
	if s.node.Leader(t.ID, partition).Epoch >= 0 {
		return false
	}
	named, _, err := s.host.LeaderToAsk(t, partition)
	return err == nil && (named != s.node.NodeID() || len(t.Partitions[partition].Replicas) > 1)
}

// awaitFirstLeaders waits a moment for the elections of new topics, because some clients give up at a partition without a leader.
func (s *Server) awaitFirstLeaders(ctx context.Context, asked []kmsg.MetadataRequestTopic) {
	until := time.Now().Add(leaderHold)
	image := s.node.Image()
	for i := range asked {
		t := image.TopicByID(asked[i].TopicID)
		if t == nil && asked[i].Topic != nil {
			t = image.Topic(*asked[i].Topic)
		}
		for number := 0; t != nil && number < len(t.Partitions); number++ {
			for s.awaitsFirstLeader(t, int32(number)) {
				if time.Now().After(until) || !wait.For(ctx, heldLook/10) {
					return
				}
			}
		}
	}
}
