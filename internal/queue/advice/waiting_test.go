package advice

import (
	"strings"
	"testing"
)

// watch reads a share group every ten seconds for twenty minutes, and always runs as many consumers
// as are advised. at returns the end of its partition and what its leader knows after some seconds.
func watch(consumers int, at func(second int64, consumers int) (end int64, l LeaderReading)) (last Advice, most int) {
	var m Meter
	var t Tracker
	for second := int64(0); second <= 1200; second += 10 {
		end, l := at(second, consumers)
		l.Ended = l.Done
		l.Work.Add(l.Done, seconds(1))
		l.Served = l.Work.served()
		l.Serving.Jobs = l.Locked
		last = t.Add(m.Read(&Reading{
			At: epoch.Add(seconds(float64(second))), Consumers: consumers, Leaders: []LeaderReading{l},
			Partitions: []PartitionReading{{Topic: "jobs", End: end, Committed: -1, Lag: -1}},
		}))
		consumers, most = last.Needed, max(most, last.Needed)
	}
	return last, most
}

func TestOneHotKeyNeedsOneConsumer(t *testing.T) {
	a, most := watch(1, func(s int64, _ int) (int64, LeaderReading) {
		return 5000 + 50*s, LeaderReading{Done: s, Locked: 1, Blocked: 4999 + 49*s, Busy: []uint64{1}}
	})
	if most != 1 || a.Blocked == 0 || !strings.Contains(a.Text, "same key") {
		t.Errorf("up to %d consumers: %+v", most, a)
	}
}

func TestBacklogOfTwentyKeysNeedsTwentyConsumers(t *testing.T) {
	done := int64(0)
	a, most := watch(2, func(_ int64, consumers int) (int64, LeaderReading) {
		l := LeaderReading{Locked: int64(min(consumers, 20))}
		for c := range l.Locked {
			l.Busy = append(l.Busy, uint64(c))
		}
		done += 10 * l.Locked
		l.Done, l.Ready, l.Blocked = done, 20-l.Locked, 100_000-20-done
		return 100_000, l
	})
	if most != 20 || a.Needed != 20 {
		t.Errorf("up to %d consumers: %+v", most, a)
	}
}

func TestJobsForTomorrowNeedNoConsumer(t *testing.T) {
	a, _ := watch(0, func(s int64, _ int) (int64, LeaderReading) {
		return 100 * s, LeaderReading{Delayed: 90 * s, Blocked: 10 * s, Oldest: epoch}
	})
	if a.Needed != 0 || a.Arriving != 0 || a.State != OK || a.Oldest != 0 {
		t.Errorf("%+v", a)
	}
	a, _ = watch(1, func(s int64, _ int) (int64, LeaderReading) {
		return 5000, LeaderReading{Delayed: 5000 - 2*s, Done: 2 * s}
	})
	if a.Arriving < 1.9 || a.Arriving > 2.1 {
		t.Errorf("two jobs a second become due: %+v", a)
	}
}

func TestRenewedJobIsNotStuck(t *testing.T) {
	for renewed, want := range []State{Stuck, OK} {
		a, _ := watch(1, func(int64, int) (int64, LeaderReading) {
			return 1, LeaderReading{Locked: 1, Renewed: int64(renewed), Busy: []uint64{1}}
		})
		if a.State != want {
			t.Errorf("with %d renewed: %+v", renewed, a)
		}
	}
}

// The state changes late. The sentence does not.
func TestSentenceFitsTheFigures(t *testing.T) {
	var tracker Tracker
	for s := range 10 {
		tracker.Add(Sample{At: epoch.Add(seconds(float64(10 * s)))})
	}
	if a := tracker.Add(Sample{At: epoch.Add(seconds(100)), Ready: 7}); a.State != OK || !strings.Contains(a.Text, "7 records are waiting") {
		t.Errorf("%+v", a)
	}
}
