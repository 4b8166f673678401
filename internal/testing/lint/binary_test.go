package lint_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// What only tests use is below internal/testing, or has a name that ends in "test". None of it may
// be linked into the program.
func TestProgramHasNoTestCode(t *testing.T) {
	const module = "github.com/fanfold/fanfold/"
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{.ImportPath}} {{.Dir}}", module+"cmd/fanfold")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		path, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		own, ok := strings.CutPrefix(path, module)
		if !ok {
			continue
		}
		// go test caches a result until something changes that the test itself has read.
		if _, err := os.ReadDir(dir); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(own, "internal/testing/") || strings.HasSuffix(own, "test") {
			t.Errorf("the program links %s, which is for tests only", own)
		}
	}
}
