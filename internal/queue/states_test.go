package queue

import (
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
)

var jobsOfWorkers = queuewire.Queue{Topic: "jobs", Group: "workers"}

func keptQueue(t *testing.T) (*Service, *cluster.Topic) {
	n := queuerig.OpenNode(t)
	rig := queuerig.New(t, n)
	s := newService(n, rig)
	return s, rig.KeptQueue(t, n, s)
}

func wantStart(t *testing.T, s *Service, topic *cluster.Topic, want int64) {
	t.Helper()
	if at, err := s.Progress(t.Context(), share.Key{Group: "workers", Topic: topic.ID}); at.Start != want || err != nil {
		t.Errorf("the queue is at offset %d (%v), want %d", at.Start, err, want)
	}
}

// deleteQueue only proposes the command, as a caller does whose node dies after that.
func deleteQueue(t *testing.T, s *Service) catalog.Entry {
	t.Helper()
	p := catalog.NewPlan(s.Image())
	e := catalog.LookUp(p.Image, jobsOfWorkers)
	p.Delete(e, true)
	must(t, s.Commit(t.Context(), p))
	must(t, s.AwaitPurged(t.Context(), e.Group, e.Log))
	return e
}

func TestDeletionEndsWithoutItsCaller(t *testing.T) {
	s, topic := keptQueue(t)
	deleteQueue(t, s)
	s.CheckStates()
	wantStart(t, s, topic, -1)
	if g, err := s.SyncGroup(t.Context(), "workers"); g.Type != "" || err != nil || s.Image().NumQueues() != 0 {
		t.Errorf("the group is %+v (%v), and there are %d queues", g, err, s.Image().NumQueues())
	}
}

func TestLateRemovalSparesTheNextQueue(t *testing.T) {
	s, topic := keptQueue(t)
	old := deleteQueue(t, s)
	p := catalog.NewPlan(s.Image())
	p.Create(catalog.NewQueue(p.Image, old.QueueKey, nil))
	must(t, s.Commit(t.Context(), p))
	wantStart(t, s, topic, 0)
	if _, err := s.Purge(t.Context(), share.Key{Group: "workers", Topic: topic.ID}, 0, 0); err != nil {
		t.Fatal(err)
	}

	must(t, s.removeStates(t.Context(), &cluster.DeletedQueue{ID: old.ID, QueueKey: old.QueueKey, TopicID: topic.ID}))
	wantStart(t, s, topic, 1)
}

// The metadata and the groups are restored from before the queue was made, and its state is newer.
func TestStateWithoutEntryIsAdopted(t *testing.T) {
	s, topic := keptQueue(t)
	deleteQueue(t, s)
	must(t, s.Rewind(t.Context(), []share.Key{{Group: "workers", Topic: topic.ID}}, func(int) int64 { return 2 })[0])
	s.CheckStates()
	if !catalog.LookUp(s.Image(), jobsOfWorkers).Works() {
		t.Error("the state has got no entry")
	}
	wantStart(t, s, topic, 2)
}
