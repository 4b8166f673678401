package share

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const testReplaceFor = 10 * time.Minute

// updates is a partition that replaces waiting records, with its log and its stored state.
type updates struct {
	*Partition
	now   time.Time
	log   []Update
	state Stored
	// delay is that of the next records.
	delay time.Duration
}

func newUpdates() *updates {
	u := &updates{now: time.Unix(1_700_000_000, 0)}
	u.Partition = New(u.now, Config{
		LockDuration: 1000 * time.Hour, MaxAcquired: 2000, Ordered: true, Later: true, RecordsAttempts: true, ReplaceFor: testReplaceFor,
	}, State{})
	return u
}

// add appends a record. Keys that differ only above their low 32 bits collide in the first hash.
func (u *updates) add(key uint64) {
	u.log = append(u.log, Update{Keyed{int64(len(u.log)), key & (1<<32 - 1)}, key, u.now.UnixMilli(), u.now.Add(u.delay).UnixMilli()})
}

func (u *updates) reading(first, records int64) Reading {
	b := Read{First: first, Last: min(first+records, int64(len(u.log))) - 1}
	b.Updates = u.log[b.First : b.Last+1]
	for _, update := range b.Updates {
		b.Keys = append(b.Keys, update.Keyed)
		if update.Due > update.Published {
			b.Later = append(b.Later, Later{Offset: update.Offset, NotBefore: time.UnixMilli(update.Due)})
		}
	}
	return Reading{first, b.Last + 1, []Read{b}}
}

// readOn sees some more records, and reports whether there were any.
func (u *updates) readOn(records int64) bool {
	first, _, ok := u.NextUnseen()
	if !ok || first >= int64(len(u.log)) {
		return false
	}
	u.See(u.now, u.reading(first, records))
	return true
}

// publish adds records and sees them, without storing anything.
func (u *updates) publish(keys ...uint64) {
	for _, key := range keys {
		u.add(key)
	}
	for u.readOn(1000) {
	}
}

func (u *updates) store() {
	for changes, ok := u.Flush(); ok; changes, ok = u.Flush() {
		u.state.Apply(changes)
		u.Written(u.now)
	}
}

func (u *updates) crash() {
	u.Partition = Restore(u.now, 0, u.cfg, u.state.Snapshot())
	u.ReadBeforeDelivering(int64(len(u.log)))
}

// take returns the next job, or noRecord. It reads as little of the log as it can.
func (u *updates) take() int64 {
	for range 2*len(u.log) + 1 {
		first, _, ok := u.Next(u.now)
		if !ok || first >= int64(len(u.log)) {
			break
		}
		if d := u.Acquire(u.now, "worker", u.reading(first, 1), Limits{MaxRecords: 1, Exact: true}); len(d) > 0 {
			return d[0].First
		}
	}
	return noRecord
}

func (u *updates) settle(offset int64, v Verdict) {
	if _, err := u.Acknowledge(u.now, "worker", []Acknowledgement{{offset, offset, []Verdict{v}, Options{Delay: time.Second}}}, nil); err != nil {
		panic(err)
	}
}

// drain finishes all jobs that are due, and returns them.
func (u *updates) drain() (ran []int64) {
	for {
		u.store()
		offset := u.take()
		if offset == noRecord {
			return ran
		}
		ran = append(ran, offset)
		u.settle(offset, Ack)
	}
}

