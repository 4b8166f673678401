package sharehub

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// busyStore postpones every write, until the test calls what it finds in ready.
type busyStore struct {
	testStore
	ready chan func()
	saves atomic.Int32
}

func (s *busyStore) Postpone(_ share.Key, ready func()) bool {
	s.ready <- ready
	return true
}

func (s *busyStore) Save(ctx context.Context, save share.Save, done func(error)) {
	s.saves.Add(1)
	s.testStore.Save(ctx, save, done)
}

// What is acknowledged while the store is busy becomes one write, and is not answered before.
func TestWritesWaitForABusyStore(t *testing.T) {
	for name, c := range map[string]struct {
		then  func(p *Partition, ready func())
		saves int32
		want  error
	}{
		"it gets ready": {func(_ *Partition, ready func()) { ready() }, 1, nil},
		"it gets ready while the partition is in use": {func(p *Partition, ready func()) {
			p.mu.Lock()
			defer p.mu.Unlock()
			ready()
		}, 1, nil},
		"the partition is given up before": {func(p *Partition, ready func()) {
			p.hub.Close()
			ready()
		}, 0, errClosed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				jobs, store := newTestLog(t), &busyStore{testStore: testStore{known: true}, ready: make(chan func(), 10)}
				jobs.publish(record.None, "a", "b", "c")
				hub := deadLetterHub(t, store, nil)
				defer hub.Close()
				p, answers := acceptEach(t, hub, jobs)
				synctest.Wait()
				if len(answers) != 0 || store.saves.Load() != 0 || len(store.ready) != 1 {
					t.Fatalf("%d answers, %d writes and %d questions to the busy store", len(answers), store.saves.Load(), len(store.ready))
				}
				c.then(p, <-store.ready)
				for range cap(answers) {
					if err := <-answers; !errors.Is(err, c.want) {
						t.Errorf("answered with %v, want %v", err, c.want)
					}
				}
				if saves := store.saves.Load(); saves != c.saves {
					t.Errorf("%d writes, want %d", saves, c.saves)
				}
			})
		})
	}
}

// acceptEach takes all records of a log, and accepts them one by one.
func acceptEach(t *testing.T, hub *Hub, jobs *testLog) (p *Partition, answers chan error) {
	t.Helper()
	p, err := hub.Partition(share.Key{Group: "workers", Topic: [16]byte{1}}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	<-p.loaded
	taken, err := p.Take(&Fetch{Member: "a", Limits: share.Limits{MaxRecords: 100}, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	taken.Release()
	answers = make(chan error, jobs.HighWatermark())
	for offset := range jobs.HighWatermark() {
		p.Acknowledge("a", []share.Acknowledgement{{First: offset, Last: offset, Verdicts: []share.Verdict{share.Ack}}}, func(err error) { answers <- err })
	}
	return p, answers
}

// A single active consumer takes over when the count has no locked record. It must get that of the last consumer first.
func TestCountWaitsForAnEndedLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publish(record.None, "a")
		hub := deadLetterHub(t, lateStore{&testStore{known: true}, time.Second}, nil)
		defer hub.Close()
		p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
		if err != nil {
			t.Fatal(err)
		}
		<-p.loaded
		r := &rig{Partition: p, t: t}
		r.want("last", 0)
		jobs.publish(record.None, "b")
		for locked := int64(1); locked > 0; {
			wait.For(t.Context(), 250*time.Millisecond)
			counts, err := p.Count(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			locked = counts.Locked
		}
		r.want("next", 0, 1)
	})
}
