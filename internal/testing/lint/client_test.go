package lint_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Programs built with the client library contain none of the broker. The barriers check only direct imports.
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
	// These are the broker's lowest layers, so its upper layers bring them along.
	brokerTrees := []string{"cluster", "coordinator", "log", "partition", "replication", "internal/auth", "internal/vfs"}
	for _, path := range deps {
		inner, ours := strings.CutPrefix(path, "github.com/fanfold/fanfold/")
		holdsIt := func(tree string) bool { return strings.HasPrefix(inner+"/", tree+"/") }
		if ours && slices.ContainsFunc(brokerTrees, holdsIt) || strings.Contains(path, "hashicorp") || strings.Contains(path, "prometheus") {
			t.Errorf("package client depends on %s", path)
		}
	}
}
