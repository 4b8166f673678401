package advice

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

const (
	readEvery  = 10.0 // seconds between two readings, as in the broker
	startDelay = 20.0 // seconds until a new consumer works
	// reachWithin is how long the advice may take after a change.
	reachWithin = 3 * time.Minute
)

// run is a plant whose operator does what the advice says.
type run struct {
	*plant
	meter   Meter
	tracker Tracker
	advice  Advice
	orders  []order
	idle    bool // the operator does nothing
}

type order struct {
	at        float64
	consumers int
}

// follow lets time pass, and calls each after every reading.
func (r *run) follow(until float64, each func(a *Advice)) {
	for r.now < until {
		r.plant.run(r.now + readEvery)
		for len(r.orders) > 0 && r.orders[0].at <= r.now {
			r.scale(r.orders[0].consumers)
			r.orders = r.orders[1:]
		}
		a := r.tracker.Add(r.meter.Read(r.read()))
		if a.Needed != r.advice.Needed && !r.idle {
			r.orders = append(r.orders, order{r.now + startDelay, a.Needed})
		}
		r.advice = a
		each(&r.advice)
	}
}

// phase is a time without a change.
type phase struct {
	name  string
	hours float64
	rate  float64
}

var patterns = []struct {
	name   string
	work   float64 // seconds for a record
	atOnce int
	pause  float64 // seconds between two records
	begin  int     // consumers
	phases []phase
}{
	{"steady", 0.2, 1, 0, 1, []phase{{"50 a second", 1, 50}}},
	{"steady, too many consumers", 0.2, 1, 0, 40, []phase{{"50 a second", 1, 50}}},
	{"steady, 10 records at once", 1, 10, 0, 1, []phase{{"100 a second", 1, 100}}},
	{"steady, with pauses", 0.2, 1, 0.3, 2, []phase{{"20 a second", 1, 20}}},
	{"steady, slow jobs", 10, 1, 0, 10, []phase{{"2 a second", 4, 2}}},
	{"steady, fast jobs", 0.002, 1, 0, 3, []phase{{"200 a second", 1, 200}}},
	{"more and less", 0.2, 1, 0, 5, []phase{{"20 a second", 0.5, 20}, {"100 a second", 0.5, 100}, {"20 a second", 0.5, 20}}},
	{"sudden stop", 0.5, 1, 0, 10, []phase{{"20 a second", 0.5, 20}, {"nothing", 0.5, 0}}},
}

// TestSimulation holds the advice to what it promises: it reaches the least number of
// consumers within three minutes, and then stays there. It may turn when the backlog of the
// beginning is gone, and once in hours by chance.
func TestSimulation(t *testing.T) {
	t.Logf("%-28s %-14s %6s %8s %9s %8s", "pattern", "phase", "least", "advice", "reached", "changes")
	for i, pattern := range patterns {
		r := &run{}
		rate := 0.0
		r.plant = newPlant(uint64(i), pattern.work, pattern.atOnce, func(float64) float64 { return rate })
		r.pause = pattern.pause
		r.scale(pattern.begin)
		for _, ph := range pattern.phases {
			enough := least(ph.rate, pattern.work+pattern.pause, pattern.atOnce, 0)
			rate = ph.rate
			result := r.judge(enough, r.now+ph.hours*3600)
			t.Logf("%-28s %-14s %6d %8s %9s %8d", pattern.name, ph.name, enough, result.span(), result.reached, result.turns)
			if result.reached > reachWithin || result.turns > 2 {
				t.Errorf("%s, %s: %+v", pattern.name, ph.name, result)
			}
		}
	}
}

// result is how the advice was in a phase.
type result struct {
	reached   time.Duration // after which it was right for good
	low, high int           // since then
	turns     int           // how often it went up after it went down, or the other way, since then
}

func (r *result) span() string {
	if r.low == r.high {
		return fmt.Sprint(r.low)
	}
	return fmt.Sprintf("%d-%d", r.low, r.high)
}

// judge follows the advice. It is right from the least number that is enough up to a tenth
// and one more.
func (r *run) judge(enough int, until float64) result {
	var out result
	began := r.now
	last, way := 0, 0
	var waited []int // at the readings of the last minutes
	r.follow(until, func(a *Advice) {
		// What waits since there were too few consumers needs more of them, until it is gone.
		waited = append(waited, len(r.waiting))
		waited = waited[max(0, len(waited)-int(reachWithin.Seconds()/readEvery)):]
		more := float64(slices.Max(waited)) * (r.work + r.pause) / float64(r.atOnce) / DefaultDrain.Seconds()
		if a.Needed < enough || float64(a.Needed) > float64(enough)*1.1+1+more*1.1 {
			out = result{reached: seconds(r.now - began + readEvery)}
			last, way = 0, 0
			return
		}
		if last != 0 && a.Needed != last {
			now := 1
			if a.Needed < last {
				now = -1
			}
			if way != 0 && now != way {
				out.turns++
			}
			way = now
		}
		if last == 0 {
			out.low, out.high = a.Needed, a.Needed
		}
		last, out.low, out.high = a.Needed, min(out.low, a.Needed), max(out.high, a.Needed)
	})
	return out
}

