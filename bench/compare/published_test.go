//go:build linux

package main

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"
)

func TestPublishingIsRefusedBeforeMeasuring(t *testing.T) {
	refused := func(o options, want string) {
		t.Helper()
		o.publish = true
		o.quick = true // the temporary directory may be in memory
		c := &comparison{options: o, out: io.Discard}
		defer c.close()
		err := c.open(t.Context(), []workload{{systems: []string{kafka}}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	refused(options{}, "run this command in")
	t.Chdir("../..")
	t.Setenv("GIT_DIR", t.TempDir())
	refused(options{}, "needs a Git commit")
	refused(options{program: "fanfold", systems: fanfold}, "left out")
}

// A rehearsal of the same commit must not count as published, and a workload that fails must not keep its older figures.
func TestPublishingRemovesOlderResultsFirst(t *testing.T) {
	t.Chdir(t.TempDir())
	older := results{Workload: "jobs", Versions: map[string]string{fanfold: "old"}}
	rehearsal := results{Workload: "jobs", Versions: map[string]string{fanfold: "new"}}
	for _, resume := range []bool{false, true} {
		if err := errors.Join(os.MkdirAll(publishedDir, 0o755), older.save(publishedDir), rehearsal.save(".")); err != nil {
			t.Fatal(err)
		}
		c := &comparison{options: options{out: ".", publish: true, resume: resume}, versions: rehearsal.Versions}
		if left, err := c.remaining([]workload{{name: "jobs"}}); err != nil || len(left) != 1 {
			t.Errorf("continued: %v: %d workloads remain; %v", resume, len(left), err)
		}
		if r, err := loadResults(publishedDir, "jobs"); r != nil || err != nil {
			t.Errorf("continued: %v: the older result is still published; %v", resume, err)
		}
	}
}

func TestPublishedProducersKeepTheirRounds(t *testing.T) {
	o, err := parse(strings.Fields("-publish -runs 2 -workloads readme"))
	if err != nil {
		t.Fatal(err)
	}
	if got := o.settingsFor(&workload{duration: producerRound, runs: steadyRuns}).runs; got != steadyRuns {
		t.Errorf("short rounds would be published from %d rounds, want %d", got, steadyRuns)
	}
}

func TestMissingStraceIsReportedBeforeMeasuring(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	err := checkStrace([]workload{{name: "plain"}, {name: "slow", conditions: slowDisk}})
	if err == nil || !strings.Contains(err.Error(), "the slow workload needs strace") {
		t.Errorf("got %v", err)
	}
}