func TestReplacement(t *testing.T) {
	after := func(v Verdict) func(*updates) {
		return func(u *updates) {
			u.publish(1)
			u.settle(u.take(), v)
			u.now = u.now.Add(time.Minute)
			u.publish(1, 1)
		}
	}
	everyMinute := func(u *updates) {
		for range 60 {
			u.publish(1)
			u.now = u.now.Add(time.Minute)
		}
	}
	for name, c := range map[string]struct {
		story func(*updates)
		want  []int64
	}{
		"the newest of each key": {func(u *updates) { u.publish(1, 2, 1, 1, 2) }, []int64{3, 4}},
		"colliding keys":         {func(u *updates) { u.publish(1, 1<<32|1) }, []int64{0, 1}},
		"a retry":                {after(Release), []int64{0, 2}},
		"a snooze":               {after(Snooze), []int64{0, 2}},
		"an unstarted job":       {after(Return), []int64{2}},
		"the time limit":         {everyMinute, []int64{9, 59}},
		"an update without the delay": {func(u *updates) {
			u.delay = 24 * time.Hour
			everyMinute(u)
			u.delay = 0
			u.publish(1)
		}, []int64{60}},
		"a reminder that is moved": {func(u *updates) {
			u.delay = 48 * time.Hour
			u.publish(1)
			u.now = u.now.Add(time.Hour)
			u.publish(1)
			u.now = u.now.Add(u.delay)
		}, []int64{1}},
		"a longer limit": {func(u *updates) {
			everyMinute(u)
			cfg := u.cfg
			cfg.ReplaceFor = time.Hour
			u.SetConfig(cfg)
		}, []int64{59}},
		"a redrive": {func(u *updates) {
			u.publish(1)
			u.drain()
			u.BringBack(u.now, 0, 0, 0, nil)
			u.publish(1, 1)
		}, []int64{0, 2}},
		"a rewind": {func(u *updates) {
			u.publish(1, 1, 1)
			u.drain()
			u.Replay(u.now, 0, 2, nil)
		}, []int64{2}},
	} {
		for _, crashes := range []bool{false, true} {
			u := newUpdates()
			c.story(u)
			if crashes {
				u.store()
				u.crash()
			}
			if got := u.drain(); !slices.Equal(got, c.want) || len(u.waitingKeys) > 0 {
				t.Errorf("%s, crash %t: ran %v, want %v; %d keys are remembered", name, crashes, got, c.want, len(u.waitingKeys))
			}
		}
	}
}

func TestDebouncedKeyRunsDespiteSteadyUpdates(t *testing.T) {
	u := newUpdates()
	u.delay = 90 * time.Second
	var ran []int64
	for range 38 {
		u.publish(1)
		ran = append(ran, u.drain()...)
		u.now = u.now.Add(time.Minute)
	}
	if want := []int64{11, 23, 35}; !slices.Equal(ran, want) {
		t.Errorf("ran %v, want %v", ran, want)
	}
}

func TestDebouncedKeyRunsDespiteNewLeaders(t *testing.T) {
	run := func(crashEvery int) (ran []int64) {
		u := newUpdates()
		u.delay = time.Hour
		for minute := 1; minute <= 300; minute++ {
			u.publish(1)
			u.now = u.now.Add(time.Minute)
			u.Tick(u.now)
			ran = append(ran, u.drain()...)
			if minute%crashEvery == 0 {
				u.crash()
			}
		}
		return ran
	}
	undisturbed := run(1000)
	if got := run(7); len(got) == 0 || !slices.Equal(got, undisturbed) {
		t.Errorf("ran %v with a new leader every 7 minutes, and %v without", got, undisturbed)
	}
}

func TestRescheduledJobIsReplaced(t *testing.T) {
	u := newUpdates()
	u.delay = time.Minute
	u.publish(1)
	u.Reschedule(u.now, 0, u.now.Add(48*time.Hour), nil)
	u.now = u.now.Add(time.Hour)
	u.delay = 0
	u.publish(1)
	ran := u.drain()
	u.now = u.now.Add(48 * time.Hour)
	if ran = append(ran, u.drain()...); !slices.Equal(ran, []int64{1}) {
		t.Errorf("ran %v, want only the newer job", ran)
	}
}

func TestDebouncedKeyRunsDespiteVaryingDelays(t *testing.T) {
	u := newUpdates()
	random := rand.New(rand.NewPCG(1, 1))
	const step, longestDelay = 10 * time.Second, 6 * time.Minute
	lastRun := u.now
	for range 2000 {
		u.delay = longestDelay - time.Duration(random.IntN(5))*time.Minute
		u.publish(1)
		if len(u.drain()) > 0 {
			lastRun = u.now
		}
		if waited := u.now.Sub(lastRun); waited > longestDelay+testReplaceFor+longestDelay+step {
			t.Fatalf("the key has waited for %s", waited)
		}
		u.now = u.now.Add(step)
	}
}

func TestNewestJobDoesNotWaitForTheWriteOfItsReplacement(t *testing.T) {
	u := newUpdates()
	u.publish(1)
	u.publish(1)
	first := u.take()
	u.now = u.now.Add(time.Hour)
	u.crash()
	if again := u.drain(); first != 1 || !slices.Equal(again, []int64{1}) {
		t.Errorf("delivered %d, and %v after a crash; want only the newer job", first, again)
	}
}

func BenchmarkMillionUpdates(b *testing.B) {
	for _, keys := range []uint64{1000, 100_000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			for b.Loop() {
				u := newUpdates()
				random := rand.New(rand.NewPCG(1, 1))
				for range 1000 {
					for range 1000 {
						u.add(random.Uint64N(keys))
					}
					u.publish()
					u.store()
				}
				b.ReportMetric(float64(u.Memory())/1e6, "state-MB")
			}
		})
	}
}
