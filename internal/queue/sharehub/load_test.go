package sharehub

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// EpochEndOffset says that the log has only had its current epoch.
func (l *testLog) EpochEndOffset(_, epoch int32) (int32, int64, error) {
	return epoch, l.log.EndOffset(), nil
}

// restoredLog is a log whose earlier epochs end at an offset.
type restoredLog struct {
	*testLog
	at int64
}

func (l restoredLog) EpochEndOffset(current, epoch int32) (int32, int64, error) {
	if epoch < current {
		return epoch, l.at, nil
	}
	return l.testLog.EpochEndOffset(current, epoch)
}

// rig is a share partition with a config that can change.
type rig struct {
	*Partition
	t   *testing.T
	cfg share.Config
}

func newRig(t *testing.T, store *testStore, l Log, cfg share.Config) *rig {
	t.Helper()
	cfg.LockDuration, cfg.MaxAcquired = 30*time.Second, 2000
	r := &rig{t: t, cfg: cfg}
	hub := deadLetterHub(t, store, &testDeadTopic{t: t, logs: [2]*testLog{newTestLog(t), newTestLog(t)}, takes: 1 << 20, last: map[int64]int32{}})
	hub.cfg.Rules = func(share.Key) share.Config { return r.cfg }
	t.Cleanup(hub.Close)
	var err error
	if r.Partition, err = hub.Partition(share.Key{Group: "workers"}, l); err != nil {
		t.Fatal(err)
	}
	<-r.loaded
	return r
}

func (r *rig) fetch(f Fetch) (offsets []int64) {
	r.t.Helper()
	f.Limits.MaxRecords, f.MaxBytes = 500, 1<<20
	synctest.Wait() // for the writes
	taken, err := r.Take(&f)
	if err != nil {
		r.t.Fatal(err)
	}
	taken.Release()
	for _, d := range taken.Deliveries {
		for offset := d.First; offset <= d.Last; offset++ {
			offsets = append(offsets, offset)
		}
	}
	return offsets
}

func (r *rig) want(member string, offsets ...int64) {
	r.t.Helper()
	if got := r.fetch(Fetch{Member: member}); !slices.Equal(got, offsets) {
		r.t.Fatalf("%s gets %v, want %v", member, got, offsets)
	}
}

func (r *rig) accept(member string, offsets ...int64) error {
	var acks []share.Acknowledgement
	for _, offset := range offsets {
		acks = append(acks, share.Acknowledgement{First: offset, Last: offset, Verdicts: []share.Verdict{share.Ack}})
	}
	stored := make(chan error, 1)
	r.Acknowledge(member, acks, func(err error) { stored <- err })
	return <-stored
}

func (r *rig) mustAccept(member string, offsets ...int64) {
	r.t.Helper()
	if err := r.accept(member, offsets...); err != nil {
		r.t.Fatal(err)
	}
}

// After a restore the state may have finished records that the log has lost. New records with their
// offsets are delivered, also if they were there before the state was loaded.
func TestStateAheadOfItsLog(t *testing.T) {
	for _, start := range []int64{1, 6, 20} {
		t.Run(fmt.Sprint("start ", start), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				jobs, store := newTestLog(t), &testStore{known: true}
				jobs.epoch = 70_000
				jobs.publish(record.None, "0", "1", "2", "3", "new 4", "new 5", "new 6", "new 7")
				store.state.Apply(share.State{Start: start, Batches: []share.Batch{{First: start + 1, Last: start + 9, Status: share.Acknowledged}}})
				store.state.Epoch = 5
				want := []int64{4, 5, 6, 7}
				if start == 1 {
					want = slices.Insert(want, 0, 1)
				}
				r := newRig(t, store, restoredLog{jobs, 4}, share.Config{})
				r.want("a", want...)
				r.hub.Close()
				store.state.Epoch = jobs.epoch
				newRig(t, store, restoredLog{jobs, 4}, share.Config{}).want("a", want...) // the cut was stored
			})
		})
	}
}

