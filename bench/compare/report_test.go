//go:build linux

package main

import (
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func readText(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestNumbers(t *testing.T) {
	for _, c := range []struct {
		metric string
		value  float64
		want   string
	}{
		{recordsPerSecond, 1_253_999, "1,250,000"}, {recordsPerSecond, 3417, "3,420"}, {recordsPerSecond, 999.7, "1,000"},
		{mbPerSecond, 56.4, "56"}, {p99, 4.526, "4.53"}, {p99, 26.04, "26.0"}, {p99, 99.7, "100"}, {p99, 131.26, "131"}, {cpuPerGB, -123.4, "-123"},
	} {
		if got := metricNamed(c.metric).number(c.value); got != c.want {
			t.Errorf("%v is written as %s, want %s", c.value, got, c.want)
		}
	}
}

func TestReport(t *testing.T) {
	out := filepath.Join(t.TempDir(), "results")
	if err := errors.Join(os.Mkdir(out, 0o755), writeReport(out)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(filepath.Dir(out), "RESULTS.md")); err == nil {
		t.Error("a report of nothing")
	}
	r := rounds(mbPerSecond, map[string][]float64{fanfold: {100, 120, 110}, kafka: {200, 210, 190}, floor: {1300, 1400, 1500}})
	r.Machine = machine{SyncMillis: 0.25, CPUScore: 40}
	r.LeftOut = map[string]string{kafkaSynced: "no Java"}
	r.Warmups = map[string]warmup{kafka: {Runs: 3, Seconds: 15}}
	r.Runs[3].Values[compilerCores] = 0.25
	noted := "## Method\n\nIn turns.\n\n## produce-1k\n\nThe disk is slow.\n"
	if err := errors.Join(r.save(out), os.WriteFile(filepath.Join(out, notes), []byte(noted), 0o644), writeReport(out)); err != nil {
		t.Fatal(err)
	}
	text := readText(t, filepath.Dir(out), "RESULTS.md")
	rest := text
	for _, want := range []string{
		"(#produce-1k) | 110 |  | Kafka 200 (not warm) |\n", "takes 0.25 ms on this machine, and its CPU score is 40,", "Not measured in this run: everyday-cluster, ",
		"| [produce-1k](#produce-1k) | throughput, MB/s | 110 | Kafka unsynced 200 |\n", // the floor is no rival
		"110 (100–120)", "1,400 (1,300–1,500)", "Left out: Kafka synced (no Java)", "a warm-up of 15 seconds", "still took 0.25 cores",
		"The disk is slow.", "results/produce-1k-mb_s.svg", "## Method\n\nIn turns.\n",
	} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("the report lacks %q, or has it too early:\n%s", want, text)
		}
	}
	for d := xml.NewDecoder(strings.NewReader(readText(t, out, "produce-1k-mb_s.svg"))); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("the plot is no XML: %v", err)
		}
	}
}

func TestARunOfNothingFailsAndLeavesNoOlderResult(t *testing.T) {
	c := &comparison{options: options{out: t.TempDir()}, out: io.Discard, work: t.TempDir()}
	older := rounds(mbPerSecond, map[string][]float64{fanfold: {100}})
	if err := older.save(c.options.out); err != nil {
		t.Fatal(err)
	}
	err := c.workload(t.Context(), &workload{name: older.Workload, systems: []string{fanfold}})
	if err == nil || !strings.Contains(err.Error(), "none of its systems") {
		t.Errorf("the run ends with %v", err)
	}
	if r, err := loadResults(c.options.out, older.Workload); r != nil || err != nil {
		t.Errorf("the older result is still there; %v", err)
	}
}

func TestOnlyAWholeRunReplacesWhatIsPublished(t *testing.T) {
	for args, want := range map[string]string{
		"-continue -warm 5": publishedDir, "-continue -quick": scratchDir,
		"": publishedDir, "-report": publishedDir, "-quick": scratchDir, "-workloads produce-1k": scratchDir, "-quick -out here": "here",
	} {
		if o, err := parse(strings.Fields(args)); err != nil || o.out != want {
			t.Errorf("%q writes to %s, want %s; %v", args, o.out, want, err)
		}
	}
}

