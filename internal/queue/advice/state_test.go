package advice

import (
	"strings"
	"testing"
	"time"
)

// TestStates brings a queue into each state.
func TestStates(t *testing.T) {
	begin := func(consumers int, rate, work float64) *run {
		r := &run{plant: newPlant(1, work, 1, constant(rate)), idle: true}
		r.scale(consumers)
		r.follow(900, func(*Advice) {})
		return r
	}
	want := func(r *run, state State, text string) {
		t.Helper()
		if a := &r.advice; a.State != state || !strings.Contains(a.Text, text) || a.Since.After(epoch.Add(seconds(r.now))) {
			t.Errorf("%s since %v: %q; want %s and %q", a.State, a.Since, a.Text, state, text)
		}
	}
	r := begin(3, 10, 0.2)
	want(r, OK, "Keep 3 consumers: the arrival rate is 10 records a second, and processing keeps up.")
	r.scale(1)
	r.follow(r.now+180, func(*Advice) {})
	want(r, Growing, "instead of 1: the arrival rate is 10 records a second, and 1 consumer can process 5 records a second.")
	r.scale(0)
	r.follow(r.now+60, func(*Advice) {})
	want(r, Nobody, "Start ")

	want(begin(20, 10, 0.2), Idle, "Scale down from 20 to 3 consumers: no record has had to wait for")
	want(begin(2, 0, 0.2), Idle, "Scale down from 2 to 1 consumer:")
	want(begin(1, 0, 0.2), OK, "no records are arriving or waiting")
	want(begin(0, 0, 0.2), OK, "No consumer is needed at the moment")

	r = begin(3, 10, 0.2)
	r.work = 1e9
	r.follow(r.now+600, func(*Advice) {})
	want(r, Stuck, "no record has finished for")

	r = begin(5, 10, 0.2)
	r.failures = 0.3
	r.follow(r.now+600, func(*Advice) {})
	want(r, Poison, "deliveries failed")

	var tracker Tracker
	var a Advice
	for i := range 6 {
		at := epoch.Add(seconds(float64(10 * i)))
		a = tracker.Add(Sample{At: at, Consumers: 4, Missing: "node 2 is away"})
	}
	if a.State != Unknown || a.Needed != 4 || a.Text != "There is no advice yet: node 2 is away." {
		t.Errorf("%+v", a)
	}
	known := Sample{At: epoch, Consumers: 4, Ready: 9}
	tracker = Tracker{}
	tracker.Add(known)
	if a = tracker.Add(Sample{At: epoch.Add(seconds(10)), Consumers: 5, Missing: "node 2 is away"}); a.Waiting != 9 || a.Consumers != 5 {
		t.Errorf("after a reading without numbers: %+v", a)
	}
	if a = (&Tracker{}).Add(Sample{At: epoch, Consumers: 4, Ready: 9, Paused: true}); a.State != Paused {
		t.Errorf("%+v", a)
	}
}

func TestQuantile(t *testing.T) {
	var w Work
	for ms := range 100 {
		w.Add(1, seconds(float64(ms+1)/100))
	}
	var r recentWork
	r.add(&w, 0)
	for q, want := range map[float64]float64{0.5: 0.5, 0.95: 0.95, 1: 1} {
		if got := r.quantile(q); got < want*0.85 || got > want*1.15 {
			t.Errorf("quantile %v of 10 ms to 1 s: %v", q, got)
		}
	}
}

func TestRatesAreInPlainWords(t *testing.T) {
	for rate, want := range map[float64]string{12: "12 records a second", 0.1: "6 records a minute", 6.4 / 3600: "6.4 records an hour"} {
		if got := often(rate); got != want {
			t.Errorf("%v a second: %q, want %q", rate, got, want)
		}
	}
}

func TestReasonsAreCorrectInTheSingular(t *testing.T) {
	var tracker Tracker
	tracker.pace = 0.9
	for drain, want := range map[time.Duration]string{
		time.Hour:   "the arrival rate is 1 record a second, which leaves 1 consumer with little spare capacity",
		time.Second: "1 record is waiting, which will take 1 consumer another ",
	} {
		got := tracker.tooFew(&Advice{Arriving: 1}, &Sample{Consumers: 1, Ready: 1, Drain: drain})
		if !strings.HasPrefix(got, want) {
			t.Errorf("with a drain time of %v: %q, want %q", drain, got, want)
		}
	}
}
