package interop

import (
	"bytes"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/interop/broker"
)

// runFanfold runs a verb of the command line at a broker, and returns its standard output. The error has the rest.
func runFanfold(t *testing.T, b *broker.Broker, args ...string) (string, error) {
	t.Helper()
	bin, err := fanfoldBinary()
	if err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), bin, append(args, "--brokers", b.Addr)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("fanfold %q: %w\n%s%s", args, err, out, &stderr)
	}
	return string(out), err
}

func mustRunFanfold(t *testing.T, b *broker.Broker, args ...string) string {
	t.Helper()
	out, err := runFanfold(t, b, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// awaitExport exports until the output or the error has all texts. Kafka's broker learns of a change after it has answered.
func awaitExport(t *testing.T, b *broker.Broker, flags []string, texts ...string) (file string) {
	t.Helper()
	eventually(t, "the export is not as expected", func() string {
		var err error
		file, err = runFanfold(t, b, append([]string{"export"}, flags...)...)
		for _, text := range texts {
			if said := fmt.Sprint(file, err); !strings.Contains(said, text) {
				return fmt.Sprintf("no %q in:\n%s", text, said)
			}
		}
		return ""
	})
	return file
}

func TestExportOfKafka(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	kafka, err := referenceKind()
	if err != nil {
		t.Fatal(err)
	}
	settings := maps.Clone(withACLs)
	settings["log.retention.hours"] = "2160"
	old := startOwn(t, kafka.With(settings))
	moved := startNodes(t, 1, withACLs)[0]
	mustRunFanfold(t, old, "topic", "create", "orders", "-p", "3", "-c", "unclean.leader.election.enable=true", "-c", "flush.messages=1000")
	mustRunFanfold(t, old, "topic", "create", "state", "-c", "cleanup.policy=compact")
	mustRunFanfold(t, old, "quota", "set", "--user", "shop", "produce=1MiB")
	mustRunFanfold(t, old, "user", "create", "shop", "--generate")
	mustRunFanfold(t, old, "acl", "add", "shop", "read", "group", "shop-*")

	t.Run("applies to Fanfold", func(t *testing.T) {
		file := awaitExport(t, old, nil, "group: shop-*", "user shop has a password", "unclean.leader.election.enable=true is left out", "log.retention.hours=2160")
		mustRunFanfold(t, moved, "apply", "-f", written(t, "kafka.yaml", file))
		checkConfigs(t, moved, "orders", map[string]*string{"retention.ms": new("7776000000"), "flush.messages": new("1")})
		checkConfigs(t, moved, "state", map[string]*string{"cleanup.policy": new("compact")})
		for _, verb := range []string{"acl", "quota"} {
			if got, want := mustRunFanfold(t, moved, verb, "list"), mustRunFanfold(t, old, verb, "list"); got != want {
				t.Errorf("%s list gives\n%s\nwant\n%s", verb, got, want)
			}
		}
	})
	t.Run("Fanfold accepts all configs that Kafka reports", func(t *testing.T) {
		described, err := admin(t, old).DescribeTopicConfigs(t.Context(), "state")
		if err != nil {
			t.Fatal(err)
		}
		all := map[string]*string{}
		for _, config := range described[0].Configs {
			all[config.Key] = config.Value
		}
		if _, err := admin(t, moved).CreateTopic(t.Context(), 1, 1, all, "copy"); err != nil || len(all) < 30 {
			t.Errorf("create a topic with %d configs: %v", len(all), err)
		}
	})
	t.Run("a hidden topic is not passed over", func(t *testing.T) {
		mustRunFanfold(t, old, "acl", "add", "shop", "read", "topic", "sta*") // a topic with a rule is closed to all others
		awaitExport(t, old, nil, "an export needs describe on all topics")
		awaitExport(t, old, []string{"--partial"}, "name: orders", "# topics may be missing")
	})
	t.Run("without rights on the cluster", func(t *testing.T) {
		mustRunFanfold(t, old, "acl", "add", "ANONYMOUS", "cluster-action", "cluster") // the one right that Kafka needs to stop
		awaitExport(t, old, []string{"--partial"}, "name: orders", "# the part users is left out")
	})
}
