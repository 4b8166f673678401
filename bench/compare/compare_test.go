//go:build linux

package main

import (
	"bufio"
	"io"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/bench"
)

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		v    []float64
		want float64
	}{{[]float64{3}, 3}, {[]float64{9, 1, 2}, 2}, {[]float64{4, 1, 3, 2}, 2.5}} {
		if got := median(c.v); got != c.want {
			t.Errorf("median of %v is %v, want %v", c.v, got, c.want)
		}
	}
	if !math.IsNaN(median(nil)) {
		t.Error("nothing has a median")
	}
}

// rounds are results in which each system has one value a round.
func rounds(metric string, values map[string][]float64) *results {
	r := &results{Workload: "produce-1k", Title: "a test"}
	for _, s := range []string{fanfold, kafka, floor} {
		for i, v := range values[s] {
			r.Runs = append(r.Runs, measured{System: s, Round: i + 1, Values: sample{metric: v}, Verified: &bench.Sum{Records: 1}})
		}
	}
	return r
}

func TestWorkloadsAreWhole(t *testing.T) {
	seen := map[string]bool{}
	for _, w := range workloads {
		if seen[w.name] || w.run == nil || w.title == "" || len(w.plots) == 0 {
			t.Errorf("%s: twice, or not whole", w.name)
		}
		seen[w.name] = true
		if w.warm > 0 && w.cold {
			t.Errorf("%s: it is warmed up, but no server runs", w.name)
		}
	}
}

func TestUsageOfThisProcess(t *testing.T) {
	u, err := usageOf(os.Getpid())
	if err != nil {
		t.Skipf("no /proc: %v", err)
	}
	if u.resident <= 0 || u.peak < u.resident/2 || u.calls <= 0 || u.switches <= 0 {
		t.Errorf("%+v", u)
	}
}

func TestAContinuedRunKeepsOnlyResultsOfItsCommit(t *testing.T) {
	dir := t.TempDir()
	for name, commit := range map[string]string{"done": "new", "stale": "old"} {
		r := results{Workload: name, Versions: map[string]string{fanfold: commit}}
		if err := r.save(dir); err != nil {
			t.Fatal(err)
		}
	}
	c := &comparison{options: options{out: dir, resume: true}, out: io.Discard, versions: map[string]string{fanfold: "new"}}
	left, err := c.remaining([]workload{{name: "done"}, {name: "stale"}, {name: "missing"}})
	if err != nil || len(left) != 2 || left[0].name != "stale" {
		t.Errorf("left are %v; %v", left, err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 || files[0].Name() != "done.json" {
		t.Errorf("the results are %v; %v", files, err)
	}
}

func TestARunGoesOnAfterAFailure(t *testing.T) {
	c := &comparison{options: options{out: t.TempDir()}, out: io.Discard}
	err := c.measure(t.Context(), []workload{{name: "first"}, {name: "second"}})
	if err == nil || !strings.Contains(err.Error(), "first: ") || !strings.Contains(err.Error(), "second: ") {
		t.Errorf("the run ends with %v", err)
	}
}

func TestPerfTestRates(t *testing.T) {
	r := perfTestReport{lines: bufio.NewScanner(strings.NewReader(`starting
time 1.000 s, confirmed: 900 msg/s, nacked: 0 msg/s, received: 100 msg/s
time 2.000 s, confirmed: 900 msg/s, nacked: 0 msg/s, received: 300 msg/s
time 4.000 s, confirmed: 50 msg/s, nacked: 0 msg/s, received: 300 msg/s
time 6.000 s, confirmed: 50 msg/s, nacked: 1 msg/s, received: 300 msg/s`))}
	for _, want := range []float64{200, 50, 0, 0} {
		if got, err := r.rate(2 * time.Second); got != want || (err != nil) != (want == 0) {
			t.Errorf("the rate is %v, want %v; %v", got, want, err)
		}
	}
}

func TestWarmUpsGetTheTimeThatRoundsLeave(t *testing.T) {
	o, err := parse(strings.Fields("-runs 2 -within 1h"))
	if err != nil {
		t.Fatal(err)
	}
	c := &comparison{options: o}
	const warm = 100 * time.Second
	remaining := []workload{
		{name: "queue-single", systems: pair, warm: warm},
		{name: "queue-latency", systems: pair, warm: warm},
		{name: "sqs-single", systems: []string{fanfold, elasticmq}, warm: warm, runs: 1},
	}
	if got := c.warmShare(remaining, -time.Minute); got != 1 {
		t.Errorf("the first warm-up of Kafka has a share of %v", got)
	}
	c.servers = map[string]*server{remaining[0].serverName(kafka): {}}
	const fixed = (4+4+2)*(usualRound+turnOverhead) + warm // ElasticMQ's warm-up is its first
	for left, want := range map[time.Duration]float64{time.Hour: 1, fixed + warm: 0.5, -time.Minute: leastWarmShare} {
		if got := c.warmShare(remaining, left); got != want {
			t.Errorf("with %v left, the share is %v, want %v", left, got, want)
		}
	}
	if got := c.warmShare([]workload{{name: "stream", systems: pair, warm: warm}}, -time.Minute); got != 1 {
		t.Errorf("a workload of the README has a share of %v", got)
	}
	c.within = 0
	if got := c.warmShare(remaining, -time.Minute); got != 1 {
		t.Errorf("without a budget, the share is %v", got)
	}
}

func TestSetsAndWorkloadsCanBeCombined(t *testing.T) {
	chosen, err := chooseWorkloads("readme,everyday,jobs")
	if err != nil || len(chosen) != len(readmeRows)+1 {
		t.Errorf("%d workloads are chosen; %v", len(chosen), err)
	}
}

func TestInvalidFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-list -warm -1":                 "negative",
		"-list -warmup -1s":              "negative",
		"-list -publish -partitions 400": "excludes -partitions",
		"-report -out missing":           "has no results",
	} {
		if err := run(t.Context(), strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}

func TestPublishedLatenciesAndShortRoundsHaveAtLeastFiveRounds(t *testing.T) {
	latency := &workload{plots: []string{p50, p99}}
	throughput := &workload{plots: []string{recordsPerSecond}}
	for flags, want := range map[string][2]int{
		"":                               {5, 5},
		"-workloads jobs":                {5, 3},
		"-publish -runs 2":               {5, 5},
		"-publish -runs 2 -duration 15s": {5, 2},
		"-publish -runs 7":               {7, 7},
		"-runs 2":                        {2, 2},
		"-quick":                         {1, 1},
	} {
		o, err := parse(strings.Fields(flags))
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]int{o.settingsFor(latency).runs, o.settingsFor(throughput).runs}; got != want {
			t.Errorf("with %q, latency and throughput have %v rounds, want %v", flags, got, want)
		}
	}
}
