package lint_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Programs built with the client library hold none of the broker: of this module they have the
// library, the formats that it shares with brokers, the requests that make a queue, the loop of a redrive, and the back-off.
func TestClientHoldsNoBroker(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "./client")
	cmd.Dir = repository
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	if !slices.Contains(deps, "github.com/twmb/franz-go/pkg/kgo") {
		t.Fatalf("the list of packages is wrong: %q", deps)
	}
	allowed := []string{"client", "protocol/record", "internal/binread", "internal/files/textfile", "internal/formats/queuewire", "internal/queue/queuemake", "internal/queue/jobs/steps", "internal/formats/setting", "internal/groupcall", "internal/heldjobs", "internal/passivewait", "internal/deadnode", "internal/text/spelling", "internal/text/units", "internal/wait"}
	for _, path := range deps {
		inner, ours := strings.CutPrefix(path, "github.com/fanfold/fanfold/")
		if ours && !slices.Contains(allowed, inner) || strings.Contains(path, "hashicorp") || strings.Contains(path, "prometheus") {
			t.Errorf("package client depends on %s", path)
		}
	}
}
