package queue

import (
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// produced waits for a batch (partition.ProduceSink).
type produced chan error

func (p produced) Produced(_ int, r partition.ProduceResult) { p <- r.Err }
func (produced) Released(int)                                {}

// keptQueue is a Service whose group "workers" keeps its jobs in the topic "jobs", and is at offset 2
// there. No worker has ever read it.
func keptQueue(t *testing.T) (*Service, *cluster.Topic) {
	t.Helper()
	n := openNode(t)
	s := newService(t, n)
	s.groups.Start()
	s.Start()
	topic := createTopic(t, s, "jobs", 1)
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	for range 3 {
		b.Append(time.Now().UnixMilli(), nil, []byte("job"), nil)
	}
	batch, err := b.Build(nil)
	must(t, err)
	r, err := n.Replica(topic.ID, 0)
	must(t, err)
	done := make(produced, 1)
	r.Produce(batch, partition.AcksAll, 0, done)
	must(t, <-done)
	_, err = n.Propose(t.Context(), &cluster.AlterGroupConfigs{
		Group: "workers", Ops: []cluster.ConfigOp{{Kind: cluster.ConfigSet, Name: "fanfold.retention.spare", Value: "true"}},
	})
	must(t, err)
	_, err = s.groups.CoordinatorOf(t.Context(), "workers")
	must(t, err)
	reads := group.ShareStates{Group: "workers", Made: []group.Topic{coordinators.TopicOf(n.Image(), topic)}}
	eventually(t, "the group begins", func() bool { return s.groups.Tell(t.Context(), "workers", reads) == nil })
	must(t, s.Rewind(t.Context(), []share.Key{{Group: "workers", Topic: topic.ID}}, func(int) int64 { return 2 })[0])
	eventually(t, "all coordinators answer", func() bool { return s.positionsHere(n.Image(), &wanted{}).complete(n.Image()) })
	_, err = s.SyncGroup(t.Context(), "workers")
	must(t, err)
	return s, topic
}

// withoutEntry returns the metadata of a keptQueue as it would be below feature level 8.
func withoutEntry(s *Service) *cluster.Image {
	return s.Image().With(&cluster.DeleteQueue{ID: catalog.LookUp(s.Image(), jobsOfWorkers).ID})
}

// Coordinators that do not answer stop retention only where a queue may need the records.
func TestRetentionWithoutSomeCoordinators(t *testing.T) {
	s, jobs := keptQueue(t)
	logs := createTopic(t, s, "logs", 1)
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
	s.Retention.Refresh()
	before := s.Retention.known.Load().positions
	_, err := s.node.(*node.Node).Propose(t.Context(), &cluster.DeleteTopic{ID: old.ID})
	must(t, err)
	jobs, logs := createTopic(t, s, "jobs", 1), createTopic(t, s, "logs", 1)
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
	s.Retention.Refresh()
	must(t, s.Redrive(t.Context(), share.Key{Group: "workers", Topic: topic.ID}, 1, 1, 0))
	for range 2 {
		if from := s.Retention.From(topic.ID, 0); from != 1 {
			t.Errorf("retention keeps what is from %d on, want 1", from)
		}
		s.Retention.Refresh()
	}
	eventually(t, "the hold ends", func() bool {
		s.Retention.Refresh()
		return s.Retention.heldFrom(replication.GroupID{Topic: topic.ID}) == math.MaxInt64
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