// TestPublishedFiguresAgree checks that there is one set of figures: the same in the results, their page and
// the README. All are of one commit.
func TestPublishedFiguresAgree(t *testing.T) {
	const root = "../.."
	p, err := loadReport(filepath.Join(root, publishedDir))
	if err != nil {
		t.Fatal(err)
	}
	if missing := p.missing(); len(missing) > 0 {
		t.Errorf("%v have no results", missing)
	}
	for _, s := range p.sections {
		if !slices.Contains(pageOrder(), s.name) {
			t.Errorf("%s is no published workload", s.name)
		}
		v := s.Versions[fanfold]
		if strings.Contains(v, " ") {
			t.Errorf("%s is of %q, and not of a commit without changes", s.name, v)
		}
		if first := p.sections[0]; v != first.Versions[fanfold] {
			t.Errorf("%s is of %s, and %s of %s", s.name, v, first.name, first.Versions[fanfold])
		}
		if s.RoundSeconds < s.duration.Seconds() {
			t.Errorf("%s has rounds of %g s, want %v", s.name, s.RoundSeconds, s.duration)
		}
		if len(s.LeftOut) > 0 {
			t.Errorf("%s leaves out %v", s.name, s.LeftOut)
		}
		if s.losses() != nil && s.note == "" {
			t.Errorf("%s: %s does not explain the loss", s.name, notes)
		}
		for _, m := range s.plotted() {
			if readText(t, root, publishedDir, plotFile(s.workload, m)) != plot(s.workload, s.results, m) {
				t.Errorf("%s is out of date: run %s -report", plotFile(s.workload, m), wholeRun)
			}
		}
	}
	page, plots := reportPath(publishedDir)
	if readText(t, root, page) != p.text(plots) {
		t.Errorf("%s is out of date: run %s -report", page, wholeRun)
	}
	for _, rows := range [][]headlineRow{readmeRows, shortRows} {
		headline := p.headline(rows, page)
		for _, row := range rows {
			if !strings.Contains(headline, row.text) {
				t.Errorf("the headline lacks %q", row.text)
			}
		}
	}
	if !strings.Contains(readText(t, root, "README.md"), p.readme(page)) {
		t.Errorf("the table in README.md is out of date: run %s -report", wholeRun)
	}
}

func TestPublishingARowOfTheREADME(t *testing.T) {
	t.Chdir(t.TempDir())
	o, err := parse(strings.Fields("-workloads readme -publish -program /private/new -commit abc -before=/private/old"))
	older := "|  | Fanfold (syncs) | Others that sync | Others that do not sync |\n| stale |\n\nA stale caption.\n\nThe rest.\n"
	r := results{Workload: "stream-latency", Command: o.command, RoundSeconds: 20, Versions: map[string]string{fanfoldBefore: "private"}, Runs: []measured{
		{System: fanfold, Values: sample{p50: 2, p99: 4}}, {System: kafka, Values: sample{p50: 1, p99: 3}}, {System: fanfoldBefore, Values: sample{p50: 9, p99: 9}},
	}}
	if err := errors.Join(err, os.MkdirAll(publishedDir, 0o755), os.WriteFile("README.md", []byte(older), 0o644), r.publish(publishedDir)); err != nil {
		t.Fatal(err)
	}
	text := readText(t, "README.md") + readText(t, resultsFile(publishedDir, r.Workload))
	for part, want := range map[string]bool{
		"| 2.00 / 4.00 |  | Kafka 1.00 / 3.00 |": true, "1 round of 20 s": true, ".\n\nThe rest.": true, "-publish -workloads=readme": true,
		"stale": false, "private": false, fanfoldBefore: false,
	} {
		if strings.Contains(text, part) != want {
			t.Errorf("%q is wanted: %v, in:\n%s", part, want, text)
		}
	}
}

func TestEverySystemHasAColour(t *testing.T) {
	for _, s := range allSystems("", "", "") {
		if plotColours[s.name()] == "" {
			t.Errorf("%s has no colour", s.name())
		}
	}
}

func TestReplaceTable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "README.md")
	err := errors.Join(os.WriteFile(path, []byte("Before\n\n| a |\n| 1 |\n| 2 |\n\nAfter\n"), 0o644), replaceTable(path, "| a |\n| 3 |\n"))
	if got := readText(t, path); err != nil || got != "Before\n\n| a |\n| 3 |\n\nAfter\n" {
		t.Errorf("the page is %q; %v", got, err)
	}
	if replaceTable(path, "| b |\n") == nil {
		t.Error("a page without the table is no error")
	}
}

func TestTheREADMEStatesDifferentNumbersOfRounds(t *testing.T) {
	p := &report{sections: []section{
		{workload: &workload{name: "jobs"}, results: rounds(recordsPerSecond, map[string][]float64{fanfold: {1, 2, 3}})},
		{workload: &workload{name: "stream-latency"}, results: rounds(p50, map[string][]float64{fanfold: {1, 2, 3, 4, 5}})},
	}}
	if got := p.readmeRounds(); got != "3 to 5 rounds" {
		t.Errorf("the README states %q", got)
	}
}
