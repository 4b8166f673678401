package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	failureLines = 160 // for all failures together
	mostFailures = 20  // further ones share one line
	mostNames    = 6   // of the tests that were skipped for one reason
	slowestTests = 10
)

// crash matches the first line of a report of the runtime, whose start says more than its end.
var crash = regexp.MustCompile(`(?m)^\s*(panic: |fatal error: |WARNING: DATA RACE|goleak: )`)

func summarize(out io.Writer, dirs []string) error {
	var results []result
	var failures []string
	for _, dir := range dirs {
		more, err := readResults(dir)
		if err != nil {
			return err
		}
		results = append(results, more...)
		files, err := fs.Glob(os.DirFS(dir), failureFiles)
		if err != nil {
			return err
		}
		for _, file := range files {
			text, err := os.ReadFile(filepath.Join(dir, file))
			if err != nil {
				return err
			}
			failures = append(failures, filepath.Base(dir)+": "+string(text))
		}
	}
	if len(results) > 0 {
		printSlowest(out, results)
		printOutcomes(out, results)
	}
	printFailures(out, failures)
	return nil
}

func readResults(dir string) ([]result, error) {
	file, err := os.Open(filepath.Join(dir, resultsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var results []result
	for d := json.NewDecoder(file); d.More(); {
		var r result
		if err := d.Decode(&r); err != nil {
			return nil, fmt.Errorf("read %s: %w", file.Name(), err)
		}
		results = append(results, r)
	}
	return results, nil
}

func (r result) name() string {
	return strings.TrimPrefix(r.Package, "github.com/fanfold/fanfold/") + "." + r.Test
}

func printSlowest(out io.Writer, results []result) {
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	fmt.Fprintln(out, "\n==> The slowest tests")
	for _, r := range results[:min(slowestTests, len(results))] {
		fmt.Fprintf(out, "%7.0f s  %s\n", r.Seconds, r.name())
	}
}

// printOutcomes counts each test once. It has failed if it failed in any step, and was skipped only
// if no step ran it.
func printOutcomes(out io.Writer, results []result) {
	rank := map[string]int{"skip": 1, "pass": 2, "fail": 3}
	outcomes := map[string]result{}
	for _, r := range results {
		if rank[r.Action] >= rank[outcomes[r.name()].Action] {
			outcomes[r.name()] = r
		}
	}
	counts, skipped := map[string]int{}, map[string][]string{}
	for name, r := range outcomes {
		counts[r.Action]++
		if r.Action == "skip" {
			skipped[r.Reason] = append(skipped[r.Reason], name)
		}
	}
	if len(skipped) > 0 {
		fmt.Fprintln(out, "\n==> Skipped tests, which no step ran")
	}
	for _, reason := range slices.Sorted(maps.Keys(skipped)) {
		names := slices.Sorted(slices.Values(skipped[reason]))
		if len(names) > mostNames {
			names = append(names[:mostNames], fmt.Sprintf("and %d more", len(names)-mostNames))
		}
		fmt.Fprintf(out, "    %s: %s\n", cmp.Or(reason, "no reason given"), strings.Join(names, ", "))
	}
	fmt.Fprintf(out, "\ntests: %d passed, %d failed, %d skipped\n", counts["pass"], counts["fail"], counts["skip"])
}

// printFailures begins with the shortest failure, and leaves its unused lines to the longer ones.
func printFailures(out io.Writer, failures []string) {
	slices.SortFunc(failures, func(a, b string) int {
		return cmp.Or(strings.Count(a, "\n")-strings.Count(b, "\n"), cmp.Compare(a, b))
	})
	shown, left := min(len(failures), mostFailures), failureLines
	var others []string
	for i, failure := range failures {
		title, text, _ := strings.Cut(failure, "\n")
		if i >= shown {
			others = append(others, title)
			continue
		}
		lines := shorten(text, left/(shown-i)-1)
		left -= len(lines) + 1
		fmt.Fprintln(out, "==> FAILED", title)
		for _, line := range lines {
			fmt.Fprintf(out, "%.400s\n", line)
		}
	}
	if others != nil {
		fmt.Fprintln(out, "==> ALSO FAILED", strings.Join(others, "; "))
	}
}

// shorten returns at most limit lines of a failure's text.
func shorten(text string, limit int) []string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(lines) <= limit {
		return lines
	}
	if i := slices.IndexFunc(lines, crash.MatchString); i >= 0 {
		i = min(i, len(lines)-limit)
		return lines[i : i+limit]
	}
	// Long messages are cut first, so that the log of a node does not hide the message before it.
	var kept []string
	for len(lines) > 0 {
		end := 1 + slices.IndexFunc(lines[1:], message.MatchString)
		if end == 0 {
			end = len(lines)
		}
		if message.MatchString(lines[0]) {
			kept = append(kept, bothEnds(lines[:end], max(3, limit/5))...)
		} else {
			kept = append(kept, lines[:end]...)
		}
		lines = lines[end:]
	}
	return bothEnds(kept, limit)
}

// bothEnds leaves out lines in the middle, until there are at most limit lines.
func bothEnds(lines []string, limit int) []string {
	if len(lines) <= limit {
		return lines
	}
	head := limit / 3
	tail := limit - head - 1
	return slices.Concat(lines[:head], []string{"    [...]"}, lines[len(lines)-tail:])
}
