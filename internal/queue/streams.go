package queue

import (
	"fmt"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
)

// LeaderAddress returns the address at which Gate.Dial reaches the leader of a partition, or "" if none is heard from.
func (s *Service) LeaderAddress(topic [16]byte, partition int32) string {
	if !s.HasLeader(topic, partition) {
		return ""
	}
	return fmt.Sprintf("%s%d:1", NodeHost, s.node.Leader(topic, partition).Node)
}

// RetentionOf returns a topic's retention.ms and retention.bytes as they count now.
func (s *Service) RetentionOf(t *cluster.Topic) (millis, bytes int64) {
	c, _ := configs.EffectiveTopic(s.node.Configs(), t.Configs) // an invalid value counts as the default
	return c.RetentionMillis, c.RetentionBytes
}
