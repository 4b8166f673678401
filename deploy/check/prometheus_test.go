package check

import (
	"os/exec"
	"strings"
	"testing"
)

// That each metric exists is held by a test of cmd/fanfold.
func TestPrometheus(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool is not installed")
	}
	for _, line := range []string{"check config prometheus.yml", "check rules fanfold.rules.yml", "test rules fanfold.rules.test.yml outbox.rules.test.yml"} {
		cmd := exec.CommandContext(t.Context(), promtool, strings.Fields(line)...)
		cmd.Dir = "../prometheus"
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", line, err, out)
		}
	}
}
