package lint_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Each test binary that links the whole server adds seconds to every run of the tests. So a new one is a
// decision: most tests that need a server fit into a package of internal/testing/integration.
func TestFewTestBinariesLinkTheServer(t *testing.T) {
	want := []string{
		"client",
		"client/fanfoldtest",
		"cmd/fanfold",
		"examples/shop",
		"internal/server",
		"internal/testing/integration/amqp",
		"internal/testing/integration/gateways",
		"internal/testing/integration/services",
		"internal/testing/released",
		"internal/testing/simtest",
		"internal/testing/simtest/combinations",
		"internal/testing/simtest/scaling",
		"internal/testing/smoke",
	}
	if got := linkingTheServer(t, allTags); !slices.Equal(got, want) {
		t.Errorf("the tests of these packages link the server:\n%q\nwant:\n%q\nMove new tests to internal/testing/integration, or change the list.", got, want)
	}
}

// One test file without a build tag is enough to link the server again in each run of the README's command.
func TestQuickTierLinksTheServerTwice(t *testing.T) {
	want := []string{
		"client", // Go's documentation shows only the examples in files without a build tag
		"internal/testing/smoke",
	}
	if got := linkingTheServer(t, ""); !slices.Equal(got, want) {
		t.Errorf("the quick tier links the server in:\n%q\nwant:\n%q\nStart a new test file in these packages with: //go:build ci", got, want)
	}
}

// linkingTheServer returns the packages whose test binaries contain the server, if they are built with these tags.
func linkingTheServer(t *testing.T, tags string) (packages []string) {
	t.Helper()
	const module = "github.com/fanfold/fanfold/"
	list := exec.CommandContext(t.Context(), "go", "list", "-tags="+tags, "-test", "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...")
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
