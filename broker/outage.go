package broker

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/traffic"
	"github.com/fanfold/fanfold/protocol"
)

// Kafka's protocol has no way to say "ask another broker". librdkafka and the Java client keep asking the broker to
// which they are connected, whatever it responds, and move on only when the connection ends. So a node that is out of
// service closes the connection where it would otherwise respond that it knows no leader or coordinator. Unless it has
// users, it still serves the partitions that it can lead without the others, because it may be the last node. A node that has withdrawn
// knows that the others are working, and serves only the command line: its topics may have been deleted meanwhile.

// commandLineSoftware is the name that Fanfold's command line gives in ApiVersions.
const commandLineSoftware = "fanfold"

// followHealth makes the listeners act on the node's health.
func (s *Server) followHealth() {
	s.health = node.HealthOf(s.node.Core)
	s.health.OnOutage(s.disconnectClients)
	s.health.CountTraffic(traffic.Counters{Sent: s.metrics.bytesOut, Received: s.metrics.bytesIn})
}

// disconnectClients closes all connections, as the end of the process would. That ends requests which wait for
// a hanging disk or for an unreachable node.
func (s *Server) disconnectClients(error) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.mu.conns))
	s.mu.Unlock()
	for _, c := range conns {
		c.sendElsewhere()
	}
}

// sendElsewhere closes the connection if the node is out of service, and reports whether it did. The command line
// chooses a node by itself, and must be able to examine the last node of a cluster.
func (c *conn) sendElsewhere() bool { return c.srv.health.Outage() != nil && c.dismiss() }

// turnAwayEarly closes a new connection of librdkafka that the node would not serve. It then tries another node, whereas
// it does not repeat the Metadata request of list_topics if the connection ends later. kafka-python crashes if its
// connection ends this early.
func (c *conn) turnAwayEarly() {
	if !c.librdkafka.Load() {
		return
	}
	health := c.srv.health
	if health.Withdrawn() || health.StaleAccess() || health.Outage() != nil && !c.srv.servesAny() {
		c.dismiss()
	}
}

// servesAny reports whether this node leads a partition with the consent of a majority of its replicas.
func (s *Server) servesAny() bool {
	for t := range s.node.Image().Topics() {
		for number := range t.Partitions {
			if s.serves(t, int32(number)) {
				return true
			}
		}
	}
	return false
}

// askElsewhere is sendElsewhere for a question that only current metadata could answer.
func (c *conn) askElsewhere() {
	if c.srv.health.MetadataOutage() != nil {
		c.dismiss()
	}
}

// refusesRequest closes the connection if the node does not serve this client such a request, and reports whether it did.
func (c *conn) refusesRequest(key int16) bool {
	health := c.srv.health
	if (health.Withdrawn() || health.StaleAccess()) && c.dismiss() {
		return true
	}
	// A node that is cut off cannot know whether its users are stale. They may still examine it, because it may be the
	// last node, but they get no access to records.
	if (health.StaleAccess() || health.CutOff() && accessesRecords(key)) && c.needsCurrentUsers() {
		c.abort()
		return true
	}
	return false
}

// needsCurrentUsers reports whether the metadata decides what this client may do. Super users are set on each node.
func (c *conn) needsCurrentUsers() bool {
	if c.listener.ofGateway || c.loggedOut() {
		return false
	}
	if policy := c.srv.cfg.Authorizer; policy != nil {
		return !policy.SuperUsers[c.principal]
	}
	return c.listener.SASL()
}

func accessesRecords(key int16) bool {
	switch kmsg.Key(key) {
	case kmsg.Produce, kmsg.Fetch, kmsg.DeleteRecords, kmsg.ShareFetch, kmsg.ShareAcknowledge:
		return true
	}
	return false
}

func (c *conn) dismiss() bool {
	if c.listener.ofGateway {
		return false
	}
	if software := c.software.Load(); software != nil && software.name == commandLineSoftware {
		return false
	}
	resetAtClose(c.nc)
	c.abort()
	return true
}

// lacksLeader reports whether a Metadata response names no leader for any partition of a topic.
func lacksLeader(t kmsg.MetadataResponseTopic) bool {
	return !slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader >= 0 })
}

// outageError returns the error for a fetch from a replica that does not lead, if the node is out of service. The
// replica gets no further records, or is about to get none, and a consumer would wait there without any error.
func (s *Server) outageError(r Replica) error {
	if why := s.health.Outage(); why != nil && !r.Serving() {
		return protocol.Errorf(kerr.NotLeaderForPartition, "this node is out of service: %v", why)
	}
	return nil
}