// claimLog is a limiter that notes the claims, and lets all of them win.
type claimLog struct {
	Limiter
	claims []limiter.Claim
}

func (l *claimLog) Claim(_ context.Context, r *limiter.Claims) (firsts []limiter.Place, _ error) {
	l.claims = append(l.claims, r.Claims...)
	for _, c := range r.Claims {
		firsts = append(firsts, c.Place)
	}
	return firsts, nil
}

// The state need not know the records that were lost. An ordinary change of the leader loses none.
func TestRestoreFreesIDs(t *testing.T) {
	for epoch, want := range map[int32][]limiter.Claim{6: nil, 65_539: {limiter.Lost(limiter.Place{Offset: 1}, 65_539)}} {
		synctest.Test(t, func(t *testing.T) {
			jobs, store, claimed := newTestLog(t), &testStore{known: true}, &claimLog{}
			jobs.epoch = epoch
			jobs.publish(record.None, "kept")
			store.state.Apply(share.State{})
			store.state.Epoch = 5
			hub := deadLetterHub(t, store, nil)
			defer hub.Close()
			hub.cfg.Limiter = claimed
			hub.cfg.Rules = func(share.Key) share.Config {
				return share.Config{LockDuration: time.Minute, MaxAcquired: 10, Dedup: limiter.Dedup{Window: time.Hour}}
			}
			if _, err := hub.Partition(share.Key{Group: "workers"}, restoredLog{jobs, 1}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if !slices.Equal(claimed.claims, want) {
				t.Errorf("epoch %d: the claims are %v, want %v", epoch, claimed.claims, want)
			}
		})
	}
}

// A worker that answers while the new leader loads the state still has its job.
func TestLocksAreHandedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, store := newTestLog(t), &testStore{}
		jobs.publish(record.None, "long")
		old := newRig(t, store, jobs, share.Config{})
		old.want("a", 0)
		jobs.publish(record.None, "next")
		resume := old.hub.HandOver(t.Context(), [16]byte{}, 0)
		old.want("b")
		resume()
		old.want("b", 1)
		old.hub.Stop(t.Context())
		old.Leave("a") // the broker closes its connections
		old.hub.Close()

		hub, loading, stored := deadLetterHub(t, store, nil), make(chan struct{}), make(chan error, 1)
		defer hub.Close()
		hub.cfg.Store = slowStore{store, loading}
		p, err := hub.Partition(old.key, jobs)
		if err != nil {
			t.Fatal(err)
		}
		p.Acknowledge("a", []share.Acknowledgement{{Verdicts: []share.Verdict{share.Ack}}}, func(err error) { stored <- err })
		close(loading)
		if err := <-stored; err != nil {
			t.Errorf("the acknowledgement at the new leader: %v", err)
		}
		(&rig{Partition: p, t: t}).want("c")
	})
}

// A worker that waits for a write cannot renew, and does not lose its job by that.
func TestLocksLastWhileAWriteIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, store := newTestLog(t), &testStore{}
		jobs.publish(record.None, "short", "long")
		r := newRig(t, store, jobs, share.Config{})
		r.want("a", 0, 1)
		synctest.Wait()
		r.hub.cfg.Store = lateStore{store, time.Minute}
		r.mustAccept("a", 0)
		r.want("b")
		r.mustAccept("a", 1)
	})
}

// lateStore answers a save after a time.
type lateStore struct {
	*testStore
	after time.Duration
}

func (s lateStore) Save(ctx context.Context, save share.Save, done func(error)) {
	time.AfterFunc(s.after, func() { s.testStore.Save(ctx, save, done) })
}

// slowStore loads when a channel is closed.
type slowStore struct {
	*testStore
	loading chan struct{}
}

func (s slowStore) Load(ctx context.Context, k share.Key, epoch int32, session uint64) (*share.Stored, bool, error) {
	<-s.loading
	return s.testStore.Load(ctx, k, epoch, session)
}
