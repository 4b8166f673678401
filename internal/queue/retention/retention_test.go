//go:build ci

package retention

import (
	"context"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
	"github.com/fanfold/fanfold/replication"
)

// Service is what the tests call of the queue's service.
type Service interface {
	queuerig.Service
	Image() *cluster.Image
	Commit(context.Context, *catalog.Plan) error
	Partition(group string, t *cluster.Topic, number int32) (*sharehub.Partition, error)
	Purge(ctx context.Context, k share.Key, first, last int64) (queuewire.Purged, error)
	Redrive(ctx context.Context, k share.Key, first, last int64, delay time.Duration) error
}

// Assemble returns a service that is not started, its Retention, and the function that runs its store.
var Assemble func(*node.Node, *queuerig.Rig) (Service, *Retention, func())

var must, eventually = queuerig.Must, queuerig.Eventually

// assembled is a Retention with the service around it.
type assembled struct {
	Service
	*Retention
}

// keptQueue returns the queue of queuerig.Rig.KeptQueue.
func keptQueue(t *testing.T) (assembled, *cluster.Topic) {
	n := queuerig.OpenNode(t)
	rig := queuerig.New(t, n)
	s, r, _ := Assemble(n, rig)
	topic := rig.KeptQueue(t, n, s)
	eventually(t, "all coordinators answer", func() bool { return r.positionsHere(n.Image(), &wanted{}).complete(n.Image()) })
	return assembled{s, r}, topic
}

// withoutEntry returns the metadata of a keptQueue as it would be below feature level 8.
func withoutEntry(s Service) *cluster.Image {
	return s.Image().With(&cluster.DeleteQueue{ID: catalog.LookUp(s.Image(), queuewire.Queue{Topic: "jobs", Group: "workers"}).ID})
}

// Coordinators that do not answer stop retention only where a queue may need the records.
func TestRetentionWithoutSomeCoordinators(t *testing.T) {
	s, jobs := keptQueue(t)
	logs := queuerig.CreateTopic(t, s.host, "logs", 1)
	for _, c := range []struct {
		offsets, states bool // whether they answer
		entry           bool
		jobs, logs      int64
	}{
		{true, true, false, 2, math.MaxInt64},
		{false, true, false, 2, math.MaxInt64},
		{true, false, false, 0, math.MaxInt64},
		{false, false, false, 0, 0},
		{false, true, true, 2, math.MaxInt64},
		{false, false, true, 0, math.MaxInt64},
	} {
		image := s.node.Image()
		if !c.entry {
			image = withoutEntry(s)
		}
		w := s.wantedPositions(image)
		p := s.positionsHere(image, &w)
		if !c.offsets {
			clear(p.offsets)
			clear(p.readers)
		}
		if !c.states {
			clear(p.states)
			clear(p.begun)
			clear(p.of)
		}
		s.keepUnread(p, nil, image, &w)
		k := keepPlan{positions: p, image: image}
		if jobs, logs := k.from(replication.GroupID{Topic: jobs.ID}), k.from(replication.GroupID{Topic: logs.ID}); jobs != c.jobs || logs != c.logs {
			t.Errorf("%+v: jobs are kept from %d on, logs from %d", c, jobs, logs)
		}
	}
}

// A topic is created again while its queue's coordinator does not answer.
func TestRetentionOfNewTopicWithoutCoordinator(t *testing.T) {
	s, old := keptQueue(t)
	s.Refresh()
	before := s.known.Load().positions
	_, err := s.node.(*node.Node).Propose(t.Context(), &cluster.DeleteTopic{ID: old.ID})
	must(t, err)
	jobs, logs := queuerig.CreateTopic(t, s.host, "jobs", 1), queuerig.CreateTopic(t, s.host, "logs", 1)
	for last, wantLogs := range map[*positions]int64{before: math.MaxInt64, nil: 0} {
		image := withoutEntry(s)
		w := s.wantedPositions(image)
		p := s.positionsHere(image, &w)
		clear(p.offsets)
		clear(p.readers)
		s.keepUnread(p, last, image, &w)
		k := keepPlan{positions: p, image: image}
		if jobs, logs := k.from(replication.GroupID{Topic: jobs.ID}), k.from(replication.GroupID{Topic: logs.ID}); jobs != 0 || logs != wantLogs {
			t.Errorf("it has answered before: %v; jobs are kept from %d on, logs from %d", last != nil, jobs, logs)
		}
	}
}

// Records that are brought back are kept at once, before retention asks how far the groups are.
func TestRetentionKeepsRedrivenRecords(t *testing.T) {
	s, topic := keptQueue(t)
	s.Refresh()
	must(t, s.Redrive(t.Context(), share.Key{Group: "workers", Topic: topic.ID}, 1, 1, 0))
	for range 2 {
		if from := s.From(topic.ID, 0); from != 1 {
			t.Errorf("retention keeps what is from %d on, want 1", from)
		}
		s.Refresh()
	}
	eventually(t, "the hold ends", func() bool {
		s.Refresh()
		return s.heldFrom(replication.GroupID{Topic: topic.ID}) == math.MaxInt64
	})
}

// Whatever answer about positions is accepted means the same when it is encoded again.
func FuzzPositions(f *testing.F) {
	p := newPositions()
	p.offsets[3], p.readers[topicReader{"workers", "jobs"}], p.begun[share.Key{Group: "workers", Topic: [16]byte{1}, Partition: 7}] = true, true, true
	p.add(cluster.TopicID{1}, 7, position{5, math.MaxInt64})
	if got := newPositions(); got.mergeWithReaders(p.encodeWithReaders()) != nil || !reflect.DeepEqual(got, p) {
		f.Fatalf("%+v, want %+v", got, p)
	}
	f.Add(p.encodeWithReaders())
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, again := newPositions(), newPositions(); p.mergeWithReaders(b) == nil {
			if err := again.mergeWithReaders(p.encodeWithReaders()); err != nil || !reflect.DeepEqual(p, again) {
				t.Errorf("%+v comes back as %+v, %v", p, again, err)
			}
		}
	})
}

func TestPositionsComeBack(t *testing.T) {
	p := newPositions()
	p.offsets[3], p.offsets[4], p.states[0] = true, true, true
	p.add(cluster.TopicID{1}, 7, position{math.MaxInt64, 1 << 40})
	p.add(cluster.TopicID{1}, 7, position{5, math.MaxInt64})
	got := newPositions()
	if err := got.merge(p.encode()); err != nil || !reflect.DeepEqual(got, p) {
		t.Errorf("%+v, %v; want %+v", got, err, p)
	}
	b := p.encode()
	for n := range b {
		if err := newPositions().merge(b[:n]); err == nil && n != 20 { // where the list of positions begins
			t.Errorf("%d of %d bytes are taken", n, len(b))
		}
	}
}
