package sharehub

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

const (
	lingerWrite = 2 * time.Millisecond // how long the store of a lingerRig needs
	nextTake    = 7
)

// lingerRig is a partition with three jobs, of which the leases "a" and "b" hold the first two.
type lingerRig struct {
	*Partition
	t *testing.T
}

func newLingerRig(t *testing.T, rules share.Config) lingerRig {
	t.Helper()
	rules.LockDuration = time.Minute
	rules.DeliveryLimit = 5
	rules.MaxAcquired = 10
	hub := New(Config{
		Store: lateStore{&testStore{known: true}, lingerWrite}, MaxPartitions: 1, Logger: slog.New(slog.DiscardHandler),
		Rules: func(share.Key) share.Config { return rules },
		Begin: func(context.Context, share.Key, Log, bool) (int64, error) { return 0, nil },
	})
	t.Cleanup(hub.Close)
	jobs := newTestLog(t)
	jobs.publish(record.None, "a", "b", "c")
	p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	r := lingerRig{p, t}
	r.lock("a", 1)
	r.lock("b", 2)
	return r
}

// lock leases a job, which must take exactly one write.
func (r lingerRig) lock(member string, take uint64) {
	began := time.Now()
	limits := share.Limits{MaxRecords: 1, Exact: true, Worker: share.Worker{Take: take}}
	taken, err := r.Lease(r.t.Context(), Fetch{Member: member, MaxBytes: 1 << 20, Limits: limits})
	if err != nil || len(taken.Deliveries) != 1 {
		r.t.Fatalf("%s got %v; %v", member, taken.Deliveries, err)
	}
	taken.Release()
	if err := r.StoreLease(r.t.Context(), member); err != nil || time.Since(began) != lingerWrite {
		r.t.Errorf("the lock of %s took %v, want %v; %v", member, time.Since(began), lingerWrite, err)
	}
}

// ack returns the time until the ack is confirmed.
func (r lingerRig) ack(member string, offset int64, take uint64) time.Duration {
	began := time.Now()
	standings, err := r.Settle(r.t.Context(), member, []int64{offset}, nil, share.Ack, share.Options{}, share.Terms{NextTake: take})
	if err != nil || standings[0] != share.Held {
		r.t.Errorf("the ack of %s returned %v; %v", member, standings, err)
	}
	return time.Since(began)
}

func (r lingerRig) awaitEnd(offset int64) { _, _ = r.AwaitEnd(r.t.Context(), offset) }

func TestAnAckLingersUntilAWriteIsNeeded(t *testing.T) {
	const after = time.Millisecond
	for name, c := range map[string]struct {
		then    func(lingerRig)
		lingers time.Duration
	}{
		"nothing happens":       {func(lingerRig) {}, AckLinger},
		"another ack lingers":   {func(r lingerRig) { r.ack("b", 1, 8) }, AckLinger},
		"its take gets a job":   {func(r lingerRig) { r.lock("c", nextTake) }, after},
		"another take gets one": {func(r lingerRig) { r.lock("c", 8) }, after},
		"a plain ack arrives":   {func(r lingerRig) { r.ack("b", 1, 0) }, after},
		"a job is awaited":      {func(r lingerRig) { go r.awaitEnd(1) }, after},
		"a job is returned":     {func(r lingerRig) { _ = r.ReturnLease(r.t.Context(), "b") }, after},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLingerRig(t, share.Config{})
				took := make(chan time.Duration, 1)
				go func() { took <- r.ack("a", 0, nextTake) }()
				wait.For(t.Context(), after)
				c.then(r)
				if got := <-took; got != c.lingers+lingerWrite {
					t.Errorf("the ack was confirmed after %v, want %v", got, c.lingers+lingerWrite)
				}
			})
		})
	}
}

func TestAcksThatMustNotLinger(t *testing.T) {
	for name, c := range map[string]struct {
		rules share.Config
		take  uint64
	}{
		"no take follows":           {share.Config{}, 0},
		"its take has overtaken it": {share.Config{}, 2},
		"order by key":              {share.Config{Ordered: true}, nextTake},
		"results":                   {share.Config{KeepsResults: true}, nextTake},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if got := newLingerRig(t, c.rules).ack("a", 0, c.take); got != lingerWrite {
					t.Errorf("the ack was confirmed after %v, want %v", got, lingerWrite)
				}
			})
		})
	}
}
