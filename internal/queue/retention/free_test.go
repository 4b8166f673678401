//go:build ci

package retention

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// freeingRig is a Service that makes no rounds by itself. Its topic has the offsets 0 to 3, each in a segment of
// its own, and its group has finished all but the first. So 1 and 2 may be freed.
type freeingRig struct {
	assembled
	t       *testing.T
	topic   *cluster.Topic
	key     share.Key
	replica *partition.Partition
}

func newFreeingRig(t *testing.T) *freeingRig {
	n := queuerig.OpenNode(t)
	rig := queuerig.New(t, n)
	service, retention, runStore := Assemble(n, rig)
	s := assembled{service, retention}
	rig.Groups.Start()
	s.host.Go(func() {
		defer s.hub.Close()
		runStore()
	})
	topic := queuerig.CreateTopic(t, s.host, "jobs", 1)
	r := &freeingRig{s, t, topic, share.Key{Group: "workers", Topic: topic.ID}, nil}
	r.deleteFinished("true")
	for range 4 {
		queuerig.Publish(t, n, topic, 1)
		r.replica = s.localPartition(topic.ID, 0)
		must(t, r.replica.Log().Roll())
	}
	_, err := rig.Groups.CoordinatorOf(t.Context(), "workers")
	must(t, err)
	r.rewind(0)
	if _, err := s.Purge(t.Context(), r.key, 1, 3); err != nil {
		t.Fatal(err)
	}
	eventually(t, "all coordinators answer, and the hold of the rewind has ended", func() bool {
		s.Refresh()
		return s.known.Load().complete && s.Image().QueuesComplete() && len(s.storedHolds()) == 0
	})
	return r
}

func (r *freeingRig) deleteFinished(value string) {
	_, err := r.node.(*node.Node).Propose(r.t.Context(), &cluster.AlterTopicConfigs{
		ID: r.topic.ID, Ops: []cluster.ConfigOp{{Kind: cluster.ConfigSet, Name: setting.DeleteFinished, Value: value}},
	})
	must(r.t, err)
}

func (r *freeingRig) rewind(offset int64) {
	must(r.t, r.Rewind(r.t.Context(), []share.Key{r.key}, func(int) int64 { return offset })[0])
}

// begin is step 1.
func (r *freeingRig) begin() *freeing {
	attempts := r.beginFreeings()
	if len(attempts) != 1 {
		r.t.Fatalf("there are %d attempts", len(attempts))
	}
	return attempts[0]
}

// freeSome makes rounds until one has freed records.
func (r *freeingRig) freeSome() {
	eventually(r.t, "records are freed", func() bool {
		r.freeFinished()
		return r.replica.Freed(0, 3)
	})
}

func (r *freeingRig) join() {
	p, err := r.Partition("joined", r.topic, 0)
	must(r.t, err)
	must(r.t, p.Refresh(r.t.Context()))
}

func TestFreedRecordsCannotBeRedriven(t *testing.T) {
	r := newFreeingRig(t)
	r.freeSome()
	for offset, freed := range []bool{false, true, true, false} {
		err := r.Redrive(t.Context(), r.key, int64(offset), int64(offset), 0)
		if errors.Is(err, kerr.OffsetOutOfRange) != freed || !freed && err != nil {
			t.Errorf("the redrive of offset %d: %v", offset, err)
		}
	}
}

// A group needs the records again after its state was looked at, and before the deletion is proposed.
func TestFreeingStopsAtTheLastMoment(t *testing.T) {
	for name, meanwhile := range map[string]func(*freeingRig){
		"a redrive":      func(r *freeingRig) { must(r.t, r.Redrive(r.t.Context(), r.key, 2, 2, 0)) },
		"a rewind":       func(r *freeingRig) { r.rewind(2) },
		"a group begins": (*freeingRig).join,
	} {
		t.Run(name, func(t *testing.T) {
			r := newFreeingRig(t)
			f := r.begin()
			meanwhile(r)
			r.propose(f)
			if r.replica.Freed(0, 3) {
				t.Error("records are freed")
			}
		})
	}
}

// Something changes after the coordinators were asked, or they have not all answered.
func TestFreeingChecksWhatItWasTold(t *testing.T) {
	for name, meanwhile := range map[string]func(*freeingRig, *positions){
		"the config is turned off":   func(r *freeingRig, _ *positions) { r.deleteFinished("false") },
		"offsets are out of reach":   func(_ *freeingRig, p *positions) { delete(p.offsets, 0) },
		"states are out of reach":    func(_ *freeingRig, p *positions) { delete(p.states, 0) },
		"a group is without a state": func(_ *freeingRig, p *positions) { p.readers[topicReader{"late", "jobs"}] = true },
		"a queue is created": func(r *freeingRig, _ *positions) {
			plan := catalog.NewPlan(r.Image())
			plan.Adopt("late", []string{"jobs"})
			must(r.t, r.Commit(r.t.Context(), plan))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFreeingRig(t)
			f, image := r.begin(), r.Image()
			readers := r.askReaders(t.Context(), image, []*freeing{f})
			meanwhile(r, readers)
			if err := r.free(t.Context(), f, image, readers); r.replica.Freed(0, 3) {
				t.Errorf("records are freed: %v", err)
			}
		})
	}
}

// A rewind has begun before the attempt, and is not stored yet.
func TestFreeingKeepsWhatIsHeld(t *testing.T) {
	r := newFreeingRig(t)
	defer r.Hold(replication.GroupID{Topic: r.topic.ID}, 2)()
	r.freeSome()
	if !r.replica.Freed(1, 1) || r.replica.Freed(2, 3) {
		t.Errorf("these segments are left: %+v", r.replica.SealedSegments())
	}
}
