package node

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/replication"
)

// replicaTable has the topics with replicas on this node. Readers take no lock: the reconciler
// replaces a part instead of modifying it. There are many parts so that this copies little.
type replicaTable struct {
	parts [256]atomic.Pointer[map[cluster.TopicID]*localTopic] // by the last byte of the id
}

// get returns a topic, or nil.
func (t *replicaTable) get(id cluster.TopicID) *localTopic {
	if part := t.parts[id[15]].Load(); part != nil {
		return (*part)[id]
	}
	return nil
}

// set replaces a topic. nil removes it.
func (t *replicaTable) set(id cluster.TopicID, topic *localTopic) {
	next := map[cluster.TopicID]*localTopic{}
	if part := t.parts[id[15]].Load(); part != nil {
		next = maps.Clone(*part)
	}
	if next[id] = topic; topic == nil {
		delete(next, id)
	}
	t.parts[id[15]].Store(&next)
}

// all yields the topics, in no order.
func (t *replicaTable) all(yield func(*localTopic) bool) {
	for i := range t.parts {
		if part := t.parts[i].Load(); part != nil {
			for _, topic := range *part {
				if !yield(topic) {
					return
				}
			}
		}
	}
}

// suspects are the replicas that may have lost their files: those that are new, offline or damaged,
// or whose state has changed. So nobody has to look at the others.
type suspects struct {
	mu  sync.Mutex
	ids map[replication.GroupID]struct{}
}

func (s *suspects) add(r *localReplica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[replication.GroupID]struct{}{}
	}
	s.ids[replication.GroupID{Topic: r.topic, Partition: r.number}] = struct{}{}
}

// take returns all and forgets them.
func (s *suspects) take() map[replication.GroupID]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := s.ids
	s.ids = nil
	return ids
}
