package simtest

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// Times of the store. Each request draws its own, up to these.
const (
	usualAnswer = 40 * time.Millisecond
	slowAnswer  = 2 * time.Second
	lateWrite   = 8 * time.Second // long enough for another leader to have uploaded the same records
)

// faultyStore is the tiered storage of a run.
type faultyStore struct {
	*storetest.Store
	troubled bool // it has a fault; only the goroutine of the faults uses this

	downloaded, disturbed, landedLate atomic.Int64 // see TieredFigures

	mu struct {
		sync.Mutex
		rng *rand.Rand
	}
}

func newFaultyStore(seed uint64) *faultyStore {
	s := &faultyStore{Store: storetest.New()}
	s.mu.rng = randOf(seed, "store")
	s.SetFault(s.within(usualAnswer))
	return s
}

// Get counts the records that nodes download.
func (s *faultyStore) Get(ctx context.Context, key string, into []byte) error {
	if err := s.Store.Get(ctx, key, into); err != nil {
		return err
	}
	_ = log.EachBatch(into, func(h *record.Header, batch []byte) error { // it fails for an index
		err := record.CheckCRC(batch)
		if err == nil {
			s.downloaded.Add(int64(h.Records))
		}
		return err
	})
	return nil
}

func (s *faultyStore) below(n int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.rng.Int64N(n)
}

func (s *faultyStore) upTo(d time.Duration) time.Duration { return time.Duration(s.below(int64(d))) }

// within lets a request take effect at some time before its answer. So a node may die between the two.
func (s *faultyStore) within(d time.Duration) storetest.Fault {
	return func(ctx context.Context, r storetest.Request, do func() error) error {
		err := storetest.Delay(s.upTo(d/2))(ctx, r, do)
		if !wait.For(ctx, s.upTo(d/2)) {
			return ctx.Err()
		}
		return err
	}
}

// landLate reports an error for each write or deletion, and carries it out later.
func (s *faultyStore) landLate(ctx context.Context, r storetest.Request, do func() error) error {
	if r.Verb == "GET" || r.Verb == "LIST" {
		return s.within(usualAnswer)(ctx, r, do)
	}
	time.AfterFunc(s.upTo(lateWrite), func() {
		if do() == nil {
			s.landedLate.Add(1)
		}
	})
	return context.DeadlineExceeded
}

// hangUntil answers no request before the fault is over.
func hangUntil(over <-chan struct{}) storetest.Fault {
	return func(ctx context.Context, _ storetest.Request, do func() error) error {
		select {
		case <-over:
			return do()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// storeFaults are the names of the store's faults.
var storeFaults = []string{storeFails, storeHangs, storeIsSlow, storeWritesLate}

const (
	storeFails      = "store fails"
	storeHangs      = "store hangs"
	storeIsSlow     = "store is slow"
	storeWritesLate = "store writes late"
)

func (s *faultyStore) faultKinds() (all []faultKind) {
	for _, name := range storeFaults {
		all = append(all, faultKind{name, 4, 1, func(f *faults, last time.Duration) bool { return s.disturb(f, name, 2*last) }})
	}
	return all
}

// disturb gives all requests a fault, or half of them, unless the store has one already.
func (s *faultyStore) disturb(f *faults, name string, last time.Duration) bool {
	if s.troubled {
		return false
	}
	s.troubled = true
	over, oneIn, usual := make(chan struct{}), 1+f.rng.Int64N(2), s.within(usualAnswer)
	fault := map[string]storetest.Fault{
		storeFails: storetest.Fail, storeHangs: hangUntil(over), storeIsSlow: s.within(slowAnswer), storeWritesLate: s.landLate,
	}[name]
	f.cluster.trace("the %s for one in %d requests", name, oneIn)
	s.SetFault(func(ctx context.Context, r storetest.Request, do func() error) error {
		if s.below(oneIn) > 0 {
			return usual(ctx, r, do)
		}
		s.disturbed.Add(1)
		return fault(ctx, r, do)
	})
	f.after(last, func() {
		f.cluster.trace("the store works again")
		s.troubled = false
		s.SetFault(usual)
		close(over)
	})
	return true
}
