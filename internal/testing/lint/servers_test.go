package lint_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// One test file without a build tag is enough to link the server again in each run of the README's command.
func TestQuickTierLinksTheServerTwice(t *testing.T) {
	want := []string{
		"client", // Go's documentation shows only the examples in files without a build tag
		"internal/testing/smoke",
	}
	if got := linkingTheServer(t); !slices.Equal(got, want) {
		t.Errorf("the quick tier links the server in:\n%q\nwant:\n%q\nStart a new test file in these packages with: //go:build ci", got, want)
	}
}

// linkingTheServer returns the packages whose test binaries contain the server in the quick tier.
func linkingTheServer(t *testing.T) (packages []string) {
	t.Helper()
	const module = "github.com/fanfold/fanfold/"
	list := exec.CommandContext(t.Context(), "go", "list", "-tags=", "-test", "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...")
	list.Dir = repository
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line)
		if path, isBinary := strings.CutSuffix(words[0], ".test"); isBinary && slices.Contains(words, module+"internal/server") {
			packages = append(packages, strings.TrimPrefix(path, module))
		}
	}
	slices.Sort(packages)
	return packages
}
