//go:build ci

package broker

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/deadletter"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol/record"
)

// byValue routes a dead letter to the topics that its value names.
type byValue struct{ calls atomic.Int32 }

func (b *byValue) Route(_ *cluster.Image, name string, from queuewire.Queue, r *record.Record) (none deadletter.Routes, _ error) {
	group := from.Group
	hasTrail := slices.ContainsFunc(r.Headers, func(h record.RecordHeader) bool { return string(h.Key) == queuewire.DeadTrail })
	if b.calls.Add(1) == 1 || name != "exchange" || group != "workers" || !hasTrail {
		return none, errors.New("no route now")
	}
	return deadletter.Routes{Topics: strings.Fields(string(r.Value))}, nil
}

// The router fails once, and one topic fails for a while. The other one gets no copies for that.
func TestDeadLettersThroughARouter(t *testing.T) {
	node := newTestNode(t)
	jobs := node.topic("jobs", 1, nil)
	node.topic("a", 1, nil)
	node.topic("b", 1, nil)
	s, router := testServer(t, node, Config{}), &byValue{}
	s.queues.DeadLetters.SetRouter(router)
	setConfigs(t, s, kmsg.ConfigResourceTypeGroupConfig, "workers",
		"share.auto.offset.reset", "earliest", configDeadLetterTopic, "exchange", setting.DeadLettersTo, "router")
	a, b := node.replica("a", 0), node.replica("b", 0)
	b.setFail(errors.New("the disk is full"))
	node.replica("jobs", 0).produce(t, "a b a", "missing", "b", "a")
	worker := &sharer{testClient: dial(t, s), topic: jobs.ID, member: "one"}
	worker.fetchSome(10)
	reject := accept(0, 3)
	reject.AcknowledgeTypes = []int8{3}
	worker.fetch(10, reject)
	eventually(t, "several attempts", func() bool { return router.calls.Load() > 5 })
	b.setFail(nil)
	stats := func() *sharehub.Stats {
		all, _ := s.queues.Hub.Stats(false)
		return all[sharehub.Queue{Group: "workers", Topic: jobs.ID}]
	}
	eventually(t, "all dead letters", func() bool { return stats().Dead == 0 && stats().Dropped == 1 })
	if a.HighWatermark() != 2 || b.HighWatermark() != 2 {
		t.Errorf("the topics have %d and %d dead letters, want 2 each", a.HighWatermark(), b.HighWatermark())
	}
}
