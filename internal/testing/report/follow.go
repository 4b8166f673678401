package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// The files in the folder of a step.
const (
	resultsFile  = "tests.json"
	failureFiles = "failed.*"
)

// measuring lists the tests whose output is printed even if they pass: it says how much they did.
var measuring = []string{"TestSimulation", "TestSoak"}

// message matches the first line of what a test logs, and captures its text.
var message = regexp.MustCompile(`(?m)^ +\w+\.go:\d+: (.*)`)

// event is a line of `go test -json`: see `go doc test2json` and `go help buildjson`.
type event struct {
	Action, Package, ImportPath, Test, Output, FailedBuild string
	Elapsed                                                float64
}

// result is how a test ended.
type result struct {
	Action, Package, Test string
	Reason                string // why it was skipped
	Seconds               float64
}

// follower reads the events of one command.
type follower struct {
	out     io.Writer
	dir     string
	results *json.Encoder
	output  map[string]map[string][]byte // of running tests, by package and test; "" is the package itself
	failed  map[string]bool              // packages with a failed test
}

func follow(in io.Reader, out io.Writer, dir string) (err error) {
	file, err := os.OpenFile(filepath.Join(dir, resultsFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	f := follower{out: out, dir: dir, results: json.NewEncoder(file), output: map[string]map[string][]byte{}, failed: map[string]bool{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil || e.Action == "" {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		if err := f.handle(e); err != nil {
			return err
		}
	}
	return lines.Err()
}

func (f *follower) handle(e event) error {
	e.Package = cmp.Or(e.Package, e.ImportPath)
	if f.output[e.Package] == nil {
		f.output[e.Package] = map[string][]byte{}
	}
	switch e.Action {
	case "output", "build-output":
		if !strings.HasPrefix(e.Output, "=== ") {
			f.output[e.Package][e.Test] = append(f.output[e.Package][e.Test], e.Output...)
		}
	case "pass", "skip", "fail", "build-fail":
		if e.Test == "" {
			return f.endPackage(e)
		}
		return f.endTest(e)
	}
	return nil
}

func (f *follower) endTest(e event) error {
	running := f.output[e.Package]
	text := string(running[e.Test])
	delete(running, e.Test)
	r := result{Action: e.Action, Package: e.Package, Test: e.Test, Seconds: e.Elapsed}
	top, _, isSubtest := strings.Cut(e.Test, "/")
	switch {
	case e.Action == "skip":
		if logged := message.FindAllStringSubmatch(text, -1); logged != nil {
			r.Reason = logged[len(logged)-1][1]
		}
	case e.Action == "fail" && isSubtest:
		running[top] = append(running[top], text...)
	case e.Action == "fail":
		f.failed[e.Package] = true
		if err := f.storeFailure(e.Package+" "+e.Test, text); err != nil {
			return err
		}
	case slices.Contains(measuring, e.Test):
		fmt.Fprint(f.out, text)
	}
	return f.results.Encode(r)
}

// endPackage also stores the failures that belong to no finished test: errors of the compiler,
// crashes, time-outs and leaked goroutines.
func (f *follower) endPackage(e event) error {
	running := f.output[e.Package]
	delete(f.output, e.Package)
	switch e.Action {
	case "skip": // it has no tests
		return nil
	case "pass":
		fmt.Fprintf(f.out, "ok  \t%s\t%.3fs\n", e.Package, e.Elapsed)
		return nil
	}
	var all strings.Builder
	for _, test := range slices.Sorted(maps.Keys(running)) {
		all.Write(running[test])
	}
	text := all.String()
	explained := e.FailedBuild != "" || f.failed[e.Package] && len(running) <= 1 && !crash.MatchString(text)
	if explained {
		fmt.Fprint(f.out, text)
		return nil
	}
	return f.storeFailure(e.Package, text)
}

func (f *follower) storeFailure(title, text string) error {
	fmt.Fprint(f.out, text)
	file, err := os.CreateTemp(f.dir, failureFiles)
	if err != nil {
		return err
	}
	_, err = file.WriteString(title + "\n" + text)
	return errors.Join(err, file.Close())
}
