package interop

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// terminal is the shell of someone who follows the tutorial. Variables, functions and background processes
// persist between commands. A failing command ends the shell and fails the test.
type terminal struct {
	t      *testing.T
	dir    string // both the working directory and the home directory
	shell  *exec.Cmd
	input  io.Writer
	output *bufio.Reader
}

// openTerminal starts a shell in an empty directory, with fanfold and the Python packages installed.
func openTerminal(t *testing.T, fanfold string) *terminal {
	t.Helper()
	dir := t.TempDir()
	bin := t.TempDir()
	if err := os.Symlink(fanfold, filepath.Join(bin, "fanfold")); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command("bash", "-eo", "pipefail")
	shell.Dir = dir
	shell.Env = []string{
		"HOME=" + dir,
		"PATH=" + bin + ":" + filepath.Join(suite.work, "venv", "bin") + ":" + os.Getenv("PATH"),
		"PYTHONPATH=" + abs(t, "../sdk/python/src"),
	}
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := shell.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	shell.Stderr = shell.Stdout
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	term := &terminal{t: t, dir: dir, shell: shell, input: input, output: bufio.NewReader(output)}
	t.Cleanup(term.close)
	// Background processes must end with the shell, even if the test itself is killed.
	term.run("trap 'kill -KILL -- -$$' EXIT")
	return term
}

// kill ends the shell and its background processes.
func (term *terminal) kill() {
	_ = syscall.Kill(-term.shell.Process.Pid, syscall.SIGKILL) // they may have ended already
}

// close ends all processes, and shows their logs if the test has failed.
func (term *terminal) close() {
	term.kill()
	_ = term.shell.Wait() // it reports the kill
	if !term.t.Failed() {
		return
	}
	logs, _ := filepath.Glob(filepath.Join(term.dir, "*.log")) // the pattern is valid
	for _, name := range logs {
		if text, err := os.ReadFile(name); err == nil {
			term.t.Logf("%s:\n%s", filepath.Base(name), text)
		}
	}
}

// run runs commands and returns what they printed.
func (term *terminal) run(commands string) string {
	term.t.Helper()
	limit := time.AfterFunc(workWithin, term.kill)
	defer limit.Stop()
	// A zero byte marks the end of the output.
	if _, err := fmt.Fprintf(term.input, "{\n%s\n} </dev/null\nprintf '\\0'\n", commands); err != nil {
		term.t.Fatal(err)
	}
	printed, err := term.output.ReadString(0)
	if err != nil {
		term.t.Fatalf("these commands failed, or ran for more than %v:\n%s\n%s", workWithin, commands, printed)
	}
	return strings.TrimSuffix(printed, "\x00")
}

// await repeats a command until its output contains want.
func (term *terminal) await(command, want string) {
	term.t.Helper()
	command = strings.TrimSpace(command)
	eventually(term.t, command, func() string {
		if got := term.run(command + " || true"); !strings.Contains(got, want) {
			return fmt.Sprintf("printed %q, want %q", got, want)
		}
		return ""
	})
}

// save writes a file in the working directory.
func (term *terminal) save(name, text string) {
	term.t.Helper()
	if err := os.WriteFile(filepath.Join(term.dir, name), []byte(text), 0o600); err != nil {
		term.t.Fatal(err)
	}
}

// follow saves each Python block under the name in its first line, and runs each shell block. A text block is
// the expected output of the block before it.
func (term *terminal) follow(blocks []block) {
	term.t.Helper()
	printed := ""
	for i, b := range blocks {
		switch {
		case b.language == "python":
			term.save(captures(term.t, b.text, `^# (\S+)`)[0], b.text)
		case b.language == "bash" && strings.HasPrefix(b.text, "grep "):
			// The worker writes its log in the background, and may run a job twice.
			printed = blocks[i+1].text
			term.await(b.text, printed)
		case b.language == "bash":
			printed = term.run(b.text)
		case b.text != printed:
			term.t.Fatalf("the page shows %q, but the command printed %q", b.text, printed)
		}
	}
}
