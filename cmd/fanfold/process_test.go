//go:build processes

package main

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// Processes need the processors, so fewer tests run at a time.
func init() { sideBySide = 4 }

// A server is `fanfold serve` as processes of their own, one after the other,
// on one data directory and address.
type server struct {
	*proctest.Process // the present or last one
	access

	root    string // holds all that is kept of a failed test
	dataDir string
	address string
	args    []string
	via     []string // a program that becomes the server
	program []string // one of programs that runs the server, with its arguments; empty: main does
	log     *os.File // standard error of all processes
}

// newServer prepares a server that is not started yet. What it leaves is
// removed, but for a failed test: then its place is shown.
func newServer(t *testing.T, args ...string) *server {
	t.Helper()
	return newServerIn(t, keptDir(t), args...)
}

// newServerIn prepares a server with a place of its own.
func newServerIn(t *testing.T, root string, args ...string) *server {
	t.Helper()
	log, err := os.Create(filepath.Join(root, "broker.log"))
	if err != nil {
		t.Fatal(err)
	}
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := &server{
		access: access{t: t, addresses: []string{address}, replicas: 1},
		root:   root, dataDir: filepath.Join(root, "data"), address: address, args: args, log: log,
	}
	t.Cleanup(func() {
		if s.Process != nil {
			s.Kill()
		}
		log.Close()
		for _, line := range s.logged("panic:", "fatal error:", "DATA RACE", "invariant violated") {
			t.Errorf("the broker says: %s", line)
		}
	})
	return s
}

// gatewayPorts are the addresses of a node for HTTP, for SQS and SNS, and for AMQP.
type gatewayPorts struct{ http, sqs, amqp string }

// openGateways gives the server these ports, from its next start on.
func (s *server) openGateways() gatewayPorts {
	s.t.Helper()
	p := gatewayPorts{unusedAddress(s.t), unusedAddress(s.t), unusedAddress(s.t)}
	s.args = append(s.args, "--http-listen", p.http, "--sqs="+p.sqs, "--amqp="+p.amqp)
	return p
}

func unusedAddress(t *testing.T) string {
	t.Helper()
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// target is the server as what a load runs against.
func (s *server) target() target {
	return target{access: &s.access, root: s.root, kill: func() { s.Kill() }}
}

// keptDir is a new directory, which is kept if the test fails.
func keptDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "fanfold-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("everything of this test is kept in %s", dir)
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// launch starts a process and does not wait until it serves.
func (s *server) launch() {
	s.t.Helper()
	args := slices.Concat(s.program, []string{"serve", "--data-dir", s.dataDir, "--listen", s.address}, s.args)
	if !strings.Contains(strings.Join(s.args, " "), "--http-listen") {
		args = append(args, "--http-listen", "off")
	}
	s.Process = startProgram(s.t, proctest.Options{Args: args, Via: s.via, Stderr: s.log, Limit: processLimit()})
}

// processLimit is after how long a process ends itself, whatever becomes of the
// test: when that ends because of its own limit.
func processLimit() time.Duration {
	if f := flag.Lookup("test.timeout"); f != nil {
		if d, ok := f.Value.(flag.Getter).Get().(time.Duration); ok && d > 0 {
			return d
		}
	}
	return time.Hour
}

// start starts a process and waits until it serves.
func (s *server) start() {
	s.t.Helper()
	s.launch()
	s.awaitReady()
}

func (s *server) awaitReady() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if err := s.Await(ctx, func(out string) bool { return strings.Contains(out, "Ctrl-C stops it.") }); err != nil {
		s.t.Fatal(err)
	}
}

// stop stops the process as Ctrl-C does, and returns how long that took.
func (s *server) stop() time.Duration {
	s.t.Helper()
	if runtime.GOOS == "windows" {
		s.t.Skip("Windows has no SIGTERM")
	}
	began := time.Now()
	if err := s.Terminate(); err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if status, err := s.Wait(ctx); status != exitOK || err != nil {
		s.t.Fatalf("after SIGTERM: status %d, %v; stderr %s", status, err, s.Stderr())
	}
	return time.Since(began)
}

// complaints are the lines of the broker's log that it writes only where
// something fails.
func (s *server) complaints() []string { return s.logged("level=ERROR") }

// logged are the lines of the broker's log that hold one of the texts.
func (s *server) logged(texts ...string) (lines []string) {
	s.t.Helper()
	log, err := os.ReadFile(s.log.Name())
	if err != nil {
		s.t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		if slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(line, text) }) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// startProgram starts the program as a process that ends with the test. Of the
// environment it gets no FANFOLD_ variables.
func startProgram(t *testing.T, opts proctest.Options) *proctest.Process {
	t.Helper()
	opts.Drop = envPrefix
	p, err := proctest.Start(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

// runProgram runs the program as a process until it ends.
func runProgram(t *testing.T, env []string, args ...string) result {
	t.Helper()
	p := startProgram(t, proctest.Options{Args: args, Env: env, Limit: processLimit()})
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	status, err := p.Wait(ctx)
	if err != nil {
		t.Fatalf("fanfold %q: %v", args, err)
	}
	return result{status, p.Stdout(), p.Stderr()}
}

// pause waits for a while, or until ctx ends, which it tells.
func pause(ctx context.Context, d time.Duration) (goOn bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
