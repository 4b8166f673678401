package libraries

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
)

// patience is how long a test waits for anything: far beyond what it needs.
const patience = 2 * time.Minute

func TestMain(m *testing.M) {
	if _, err := os.Stat(installed("driver")); err != nil {
		fmt.Fprintln(os.Stderr, "the drivers are not there: run interop/libraries/setup.sh first:", err)
		os.Exit(1)
	}
	longtest.SideBySide(12)
	m.Run()
}

// installed returns the path of something that setup.sh has made.
func installed(name string) string {
	path, _ := filepath.Abs("../.work/libraries/" + name) // without a working directory, TestMain fails
	return path
}

var (
	fanfold = cmp.Or(os.Getenv("FANFOLD_BIN"), installed("../bin/fanfold"))
	python  = installed("venv/bin/python")
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for !done() {
		if !wait.For(ctx, 200*time.Millisecond) {
			t.Fatal("waited in vain for", what)
		}
	}
}

// start starts a program that ends with the test. If that fails, it shows the end of the program's output.
func start(t *testing.T, argv []string, env ...string) *proctest.Process {
	t.Helper()
	env = append(env, "PYTHONPATH="+installed("python"), "PYTHONUNBUFFERED=1")
	env = append(env, "NODE_EXTRA_CA_CERTS=", "SSL_CERT_FILE="+os.DevNull) // parsing the machine's root certificates slows each start
	p, err := proctest.Start(proctest.Options{Program: argv[0], Args: argv[1:], Env: env, Drop: "FANFOLD_"})
	must(t, err)
	tail := func(text string) string { return text[max(0, len(text)-1500):] }
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("%s printed:\n%s%s", filepath.Base(argv[0]), tail(p.Stdout()), tail(p.Stderr()))
		}
	})
	return p
}

// awaitExit waits for the end of a program, and checks its status.
func awaitExit(t *testing.T, p *proctest.Process, want int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if status, err := p.Wait(ctx); status != want {
		t.Fatalf("a program has ended with %d, %v; want %d", status, err, want)
	}
}
