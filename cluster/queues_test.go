package cluster

import (
	"errors"
	"maps"
	"reflect"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

func testQueue(id uint64, topic, group string, configs map[string]string) *CreateQueue {
	return &CreateQueue{Queue{ID: id, QueueKey: QueueKey{topic, group}, TopicID: map[string]TopicID{"t": {1}, "new": {2}}[topic], Configs: configs}}
}

func (m definitionsMachine) wantOutdated(what string, c Command) {
	m.t.Helper()
	if err := m.try(c); !errors.Is(err, ErrChangedMeanwhile) {
		m.t.Errorf("%s: %v, want that it has changed meanwhile", what, err)
	}
}

func TestTogetherIsAllOrNothing(t *testing.T) {
	m := newDefinitionsMachine(t)
	create := func(id uint64, owner Owner) *Together {
		return &Together{ID: id, Steps: []Command{
			&CreateTopic{Name: "new", ID: TopicID{2}, Assignment: [][]int32{{1}}},
			testQueue(7, "new", "g", nil),
			&Define{ID: 1, Changes: []DefinitionChange{owned("binding", owner)}},
		}}
	}
	refused, whole := create(1, QueueOwner(8)), create(2, QueueOwner(7))
	if err := m.try(refused); err == nil || m.Image().Topic("new") != nil || m.Image().NumQueues() != 0 || m.Image().Node(1).Replicas() != 1 {
		t.Errorf("after %v the earlier steps have left something", err)
	}
	m.must(whole)
	if m.try(whole) == nil || !m.Applied(whole) || m.Applied(refused) {
		t.Error("a command that comes twice is not told from one that was refused")
	}
	m.must(&DeleteQueue{ID: 7, Version: 1})
	if keys := keysOf(m.Image(), ""); keys != "" {
		t.Errorf("the deleted queue has left %q", keys)
	}
}

func TestLateCommandsMissALaterQueue(t *testing.T) {
	m := newDefinitionsMachine(t)
	withoutQueue, unused := m.Image().GroupUnchanged("g"), m.Image().TopicUnchanged("t")
	m.must(testQueue(7, "t", "g", nil))
	m.wantOutdated("a second creation", testQueue(8, "t", "g", nil))
	m.wantOutdated("a topic that has got a queue", unused)
	m.must(&ChangeQueue{ID: 7, Version: 1, Closing: true})
	m.must(&ChangeQueue{ID: 7, Version: 2})
	m.wantOutdated("the deletion of a queue that was opened again", &DeleteQueue{ID: 7, Version: 2})
	m.must(&DeleteQueue{ID: 7, Version: 3})
	m.wantOutdated("a creation before the states are gone", testQueue(8, "t", "g", nil))
	m.must(&QueuePurged{Group: "g", ID: 7})
	m.wantOutdated("a group in which a queue has come and gone", withoutQueue)
	m.must(unused)
	m.must(testQueue(9, "gone", "h", map[string]string{setting.DeadLetters: "t"}))
	m.wantOutdated("a topic that gets dead letters now", unused)
	m.must(testQueue(8, "t", "g", nil))
	m.wantOutdated("the deletion of the earlier queue", &DeleteQueue{ID: 7, Version: 1})
}

func TestGroupConfigsReachAllQueues(t *testing.T) {
	m := newDefinitionsMachine(t)
	m.must(testQueue(1, "t", "g", map[string]string{setting.TTL: "1", setting.Spare: "true"}))
	m.must(testQueue(2, "u", "g", map[string]string{setting.TTL: "2", setting.Spare: "true"}))
	m.must(testQueue(3, "t", "h", nil))
	m.must(&AlterGroupConfigs{Group: "g", Ops: []ConfigOp{{Name: setting.Paused, Value: "true"}}})
	i := m.Image()
	if got, want := i.AgreedConfigs("g"), (map[string]string{setting.Spare: "true", setting.Paused: "true"}); !maps.Equal(got, want) {
		t.Errorf("the group shows %v, want %v", got, want)
	}
	if first, other := i.QueueByID(1), i.QueueByID(3); first.Configs[setting.TTL] != "1" || first.Version != 2 || other.Version != 1 {
		t.Errorf("its first queue is %+v, and that of another group %+v", first, other)
	}
}

func TestQueuesOutlastASnapshot(t *testing.T) {
	m := newDefinitionsMachine(t)
	m.must(&CreateTopic{Name: offsetsTopic, ID: TopicID{9}, Assignment: [][]int32{{1}, {2}}})
	for id := range int32(2) {
		n := testNode(id+1, "")
		n.MaxFeatureLevel = QueueEntriesLevel
		m.must(&RegisterNode{Node: n})
	}
	m.must(&RaiseFeatureLevel{Level: QueueEntriesLevel})
	m.must(&QueuesBackfilled{Partition: 0})
	for id := uint64(1); id <= 2; id++ {
		m.must(&QueuePurged{Group: "g", ID: id - 1})
		m.must(testQueue(id, "t", "g", nil))
		m.must(&DeleteQueue{ID: id, Version: 1, KeepGroup: true})
	}
	whole := testQueue(3, "t", "h", map[string]string{setting.DeadLetters: "dlq.t"})
	whole.Queue.VirtualHost, whole.Queue.Name, whole.Queue.Start, whole.Queue.OwnsTopic, whole.Queue.Closing = "v", "n", []int64{4}, true, true
	m.must(whole)

	before := m.Image()
	if err := m.Restore(m.Snapshot()); err != nil {
		t.Fatal(err)
	}
	facts := func(i *Image) []any {
		return []any{i.QueueByID(3), i.DeletedQueue("g", TopicID{1}), i.GroupUnchanged("g"), i.TopicUnchanged("dlq.t"), i.QueueBackfill()}
	}
	if got, want := facts(m.Image()), facts(before); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if m.must(&QueuesBackfilled{Partition: 1}); before.QueuesComplete() || !m.Image().QueuesComplete() {
		t.Error("the backfill does not end with its last partition")
	}
}
