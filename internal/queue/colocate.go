package queue

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/share"
)

const (
	// idsPerStatePartition bounds the search for a topic id. If a topic with one partition can have its state at its
	// leader, the search fails less than once in a million times.
	idsPerStatePartition = 16
	// maxComparedPartitions bounds the cost of rating one id.
	maxComparedPartitions = 64
	// stateTopicWait is how long the creation of a queue waits for the state's topic.
	stateTopicWait = 3 * time.Second
)

// Colocate chooses the id of a topic that is about to be created, so that as many of its partitions as possible have
// the same preferred leader as the group's state for them. That saves a round trip in each take and each ack.
//
// A hash of the id decides which partition of the state's topic is used (StatePartitionOf), so no replica has to be
// placed differently, and nothing has to be stored. Any id is correct, so Colocate cannot fail.
func (s *Store) Colocate(ctx context.Context, topic *cluster.CreateTopic, group string) {
	if len(s.srv.node.Image().Nodes()) == 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stateTopicWait)
	defer cancel()
	if states, err := s.EnsureTopic(ctx); err == nil {
		topic.ID = colocatedID(states, topic.Assignment, group)
	}
}

// colocatedID returns the best of some random topic ids.
func colocatedID(states *cluster.Topic, assignment [][]int32, group string) (best cluster.TopicID) {
	assignment = assignment[:min(len(assignment), maxComparedPartitions)]
	most := -1
	for range idsPerStatePartition * len(states.Partitions) {
		id := host.NewTopicID()
		colocated := 0
		for number, replicas := range assignment {
			state := StatePartitionOf(states, share.Key{Group: group, Topic: id, Partition: int32(number)})
			if states.Partitions[state].PreferredLeader() == replicas[0] {
				colocated++
			}
		}
		if colocated > most {
			best = id
			most = colocated
		}
		if most == len(assignment) {
			break
		}
	}
	return best
}
