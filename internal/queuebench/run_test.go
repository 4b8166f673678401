package queuebench

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// memory is a queue with planted faults. Publishing and confirming an ack take a millisecond each.
type memory struct {
	groups     []chan []byte
	copies     map[[2]int64]int        // by group and job, if not 1
	stalls     map[int64]time.Duration // of publishing, by job
	damages    bool
	dropsNacks bool
	ackError   error
	keys       sync.Map
}

func (m *memory) Publish(ctx context.Context, _ int, key, value []byte) error {
	j, _ := jobOf(value)
	if !wait.For(ctx, time.Millisecond+m.stalls[j.number]) {
		return ctx.Err()
	}
	m.keys.Store(string(key), true)
	value = bytes.Clone(value)
	if m.damages {
		value[len(value)-1]++
	}
	for i, group := range m.groups {
		copies, planted := m.copies[[2]int64{int64(i), j.number}]
		if !planted {
			copies = 1
		}
		for range copies {
			group <- value
		}
	}
	return nil
}

func (m *memory) Work(ctx context.Context, group, workers int, handle func(Delivery)) error {
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for {
				select {
				case value := <-m.groups[group]:
					handle(held{m, group, value})
				case <-ctx.Done():
					return
				}
			}
		})
	}
	all.Wait()
	return nil
}

type held struct {
	*memory
	group int
	value []byte
}

func (h held) Value() []byte { return h.value }
func (held) Ack()            {}

func (h held) Nack() {
	if !h.dropsNacks {
		h.groups[h.group] <- h.value
	}
}

func (h held) Wait(ctx context.Context) error {
	wait.For(ctx, time.Millisecond)
	return h.ackError
}

// measure runs a load for two seconds of virtual time. With a rate of 100 that makes 201 jobs.
func measure(t *testing.T, m *memory, l Load) (r *Result, err error) {
	l.Publishers = 1
	l.Workers = 2
	l.Groups = max(l.Groups, 1)
	l.JobBytes = 32
	l.Warmup = time.Second
	l.Duration = time.Second
	l.LostAfter = 20 * time.Second
	synctest.Test(t, func(t *testing.T) {
		for range l.Groups {
			m.groups = append(m.groups, make(chan []byte, 20_000))
		}
		run := New(m, l)
		r, err = run.Measure(t.Context())
		if n := len(run.ledger.mu.jobs); err == nil && n > 0 {
			t.Errorf("the ledger keeps %d finished jobs", n)
		}
		if run.now() > time.Minute {
			t.Errorf("the run took %v", run.now())
		}
	})
	return r, err
}

func near(got, want float64) bool { return got >= want*0.97 && got <= want*1.03 }

func TestRatesAndTimes(t *testing.T) {
	m := &memory{stalls: map[int64]time.Duration{5: 100 * time.Millisecond}} // in the warm-up
	r, err := measure(t, m, Load{Rate: 100, Groups: 2, JobTime: 5 * time.Millisecond, Keys: 7})
	if err != nil {
		t.Fatal(err)
	}
	if !near(r.PublishedPerSecond, 100) || !near(r.JobsPerSecond, 200) || !near(r.Start.Max, 1) || !near(r.Ack.Max, 7) || r.CutShort {
		t.Errorf("%+v, to start %+v, to ack %+v", r, r.Start, r.Ack)
	}
	keys := 0
	for range m.keys.Range {
		keys++
	}
	if keys != 7 {
		t.Errorf("%d keys", keys)
	}
}

