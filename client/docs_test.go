//go:build processes

package client_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The program in docs/guides/go.md compiles, and its fragments are lines of the tests here.
func TestDocumentedCode(t *testing.T) {
	page, err := os.ReadFile("../docs/guides/go.md")
	must(t, err)
	var code strings.Builder
	files, err := filepath.Glob("*_test.go")
	must(t, err)
	for _, name := range files {
		b, err := os.ReadFile(name)
		must(t, err)
		code.WriteString(unindented(string(b)))
	}
	blocks := strings.Split(string(page), "```go\n")[1:]
	for i, block := range blocks {
		block, _, _ = strings.Cut(block, "```")
		if i == 0 {
			vet(t, block)
			continue
		}
		if !strings.Contains(code.String(), unindented(block)) {
			t.Errorf("no test has this code:\n%s", block)
		}
	}
	if len(blocks) < 2 {
		t.Errorf("the page has %d blocks of Go", len(blocks))
	}
}

// The worker in README.md is the body of a function.
func TestWorkerOfTheReadme(t *testing.T) {
	page, err := os.ReadFile("../README.md")
	must(t, err)
	_, worker, _ := strings.Cut(string(page), "```go\n")
	worker, _, _ = strings.Cut(worker, "```")
	const head = `package worker
import ("context"; "fmt"; "github.com/fanfold/fanfold/client")
func work(ctx context.Context) error {
`
	vet(t, head+worker+"}\n")
}

func TestWrongTaskArgumentsDoNotCompile(t *testing.T) {
	const head = `package app
import ("context"; "github.com/fanfold/fanfold/client")
type Email struct{ To string }
type Other struct{ To string }
func use(ctx context.Context, tasks *client.Tasks, send client.Task[Email]) {
`
	const uses = `send.Enqueue(ctx, tasks, Email{})
send.Using(client.TaskOptions{}).Prepare(Email{})
send.EnqueueTx(ctx, tasks, nil, Email{})
send.Handle(tasks, func(context.Context, Email, *client.Message) error { return nil })
}`
	for name, want := range map[string]int{"Email": 0, "Other": 4} {
		file := filepath.Join(t.TempDir(), "app.go")
		must(t, os.WriteFile(file, []byte(head+strings.ReplaceAll(uses, "Email", name)), 0o600))
		out, err := exec.CommandContext(t.Context(), "go", "build", file).CombinedOutput()
		if strings.Count(string(out), "cannot use") != want || (err != nil) != (want > 0) {
			t.Errorf("with %s: %v, want %d type errors:\n%s", name, err, want, out)
		}
	}
}

// vet checks that a file of Go compiles.
func vet(t *testing.T, source string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(file, []byte(source), 0o600))
	if out, err := exec.CommandContext(t.Context(), "go", "vet", file).CombinedOutput(); err != nil {
		t.Errorf("go vet: %v\n%s", err, out)
	}
}

// unindented takes the white space off each line.
func unindented(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(strings.TrimSpace(line) + "\n")
	}
	return out.String()
}
