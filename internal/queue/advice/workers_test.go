package advice

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// holding is a reading in which AMQP consumers have held some jobs each since the start.
func holding(second float64, consumers, each int64) *Reading {
	gateway := []uint64{1}
	r := &Reading{At: epoch.Add(seconds(second)), Leaders: []LeaderReading{
		{Locked: consumers * each, Renewed: consumers * each, Leases: 1, Busy: gateway, Gateways: gateway},
	}}
	for i := range consumers {
		r.Workers = append(r.Workers, queuewire.Worker{ID: fmt.Sprint(i), Protocol: queuewire.AMQP, Held: each, BusySeconds: second, RunningSeconds: second})
	}
	return r
}

func TestPrefetchedJobsAreBacklog(t *testing.T) {
	var r run
	for second := 0.0; second < 600; second += readEvery {
		r.advice = r.tracker.Add(r.meter.Read(holding(second, 1, 500)))
	}
	a := r.advice
	if _, err := json.Marshal(a); err != nil || a.Needed != 2 || a.InFlight != 1 || a.Waiting != 499 || a.Prefetched != 499 || !strings.Contains(a.Text, "lower the prefetch") {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestUnheardWorkersAreNotAbsent(t *testing.T) {
	var r run
	partial := func(second float64) Advice {
		reading := holding(second, 2, 1)
		reading.Missing, reading.Uncounted = "node 2 is silent", true
		return r.tracker.Add(r.meter.Read(reading))
	}
	if a := partial(0); a.State != Unknown {
		t.Errorf("a first reading that lacks workers: %+v", a)
	}
	r.tracker.Add(r.meter.Read(holding(10, 6, 1)))
	for second := 20.0; second < 600; second += readEvery {
		if a := partial(second); a.Consumers != 6 || a.Needed != 6 {
			t.Fatalf("after %v s: %+v", second, a)
		}
	}
}

func TestOneHangingJobCostsOneConsumer(t *testing.T) {
	a, most := watch(4, func(s int64, _ int) (int64, LeaderReading) {
		return 3 * s, LeaderReading{Done: 3 * s, Ready: 2, Locked: 4, Serving: share.Serving{Seconds: 36_000 + float64(s)}, Busy: []uint64{1, 2, 3, 4}}
	})
	if most > 6 || a.Needed < 4 || !strings.Contains(a.Text, "some may hang") {
		t.Errorf("up to %d consumers: %+v", most, a)
	}
}

// The finished jobs say that one consumer is enough, but all eight are busy and jobs wait.
func TestNumberHoldsUnderPressure(t *testing.T) {
	var tracker Tracker
	for second := 0.0; second < 600; second += readEvery {
		s := Sample{At: epoch.Add(seconds(second)), Consumers: 8, Busy: 8, Locked: 8, Ready: 3, Came: 10, Done: 10, Served: share.Served{Jobs: 10, Seconds: 1}}
		if second > 60 { // some have crashed
			s.Consumers, s.Busy, s.Locked = 2, 2, 2
		}
		if a := tracker.Add(s); a.Needed < 8 {
			t.Fatalf("after %v s: %+v", second, a)
		}
	}
}

func TestAutoAckShowsItsSpeedInABacklog(t *testing.T) {
	var r run
	for s := int64(0); s < 300; s += readEvery {
		r.advice = r.tracker.Add(r.meter.Read(&Reading{
			At: epoch.Add(seconds(float64(s))), Leaders: []LeaderReading{{Done: s, Ended: s, Ready: 2 * s}},
			Partitions: []PartitionReading{{End: 3 * s, Committed: -1}},
			Workers:    []queuewire.Worker{{Protocol: queuewire.AMQP, AutoAck: true, Finished: s}},
		}))
	}
	if a := r.advice; a.Needed < 4 || a.Needed > 6 {
		t.Errorf("%+v", a)
	}
}

// One worker finishes two jobs of 0.2 s a second, and abandons one in 10 s, whose lock lasts for 5 minutes.
func TestAbandonedTakesAreNoConsumers(t *testing.T) {
	var tracker Tracker
	var a Advice
	for second := 0; second < 900; second += readEvery {
		takes := min(second, 300) / 10
		s := Sample{
			At: epoch.Add(seconds(float64(second))), Consumers: 1 + takes, Busy: takes, Takes: takes, Locked: int64(takes), Came: 20, Done: 19, Ended: 20,
			Served: share.Served{Jobs: 19, Seconds: 3.8}, Serving: share.Serving{Jobs: int64(takes), Seconds: float64(5 * takes * takes)},
		}
		s.Work.Add(19, 200*time.Millisecond)
		if second > 300 {
			s.TimedOut = 1
		}
		if a = tracker.Add(s); a.Needed > 6 { // so many seem to be there in the first minute
			t.Fatalf("after %d s: %+v", second, a)
		}
	}
	if a.Needed != 1 || a.Consumers != 1 {
		t.Errorf("%+v", a)
	}
}

func TestOneJobThatAlwaysFailsNeedsFewConsumers(t *testing.T) {
	var tracker Tracker
	for second := int64(0); second < 300; second += readEvery {
		s := Sample{
			At: epoch.Add(seconds(float64(second))), Consumers: 1, Busy: 1, Locked: 1, Ready: second / 2, Came: 5, Failed: 20, Ended: 20,
			Served: share.Served{Jobs: 20, Seconds: 10}, Serving: share.Serving{Jobs: 1},
		}
		s.Work.Add(20, 500*time.Millisecond)
		if a := tracker.Add(s); a.Needed > 4 {
			t.Fatalf("after %d s: %+v", second, a)
		}
	}
}

func TestWorkersWithAChannelForEachJobAreMeasured(t *testing.T) {
	var r run
	for s := int64(0); s < 300; s += readEvery {
		reading := holding(2, 4, 1)
		reading.At, reading.Leaders[0].Done = epoch.Add(seconds(float64(s))), s
		reading.Leaders[0].Work.Add(s, 4*time.Second)
		for i := range reading.Workers {
			reading.Workers[i].ID = fmt.Sprint(s, i)
		}
		r.advice = r.tracker.Add(r.meter.Read(reading))
	}
	if took := *r.advice.Processing; math.Abs(took-4) > 0.1 {
		t.Errorf("a job of 4 s takes %v s", took)
	}
}