func TestPlantedFaults(t *testing.T) {
	for name, c := range map[string]struct {
		queue *memory
		want  []Group
		err   error
	}{
		"planned failures are no repeats": {&memory{}, []Group{{Finished: 201, Failed: 20}}, nil},
		"a repeat of a failed job": {
			&memory{copies: map[[2]int64]int{{0, 9}: 2}}, []Group{{Finished: 201, Failed: 20, Repeats: 1}}, nil,
		},
		"neither a repeat nor another group hides a loss": {
			&memory{copies: map[[2]int64]int{{1, 3}: 0, {1, 4}: 2}},
			[]Group{{Finished: 201, Failed: 20}, {Finished: 200, Failed: 20, Lost: 1, Repeats: 1}}, ErrLost,
		},
		"failed jobs do not come again": {&memory{dropsNacks: true}, []Group{{Finished: 181, Failed: 20, Lost: 20}}, ErrLost},
		"acks are refused":              {&memory{ackError: errors.New("late")}, []Group{{Finished: 201, Failed: 20, Unconfirmed: 201}}, nil},
	} {
		r, err := measure(t, c.queue, Load{Rate: 100, Groups: len(c.want), FailShare: 0.1})
		if !errors.Is(err, c.err) || r == nil || !slices.Equal(r.Groups, c.want) {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}

func TestRunsWithoutAResult(t *testing.T) {
	for want, m := range map[string]*memory{
		"was changed":   {damages: true, dropsNacks: true},
		"the first job": {copies: map[[2]int64]int{{0, 0}: 0}},
	} {
		if r, err := measure(t, m, Load{Rate: 100}); r != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v, %v; want %q", r, err, want)
		}
	}
}

func TestARunThatEndsEarlyKeepsItsFiguresAndClaimsNoLoss(t *testing.T) {
	r, err := measure(t, &memory{stalls: map[int64]time.Duration{151: time.Hour}}, Load{Rate: 100})
	if err == nil || !strings.Contains(err.Error(), "not confirmed") || r == nil || r.Groups != nil || !near(r.JobsPerSecond, 50) {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestTheRateOfSlowJobsDoesNotDependOnTheirWaves(t *testing.T) {
	for _, took := range []time.Duration{600 * time.Millisecond, 700 * time.Millisecond} {
		r, err := measure(t, &memory{}, Load{JobTime: took})
		if err != nil || !near(r.JobsPerSecond, 2/took.Seconds()) {
			t.Errorf("jobs of %v: %+v, %v", took, r, err)
		}
	}
}

func TestAllClientsConnectBeforeTheRateBegins(t *testing.T) {
	m := &memory{stalls: map[int64]time.Duration{-2: 5 * time.Second}}
	r, err := measure(t, m, Load{Rate: 100, Clients: 3, Backlog: 2})
	if err != nil || r.Published != 203 || !near(r.Stored.Max, 1) {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestNotesNameTheLimit(t *testing.T) {
	for want, l := range map[string]Load{
		"":                       {Rate: 200},
		"at least 3 workers":     {Rate: 204, JobTime: 10 * time.Millisecond},
		"--backlog of 1.":        {Rate: 200, JobTime: 5 * time.Millisecond, Backlog: 1},
		"more --keys":            {JobTime: 20 * time.Millisecond, Keys: 1},
		"--publishers may reach": {},
		"publishers fell behind": {Rate: 2000},
		"too few":                {Rate: 0.1},
	} {
		l.Workers = 2
		l.Groups = 1
		r, err := measure(t, &memory{}, l)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(l.Notes(r), " "); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%q; want %q", got, want)
		}
	}
}

func TestAStallCountsForAllJobsThatWereDue(t *testing.T) {
	r, err := measure(t, &memory{stalls: map[int64]time.Duration{120: 3 * time.Second}}, Load{Rate: 100})
	if err != nil || r.Published != 201 || r.Start.P50 < 2000 {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestSlowWorkersHoldPublishersBack(t *testing.T) {
	r, err := measure(t, &memory{}, Load{JobTime: 20 * time.Millisecond})
	if err != nil || !near(r.PublishedPerSecond, 100) || r.Ack.Max > 1100 || r.CutShort {
		t.Errorf("%+v, %v", r, err)
	}
}

func TestAnImpossibleRateEndsAndSaysSo(t *testing.T) {
	r, err := measure(t, &memory{}, Load{Rate: 1e9, JobTime: 100 * time.Millisecond})
	if err != nil || !r.CutShort {
		t.Errorf("%+v, %v", r, err)
	}
}

func FuzzJob(f *testing.F) {
	f.Add(make([]byte, MinJobBytes), int64(7))
	f.Add([]byte("short"), int64(0))
	f.Fuzz(func(t *testing.T, value []byte, number int64) {
		want := job{number, time.Second}
		fits := len(value) >= MinJobBytes
		if fits {
			value = bytes.Clone(value)
			want.stamp(value)
		}
		if got, intact := jobOf(value); intact != fits || fits && got != want {
			t.Errorf("%+v, intact: %v", got, intact)
		}
	})
}
