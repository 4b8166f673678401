package sharehub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// testRouter routes a dead letter such as "ab 7" to the destinations a and b. m is a queue in memory.
type testRouter struct {
	DeadLetters // a router needs no producer

	mu     sync.Mutex
	broken byte // the destination that fails
	how    error
	got    map[byte][]string
}

func (r *testRouter) Place(context.Context, share.Key) (Place, error) {
	return Place{Copy: true, Fingerprint: "router", Route: func(l *record.Record) (places []Place, pass *Pass, _ error) {
		for _, to := range []byte(strings.Fields(string(l.Value))[0]) {
			if to != 'm' {
				places = append(places, Place{Topic: [16]byte{to}, Name: string(to)})
				continue
			}
			pass = &Pass{To: "m", Busy: r.failure(to), Send: func(context.Context) func() error {
				r.add(to, l)
				return func() error { return nil }
			}}
		}
		return places, pass, nil
	}}, nil
}

func (r *testRouter) Write(ctx context.Context, p share.Producer, batch []byte) (int64, error) {
	if err := r.failure(p.Topic[0]); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			<-ctx.Done()
		}
		return 0, err
	}
	for l, err := range record.Records(batch, record.Limits{}) {
		if err != nil {
			return 0, err
		}
		if ctx.Err() == nil {
			r.add(p.Topic[0], l)
		}
	}
	return 0, ctx.Err()
}

func (r *testRouter) failure(to byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to == r.broken {
		return r.how
	}
	return nil
}

func (r *testRouter) add(to byte, l *record.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.got[to] = append(r.got[to], string(l.Value))
}

// check checks that a destination has exactly its dead letters among values, in their order.
func (r *testRouter) check(t *testing.T, to byte, values []string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	want := slices.DeleteFunc(slices.Clone(values), func(v string) bool { return !strings.Contains(v, string(to)) })
	if !slices.Equal(r.got[to], want) {
		t.Fatalf("%c has %d dead letters, want %d, each once and in order", to, len(r.got[to]), len(want))
	}
}

func TestOneDestinationDoesNotHoldUpTheOthers(t *testing.T) {
	for name, broken := range map[string]struct {
		to  byte
		how error
	}{
		"full": {'a', kerr.PolicyViolation}, "silent": {'a', context.DeadlineExceeded}, "refusing": {'a', kerr.InvalidRecord},
		"in memory": {'m', errors.New("its client is slow")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				routeAround(t, &testRouter{broken: broken.to, how: broken.how, got: map[byte][]string{}})
			})
		})
	}
}

func routeAround(t *testing.T, router *testRouter) {
	t.Helper()
	jobs, broken := newTestLog(t), router.broken
	hub := deadLetterHub(t, &testStore{}, router)
	defer hub.Close()
	p, err := hub.Partition(share.Key{Group: "workers", Topic: [16]byte{1}}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	var values []string
	for range 2 { // each round has more dead letters than one step
		first := len(values)
		for i := range mostDeadLetters + 100 {
			values = append(values, fmt.Sprint([]string{"a", "b", "abm", "m"}[i%4], " ", len(values)))
		}
		jobs.publish(record.None, values[first:]...)
		rejectAll(t, p)
		wait.For(t.Context(), time.Minute)
		for _, to := range []byte("abm") {
			if to != broken {
				router.check(t, to, values)
			}
		}
		if v, err := p.View(t.Context(), 0, 0); err != nil || v.Dead != int64(len(values)/2) || !strings.Contains(v.Warning, router.how.Error()) {
			t.Fatalf("%d dead letters wait, with the warning %q, %v", v.Dead, v.Warning, err)
		}
	}
	if err := p.BringBack(t.Context(), 2, 2, 0); !errors.Is(err, errUnconfirmed) {
		t.Errorf("the redrive of a dead letter that is still on its way: %v", err)
	}
	router.mu.Lock()
	router.broken = 0
	router.mu.Unlock()
	wait.For(t.Context(), time.Minute)
	router.check(t, broken, values)
	router.check(t, 'b', values)
	if v, err := p.View(t.Context(), 0, 0); err != nil || v.Dead != 0 || v.Warning != "" {
		t.Errorf("%d dead letters wait, with the warning %q, %v", v.Dead, v.Warning, err)
	}
}

func rejectAll(t *testing.T, p *Partition) {
	t.Helper()
	taken, err := p.Lease(t.Context(), Fetch{Member: "a", Limits: share.Limits{MaxRecords: 1000, BatchRecords: 1000}, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	taken.Release()
	for _, d := range taken.Deliveries {
		p.Acknowledge("a", []share.Acknowledgement{{First: d.First, Last: d.Last, Verdicts: []share.Verdict{share.Reject}}}, func(error) {})
	}
}
