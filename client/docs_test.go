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
			program := filepath.Join(t.TempDir(), "main.go")
			must(t, os.WriteFile(program, []byte(block), 0o600))
			if out, err := exec.CommandContext(t.Context(), "go", "vet", program).CombinedOutput(); err != nil {
				t.Errorf("the first program: %v\n%s", err, out)
			}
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

// unindented takes the white space off each line.
func unindented(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(strings.TrimSpace(line) + "\n")
	}
	return out.String()
}
