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
	const module = "github.com/fanfold/fanfold/"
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
	}
	list := exec.CommandContext(t.Context(), "go", "list", "-tags=processes", "-test", "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...")
	list.Dir = repository
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line)
		if path, isBinary := strings.CutSuffix(words[0], ".test"); isBinary && slices.Contains(words, module+"internal/server") {
			got = append(got, strings.TrimPrefix(path, module))
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the tests of these packages link the server:\n%q\nwant:\n%q\nMove new tests to internal/testing/integration, or change the list.", got, want)
	}
}
