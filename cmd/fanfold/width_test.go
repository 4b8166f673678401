//go:build ci || processes

package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/table"
)

// inTerminal runs the program with a terminal of so many columns as its output.
func inTerminal(t *testing.T, columns int, args ...string) string {
	t.Helper()
	var stdout, stderr strings.Builder
	a := newTestApp(t, strings.NewReader(""), &stdout, &stderr)
	a.outTerminal, a.width = true, columns
	root := newRoot(a)
	root.SetArgs(args)
	a.exit(root.ExecuteContext(t.Context()))
	return stdout.String()
}

func fits(t *testing.T, args ...string) {
	t.Helper()
	out := inTerminal(t, 80, args...)
	if strings.Count(out, "\n") < 2 {
		t.Errorf("%q says little: %s", args, out)
	}
	for line := range strings.Lines(out) {
		if line = strings.TrimRight(line, "\n"); table.Width(line) > 80 && !strings.Contains(line, "→") {
			t.Errorf("%q: %d columns: %s", args, table.Width(line), line)
		}
	}
}

func TestTablesFitATerminal(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	const long = "com.example.shop.orders.of.the.east.and.of.the.west"
	s.topic(long, 10<<30, []int32{1, 2, 3}, []int32{2, 3, 4})
	for _, line := range []string{
		"topic list", "topic describe " + long, "topic delete --dry-run " + long, "cluster nodes", "cluster reassign " + long + " --to 1,2,4",
		"config show",
	} {
		fits(t, strings.Fields(line)...)
	}
	cluster := newBroker(t, kfake.SeedTopics(2, long))
	seed(t, cluster, numbered(long, 0, 5)...)
	stop := startMember(t, "consume", long, "--group", "a-group-with-a-name-that-is-long")
	awaitGroup(t, "a-group-with-a-name-that-is-long", func(g admin.Group) bool {
		return len(g.Members) == 1 && len(g.Partitions) > 0 && g.Partitions[0].Committed != nil
	})
	for _, line := range []string{"group list", "group describe a-group-with-a-name-that-is-long", "group reset-offsets a-group-with-a-name-that-is-long --topic " + long + " --to-latest"} {
		fits(t, strings.Fields(line)...)
	}
	stop()
	// What programs read has a line for each row.
	if out := succeed(t, "", "config", "show"); !strings.Contains(out, "\nlog.retention.hours ") || strings.Contains(out, "\n  ") {
		t.Errorf("broken up:\n%s", out)
	}
}

func TestHelpFitsATerminal(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{}, {"serve"}, {"consume"}, {"group", "reset-offsets"}, {"config", "alter"}} {
		_, flags, _ := strings.Cut(succeed(t, "", append(args, "--help")...), "Flags")
		for line := range strings.Lines(flags) {
			if table.Width(line) > 81 {
				t.Errorf("%q: %s", args, line)
			}
		}
	}
}
