package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// ended returns the events of a test that prints text and ends. Without a name, they are the package's.
func ended(test, action, text string) []event {
	return []event{{Action: "output", Package: "p", Test: test, Output: text}, {Action: action, Package: "p", Test: test}}
}

func summaryOf(t *testing.T, steps ...[]event) string {
	t.Helper()
	var dirs []string
	for _, events := range steps {
		var in strings.Builder
		for _, e := range events {
			if err := json.NewEncoder(&in).Encode(e); err != nil {
				t.Fatal(err)
			}
		}
		dir := t.TempDir()
		if err := follow(strings.NewReader(in.String()), io.Discard, dir); err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, dir)
	}
	var out strings.Builder
	if err := summarize(&out, dirs); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestSkippedTestsAreThoseThatNoStepRan(t *testing.T) {
	got := summaryOf(t,
		slices.Concat(ended("TestA", "skip", "    a_test.go:1: slow\n"), ended("TestB", "skip", "    a_test.go:2: needs root\n"), ended("TestC", "fail", "")),
		slices.Concat(ended("TestA", "pass", ""), ended("TestC", "pass", "")),
	)
	if want := "no step ran\n    needs root: p.TestB\n\ntests: 1 passed, 1 failed, 1 skipped\n"; !strings.Contains(got, want) {
		t.Errorf("the summary lacks %q:\n%s", want, got)
	}
}

func TestSummaryIsShortAndHasTheCause(t *testing.T) {
	log := "    a_test.go:1: log of a node:\n" + strings.Repeat("        noise\n", 500)
	cause, end := "    a_test.go:2: the cause\n", ended("", "fail", "FAIL\n")
	var many []event
	for i := range 300 {
		many = append(many, ended(fmt.Sprint("Test", i), "fail", cause+log)...)
	}
	for name, events := range map[string][]event{
		"between logs": slices.Concat(ended("TestA", "fail", log+cause+log), end),
		"subtest":      slices.Concat(ended("TestA/b", "fail", cause), ended("TestA", "fail", ""), end),
		"time-out":     slices.Concat(ended("TestA", "fail", ""), ended("TestB", "pause", log+"panic: the cause\n"+log), end),
		"TestMain":     ended("", "fail", "the cause\n"),
		"compiler":     {{Action: "build-output", ImportPath: "p", Output: "the cause\n"}, {Action: "build-fail", ImportPath: "p"}},
		"many":         many,
	} {
		t.Run(name, func(t *testing.T) {
			got := summaryOf(t, events)
			if !strings.Contains(got, "the cause") || strings.Count(got, "\n") > 180 {
				t.Errorf("the summary lacks the cause, or is too long:\n%s", got)
			}
		})
	}
}
