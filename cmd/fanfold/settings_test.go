//go:build ci || processes

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestNodeIDFromTheHostsName(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]string{
		"fanfold-2": "2", "fanfold-0": "0", "kafka-east-17": "17", "fanfold-2.fanfold.default.svc.cluster.local": "2", "node-007": "7",
		"fanfold": "", "fanfold2": "", "3f2a9c81b2d4": "", "10": "", "-3": "", "fanfold-": "", "fanfold-x": "", "fanfold-+1": "", "fanfold-99999999999": "", "": "",
	} {
		got, err := hostOrdinal(host)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", host, got, err, want)
		}
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	id, err := hostOrdinal(host)
	if err != nil {
		fail(t, exitUsage, "flag --node-id: the host's name", "", "config", "show", "--node-id", "hostname")
		return
	}
	if c := shown(t, "node.id", "--node-id", "hostname"); c.Value != id || !strings.HasSuffix(c.Origin, "host name "+host) {
		t.Errorf("%+v", c)
	}
}

func TestPeerSettings(t *testing.T) {
	t.Parallel()
	args := []string{"--peer-listen", "127.0.0.1:9093", "--peer-advertise", "a.example:9093", "--seeds", "a.example:9093,b.example:9093", "--rack", "east"}
	for name, value := range map[string]string{
		"peer.listener": "127.0.0.1:9093", "advertised.peer.listener": "a.example:9093", "cluster.seeds": "a.example:9093,b.example:9093", "broker.rack": "east",
	} {
		if c := shown(t, name, args...); c.Value != value {
			t.Errorf("%s is %q", name, c.Value)
		}
	}
	for args, text := range map[string]string{
		"--seeds a:9093":                              "add for example: --peer-listen",
		"--peer-advertise a:9093":                     "add for example: --peer-listen",
		"--peer-listen 9093":                          `"9093" is not of the form host:port`,
		"--peer-listen :9093 --seeds a:9093,b":        `"b" is not of the form host:port`,
		"--peer-listen :9093 --seeds a:9093,:9093":    "names no host",
		"--peer-listen :9093 --seeds a:9093,a:9093":   "names a:9093 twice",
		"--peer-listen :9093 --peer-advertise a:0":    "port 0",
		"--peer-listen :9093 --node-id minus":         "node.id",
		"--peer-listen :9093 --set peer.listen=:9093": "peer.listener",
	} {
		fail(t, exitUsage, text, "", append([]string{"config", "show"}, strings.Fields(args)...)...)
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestServeRefusesSettings(t *testing.T) {
	dir := t.TempDir()
	file := func(name, content string) string {
		path := filepath.Join(dir, name)
		writeFile(t, path, content)
		return path
	}
	for _, c := range []struct {
		name  string
		args  []string
		texts []string
	}{
		{"unknown key", []string{"--set", "log.retention.mss=1"}, []string{"--set", "log.retention.mss", "log.retention.ms"}},
		{"wrong type", []string{"--set", "num.partitions=many"}, []string{"--set", "num.partitions", "many", "whole number"}},
		{"wrong unit", []string{"--set", "log.segment.bytes=7d"}, []string{"--set", "log.segment.bytes", "7d"}},
		{"unit of another kind", []string{"--set", "log.retention.ms=5GiB"}, []string{"log.retention.ms", "5GiB"}},
		{"out of range", []string{"--set", "log.segment.bytes=1"}, []string{"log.segment.bytes", "1048576"}},
		{"not a boolean", []string{"--set", "auto.create.topics.enable=maybe"}, []string{"auto.create.topics.enable", "maybe"}},
		{"no value", []string{"--set", "num.partitions"}, []string{"--set num.partitions", "NAME=VALUE"}},
		{"address without port", []string{"--listen", "localhost"}, []string{"--listen", "localhost"}},
		{"properties, unknown key", []string{"--config", file("a.properties", "num.partition=3\n")}, []string{filepath.Join(dir, "a.properties"), "num.partition", "num.partitions"}},
		{"properties, wrong type", []string{"--config", file("b.properties", "# parts\nnum.partitions=x\n")}, []string{filepath.Join(dir, "b.properties"), "num.partitions", `"x"`}},
		{"properties, no assignment", []string{"--config", file("c.properties", "num.partitions\n")}, []string{filepath.Join(dir, "c.properties"), "line 1"}},
		{"env, unknown key", []string{"--config", file("a.env", "OTHERS=1\nFANFOLD_NUM_PARTITION=3\n")}, []string{filepath.Join(dir, "a.env"), "num.partition", "num.partitions"}},
		{"yaml, unknown key", []string{"--config", file("a.yaml", "log:\n  retention:\n    hour: 3\n")}, []string{filepath.Join(dir, "a.yaml"), "log.retention.hour", "log.retention.hours"}},
		{"yaml, no yaml", []string{"--config", file("b.yaml", "a: [\n")}, []string{filepath.Join(dir, "b.yaml")}},
		{"json, wrong unit", []string{"--config", file("a.json", `{"log.retention.ms": "3 parsecs"}`)}, []string{filepath.Join(dir, "a.json"), "log.retention.ms", "parsecs"}},
		{"toml, unknown key", []string{"--config", file("a.toml", "listener = \"127.0.0.1:0\"\n")}, []string{filepath.Join(dir, "a.toml"), "listener", "listeners"}},
		{"unknown ending", []string{"--config", file("a.ini", "x=1")}, []string{filepath.Join(dir, "a.ini"), ".properties"}},
		{"no file", []string{"--config", filepath.Join(dir, "missing.yaml")}, []string{filepath.Join(dir, "missing.yaml"), "does not exist"}},
		{"a directory", []string{"--config", dir}, []string{dir}},
	} {
		t.Run(c.name, func(t *testing.T) {
			args := append([]string{"serve", "--data-dir", filepath.Join(dir, "data")}, c.args...)
			fail(t, exitUsage, c.texts[0], "", args...)
			want(t, fanfold(t, "", args...).stderr, c.texts...)
		})
	}
	t.Run("environment", func(t *testing.T) {
		t.Setenv("FANFOLD_NUM_PARTITIONS", "few")
		fail(t, exitUsage, "FANFOLD_NUM_PARTITIONS", "", "serve", "--data-dir", filepath.Join(dir, "data"))
	})
	if _, err := os.Stat(filepath.Join(dir, "data")); err == nil {
		t.Error("a data directory was made in spite of wrong settings")
	}
}

// shown is what config show says of a setting.
func shown(t *testing.T, name string, args ...string) shownConfig {
	t.Helper()
	for _, c := range decode[[]shownConfig](t, succeed(t, "", append([]string{"config", "show", "-o", "json"}, args...)...)) {
		if c.Name == name {
			return c
		}
	}
	t.Fatalf("config show %q has no %s", args, name)
	return shownConfig{}
}

func TestSettingsComeFromFlagEnvironmentFileDefault(t *testing.T) {
	file := filepath.Join(t.TempDir(), "server.properties")
	writeFile(t, file, "# a comment\nnum.partitions = 3\nlog.retention.ms=7d\n")
	expect := func(value, origin string, args ...string) {
		t.Helper()
		if c := shown(t, "num.partitions", args...); c.Value != value || c.Origin != origin {
			t.Errorf("%q: %q from %q, want %q from %q", args, c.Value, c.Origin, value, origin)
		}
	}
	expect("1", "default")
	expect("3", "file "+file, "--config", file)
	t.Setenv("FANFOLD_NUM_PARTITIONS", "4")
	expect("4", "environment FANFOLD_NUM_PARTITIONS", "--config", file)
	expect("5", "flag --set", "--config", file, "--set", "num.partitions=5")
	if c := shown(t, "log.retention.ms", "--config", file); c.Value != "604800000" {
		t.Errorf("7d is %q ms", c.Value)
	}
	if c := shown(t, "listeners", "--set", "listeners=127.0.0.1:1", "--listen", "127.0.0.1:2"); !strings.HasSuffix(c.Value, "127.0.0.1:2") || c.Origin != "flag --listen" {
		t.Errorf("%+v", c)
	}
	out := succeed(t, "", "config", "show", "--changed", "--config", file)
	want(t, out, "SETTING", "num.partitions", "environment FANFOLD_NUM_PARTITIONS", "log.retention.ms", "file "+file)
	if strings.Contains(out, "default") {
		t.Errorf("--changed shows defaults:\n%s", out)
	}
}

func TestMisspeltEnvironment(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	warnMisspelt(&out, []string{
		"FANFOLD_MIN_INSYNC_REPLICA=2", "FANFOLD_MIN_INSYNC_REPLICAS=2", "FANFOLD_BROKERS=a:9092", "MIN_INSYNC_REPLICA=2",
		"FANFOLD_PORT=tcp://10.0.0.1:9092", "FANFOLD_SERVICE_HOST=10.0.0.1", "FANFOLD_SERVICE_PORT_KAFKA=9092", "FANFOLD_PORT_9092_TCP=tcp://10.0.0.1:9092",
	})
	if want := "fanfold: the environment's FANFOLD_MIN_INSYNC_REPLICA is ignored: there is no such setting; did you mean FANFOLD_MIN_INSYNC_REPLICAS?\n"; out.String() != want {
		t.Errorf("got  %swant %s", out.String(), want)
	}
}

func TestSettingsFileFormats(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"a.properties": "num.partitions=6\nlog.segment.bytes=64MiB\nlisteners=PLAINTEXT://127.0.0.1:7777\nauto.create.topics.enable=false\n",
		"plain":        "! a comment\nnum.partitions = 6\nlog.segment.bytes = 64 MiB\nlisteners = 127.0.0.1:7777\nauto.create.topics.enable = false\n",
		"a.yaml":       "num.partitions: 6\nlog:\n  segment:\n    bytes: 64MiB\nlisteners: [\"127.0.0.1:7777\"]\nauto.create.topics.enable: false\n",
		"b.yml":        "num:\n  partitions: 6\nlog.segment.bytes: 67108864\nlisteners: 127.0.0.1:7777\nauto: {create: {topics: {enable: false}}}\n",
		"b.PROPERTIES": "\ufeff# a comment\rnum.partitions: 6\rlog.segment.bytes 64MiB\rlisteners=\\\r  127.0.0.1:7777\rauto.create.topics.enable=false\r",
		"B.YAML":       "num.partitions: 6\r\nlog.segment.bytes: 64MiB\r\nlisteners: 127.0.0.1:7777\r\nauto.create.topics.enable: false\r\n",
		"a.env":        "FANFOLD_NUM_PARTITIONS=6\nFANFOLD_LOG_SEGMENT_BYTES=64MiB\nFANFOLD_LISTENERS=\"127.0.0.1:7777\"\nFANFOLD_AUTO_CREATE_TOPICS_ENABLE=false\n",
		"a.json":       `{"num.partitions": 6, "log": {"segment.bytes": 67108864}, "listeners": ["127.0.0.1:7777"], "log.roll.ms": 9223372036854775807, "auto.create.topics.enable": false}`,
		"a.toml":       "\"num.partitions\" = 6\nlisteners = \"127.0.0.1:7777\"\n[log.segment]\nbytes = 67108864\n[auto.create.topics]\nenable = false\n",
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(dir, name)
			writeFile(t, file, content)
			for setting, value := range map[string]string{
				"num.partitions": "6", "log.segment.bytes": "67108864", "auto.create.topics.enable": "false",
			} {
				if c := shown(t, setting, "--config", file); c.Value != value || c.Origin != "file "+file {
					t.Errorf("%s: %q from %q", setting, c.Value, c.Origin)
				}
			}
			if c := shown(t, "listeners", "--config", file); !strings.HasSuffix(c.Value, "127.0.0.1:7777") {
				t.Errorf("listeners: %q", c.Value)
			}
		})
	}
}

func TestQuotesInPropertiesAreTold(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "server.properties")
	writeFile(t, file, "broker.rack='east'\nlog.dirs=\"/data\"\n")
	r := fanfold(t, "", "config", "show", "--changed", "--config", file)
	want(t, r.stdout, `"/data"`, "'east'")
	want(t, r.stderr, "the quotes around the value of broker.rack count as part of it", "value of log.dirs")
}
