package advice

import (
	"strings"
	"testing"
	"time"
)

// renewing lets time pass as follow does, with consumers that renew their locks and an operator that follows the advice at once.
func (r *run) renewing(until float64, change func(*Reading)) (most int) {
	for r.now < until {
		r.plant.run(r.now + readEvery)
		reading := r.read()
		reading.Leaders[0].Renewed = reading.Leaders[0].Locked
		change(reading)
		r.advice = r.tracker.Add(r.meter.Read(reading))
		most = max(most, r.advice.Needed)
		r.scale(max(r.advice.Needed, r.consumers))
	}
	return most
}

func unchanged(*Reading) {}

func working(work, rate float64) *run {
	r := &run{plant: newPlant(1, work, 1, constant(rate))}
	r.scale(2)
	r.renewing(900, unchanged)
	return r
}

func TestHangingRecordsStopTheRise(t *testing.T) {
	r := working(1, 1.5)
	r.work = 1e9
	held := r.renewing(r.now+3*60, unchanged)
	most := r.renewing(r.now+3600, unchanged)
	if a := r.advice; most != held || most > 16 || a.State != Stuck || !strings.Contains(a.Text, "no record has finished for 1h") {
		t.Errorf("%d consumers after 3 minutes, and up to %d later: %+v", held, most, a)
	}

	r.running, r.work = nil, 1 // the consumers are restarted
	r.has, r.free, r.consumers = nil, nil, 0
	r.scale(held)
	if r.renewing(r.now+1200, unchanged); r.advice.State == Stuck || r.advice.Waiting > 100 {
		t.Errorf("after the repair: %+v", r.advice)
	}
}

func TestLongRecordsThatWereSeenBeforeAreNoStandstill(t *testing.T) {
	r := working(1, 0.1)
	r.rate, r.work = constant(0), 1200
	r.publish(1)
	r.renewing(r.now+3600, unchanged)
	r.work = 1
	r.publish(1000)
	r.renewing(r.now+3600, unchanged)
	r.work = 1200
	r.publish(1)
	for end := r.now + 1800; r.now < end; {
		if r.renewing(r.now+readEvery, unchanged); r.advice.State == Stuck {
			t.Fatalf("%+v", r.advice)
		}
	}
}

func TestFirstRecordsOfAQueueMayHangToo(t *testing.T) {
	r := &run{plant: newPlant(1, 1e9, 1, constant(0))}
	r.scale(2)
	r.publish(2)
	if r.renewing(firstRecordWithin.Seconds()-60, unchanged); r.advice.State == Stuck {
		t.Errorf("too early: %+v", r.advice)
	}
	if r.renewing(r.now+120, unchanged); r.advice.State != Stuck {
		t.Errorf("%+v", r.advice)
	}
}

func TestPausedQueueKeepsOnlyConsumersThatWork(t *testing.T) {
	var tracker Tracker
	var a Advice
	for second := 0.0; second < 600; second += readEvery {
		s := Sample{At: epoch.Add(seconds(second)), Paused: true, Consumers: 4, Ready: 500, Came: 10}
		if second < 300 {
			s.Busy, s.Locked, s.Renewed = 4, 4, 4
			s.Serving.Jobs, s.Serving.Seconds = 4, 4*second
		}
		if a = tracker.Add(s); a.State != Paused || a.Needed != s.Busy {
			t.Fatalf("after %v s: %+v", second, a)
		}
	}
}

func TestDeadLettersNeedNoConsumer(t *testing.T) {
	var tracker Tracker
	for second := 0.0; second < 3600; second += readEvery {
		a := tracker.Add(Sample{At: epoch.Add(seconds(second)), DeadLetters: true, Ready: 3, Oldest: time.Hour})
		if a.State != OK || a.Needed != 0 || a.Text != "No consumer is needed at the moment: the queue holds 3 dead letters for review." {
			t.Fatalf("after %v s: %+v", second, a)
		}
	}
}

func TestAdviceForMoreNeverSaysThatConsumersKeepUp(t *testing.T) {
	r := &run{plant: newPlant(1, 0.5, 1, constant(5)), idle: true}
	r.scale(1)
	r.follow(200, func(*Advice) {})
	r.waiting, r.rate = nil, constant(0.5) // a purge, and the burst is over
	asked := 0
	r.follow(900, func(a *Advice) {
		if !strings.HasPrefix(a.Text, "Run ") {
			return
		}
		asked++
		if strings.Contains(a.Text, "keeps up") || strings.Contains(a.Text, "no records are arriving") {
			t.Error(a.Text)
		}
	})
	if asked == 0 {
		t.Error("the advice fell at once, so this shows nothing")
	}
}
