package proctest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// limitVariable is set to the Limit for each process that Start starts.
const limitVariable = "PROCTEST_LIMIT"

// ExitLimit is the exit status of a process that has reached its Limit.
const ExitLimit = 99

// Main runs program and ends the process, if Start has started the process. Otherwise it
// returns at once. program may end the process itself.
func Main(program func()) {
	limit, ok := os.LookupEnv(limitVariable)
	if !ok {
		return
	}
	d, err := time.ParseDuration(limit)
	if err != nil {
		fmt.Fprintf(os.Stderr, "proctest: %s: %v\n", limitVariable, err)
		os.Exit(ExitLimit)
	}
	time.AfterFunc(d, func() {
		fmt.Fprintf(os.Stderr, "proctest: process %d ends itself after %s\n", os.Getpid(), limit)
		os.Exit(ExitLimit)
	})
	program()
	os.Exit(0)
}

// Options says what Start starts.
type Options struct {
	Program string        // another program, which ignores Limit; empty: this test binary
	Args    []string      // without the program's name
	Via     []string      // a program that turns into this one, with its arguments, such as ip netns exec NAME; empty: none
	Env     []string      // NAME=VALUE, in addition to those of this process
	Drop    string        // the process does not get variables with this prefix; empty: it gets all
	Dir     string        // working directory; empty: the present one
	Limit   time.Duration // after this time the process ends itself; zero means two minutes
	Stdin   io.Reader     // nil: empty
	Stderr  io.Writer     // gets a copy of standard error; may be nil
}

// Process is a running or ended process.
type Process struct {
	cmd            *exec.Cmd
	stdout, stderr output
	done           chan struct{}
}

// Start starts this test binary as the program given to Main. Call Kill or Wait at the end.
func Start(opts Options) (*Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	if opts.Limit == 0 {
		opts.Limit = 2 * time.Minute
	}
	line := slices.Concat(opts.Via, []string{cmp.Or(opts.Program, self)}, opts.Args)
	p := &Process{cmd: exec.Command(line[0], line[1:]...), done: make(chan struct{})}
	p.stdout.changed, p.stderr.changed = make(chan struct{}), make(chan struct{})
	p.stderr.next = opts.Stderr
	p.cmd.Stdin, p.cmd.Stdout, p.cmd.Stderr = opts.Stdin, &p.stdout, &p.stderr
	p.cmd.Dir = opts.Dir
	p.cmd.SysProcAttr = endWithParent()
	p.cmd.WaitDelay = 5 * time.Second
	for _, pair := range os.Environ() {
		if opts.Drop == "" || !strings.HasPrefix(pair, opts.Drop) {
			p.cmd.Env = append(p.cmd.Env, pair)
		}
	}
	p.cmd.Env = append(append(p.cmd.Env, opts.Env...), limitVariable+"="+opts.Limit.String())
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", line[0], err)
	}
	go func() {
		defer close(p.done)
		_ = p.cmd.Wait() // ProcessState has the result
	}()
	return p, nil
}

// PID returns the process's id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has ended and its output was read.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process is still running.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Kill ends the process with SIGKILL (TerminateProcess on Windows) if it is running, and
// waits for its end.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // an error means that it has ended already
	<-p.done
}

// Terminate asks the process to stop, with SIGTERM. Windows does not have that.
func (p *Process) Terminate() error { return p.cmd.Process.Signal(syscall.SIGTERM) }

// Wait waits for the end and returns the exit status, which is -1 after a signal. If ctx
// ends earlier, it kills the process and returns ctx's error.
func (p *Process) Wait(ctx context.Context) (status int, err error) {
	select {
	case <-p.done:
	case <-ctx.Done():
		p.Kill()
		err = ctx.Err()
	}
	return p.cmd.ProcessState.ExitCode(), err
}

// Stdout returns what the process has written to standard output so far.
func (p *Process) Stdout() string { return p.stdout.String() }

// Stderr returns what the process has written to standard error so far.
func (p *Process) Stderr() string { return p.stderr.String() }

// Await waits until enough returns true for the standard output. It returns an error if the
// process or ctx ends before.
func (p *Process) Await(ctx context.Context, enough func(stdout string) bool) error {
	for {
		text, changed := p.stdout.watch()
		if enough(text) {
			return nil
		}
		select {
		case <-changed:
		case <-p.done:
			if enough(p.Stdout()) {
				return nil
			}
			return fmt.Errorf("process %d has ended: %s; standard error: %s", p.PID(), p.cmd.ProcessState, tail(p.Stderr()))
		case <-ctx.Done():
			return fmt.Errorf("process %d has not written what was expected: %w; standard output: %q; standard error: %s", p.PID(), ctx.Err(), p.Stdout(), tail(p.Stderr()))
		}
	}
}

// tail returns the end of a long text.
func tail(text string) string {
	const most = 8 << 10
	if len(text) > most {
		return "…" + text[len(text)-most:]
	}
	return text
}

// output collects what a process writes, and announces each change.
type output struct {
	next io.Writer

	mu      sync.Mutex
	text    bytes.Buffer
	changed chan struct{} // closed and replaced at each write
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text.Write(b)
	close(o.changed)
	o.changed = make(chan struct{})
	if o.next != nil {
		return o.next.Write(b)
	}
	return len(b), nil
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func (o *output) watch() (text string, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String(), o.changed
}

// Install makes the program given to Main a command in dir, for shells and scripts. They
// must set the environment variable that it returns, NAME=VALUE. Each process ends itself
// after limit.
func Install(dir, name string, limit time.Duration) (variable string, err error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	return limitVariable + "=" + limit.String(), os.Symlink(self, filepath.Join(dir, name))
}