// TestSimulationBurst publishes many records at once: they are done in time, and then the
// advice goes back.
func TestSimulationBurst(t *testing.T) {
	const work, rate, burst = 0.2, 10.0, 60_000
	r := &run{plant: newPlant(3, work, 1, constant(rate))}
	r.scale(2)
	r.follow(3600, func(*Advice) {})
	before := r.advice.Needed
	enough := least(rate, work, 1, burst)
	r.publish(burst)
	began, reached, drained, back, most := r.now, 0.0, 0.0, 0.0, 0
	r.follow(began+3600, func(a *Advice) {
		most = max(most, a.Needed)
		if reached == 0 && float64(a.Needed) >= 0.95*float64(enough) {
			reached = r.now - began
		}
		if drained == 0 && len(r.waiting) < 100 {
			drained = r.now - began
		}
		if drained > 0 && back == 0 && a.Needed <= before+1 {
			back = r.now - began - drained
		}
	})
	t.Logf("%d records at once: least %d, advice up to %d, reached after %v, drained after %v, back to %d after another %v", burst, enough, most, seconds(reached), seconds(drained), r.advice.Needed, seconds(back))
	if reached == 0 || reached > reachWithin.Seconds() || drained > (DefaultDrain+reachWithin).Seconds() || back > reachWithin.Seconds() {
		t.Errorf("least %d, reached after %v, drained after %v, back after %v", enough, seconds(reached), seconds(drained), seconds(back))
	}
}

// TestSimulationDay follows a load that rises and falls over a day.
func TestSimulationDay(t *testing.T) {
	longtest.FromCI(t, "it simulates each job of a whole day")
	const work = 0.5
	rate := daily(4, 40)
	r := &run{plant: newPlant(4, work, 1, rate)}
	r.scale(3)
	changes, turns, way, last, short, long := 0, 0, 0, 0, 0, 0
	r.follow(86400, func(a *Advice) {
		if r.now < reachWithin.Seconds() {
			return
		}
		load := rate(r.now) * work
		if float64(a.Needed) < load {
			short++
		}
		if float64(a.Needed) > load*1.2+2 {
			long++
		}
		if last != 0 && a.Needed != last {
			now := 1
			if a.Needed < last {
				now = -1
			}
			if way != 0 && now != way {
				turns++
			}
			changes, way = changes+1, now
		}
		last = a.Needed
	})
	t.Logf("a day with 4 to 40 records a second: %d changes, %d of them back; the longest wait was %v; too few in %d readings, too many in %d", changes, turns, seconds(r.longest), short, long)
	if turns > 3 || r.longest > DefaultDrain.Seconds() || short > 400 || long > 80 {
		t.Errorf("%d changes, %d turns, longest wait %v, too few %d, too many %d", changes, turns, seconds(r.longest), short, long)
	}
}

// TestSimulationLongJobs has few records to learn from: 12 come in a minute, and take a minute each.
// So chance decides how soon the advice is right, and how exact it is. Many runs show that.
func TestSimulationLongJobs(t *testing.T) {
	const work, rate, runs, hours = 60, 0.2, 20, 3
	var reached []time.Duration
	sum, readings, few, turns := 0, 0, 0, 0
	for seed := range uint64(runs) {
		r := &run{plant: newPlant(seed, work, 1, constant(rate))}
		r.scale(1)
		reached = append(reached, r.judge(least(rate, work, 1, 0), 1800).reached)
		last, way := r.advice.Needed, 0
		r.follow(1800+hours*3600, func(a *Advice) {
			sum, readings = sum+a.Needed, readings+1
			if a.Needed <= rate*work {
				few++
			}
			if now := cmp.Compare(a.Needed, last); now != 0 {
				if now == -way {
					turns++
				}
				way, last = now, a.Needed
			}
		})
	}
	slices.Sort(reached)
	average, share, often := float64(sum)/float64(readings), float64(few)/float64(readings), float64(turns)/runs/hours
	t.Logf("least %d; right after %v in half of the runs, and after %v in three of four; later %.1f on average, too few in %.1f%% of the time, and %.1f turns an hour",
		least(rate, work, 1, 0), reached[runs/2], reached[runs*3/4], average, 100*share, often)
	if reached[runs/2] > 8*time.Minute || average > 14.5 || share > 0.05 || often > 1 {
		t.Errorf("right after %v, %.1f on average, too few in %.3f of the time, %.2f turns an hour", reached[runs/2], average, share, often)
	}
}
