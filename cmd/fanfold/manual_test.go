//go:build processes

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// elsewhere are programs that do not run in a test. What they are told of fanfold is
// checked by TestManualNamesCommandsThatExist.
var elsewhere = []string{
	"$EDITOR", "bash", "cd", "docker", "go", "install", "journalctl",
	"kafka-client-metrics.sh", "kafka-configs.sh", "kill", "kubectl", "make",
	"prometheus", "promtool", "systemctl", "useradd",
	"gunicorn", "python", "uwsgi", // interop/libraries runs these
}

// What a chapter needs beside a cluster of three nodes that is well, with the topics
// orders and clicks and the group billing.
var chapters = map[string]func(*manual){
	"Growing":           func(m *manual) { m.join(4) },
	"Shrinking":         func(m *manual) { m.join(4) },
	"A node that died":  func(m *manual) { m.join(4); m.nodes[2].Kill() },
	"Losing a majority": (*manual).loseMajority,
	"Measuring progress": func(m *manual) {
		beginShareGroup(m.t, m.nodes[1].address, "workers", "orders", 8)
	},
	"ACLs": func(m *manual) {
		m.aside("fanfold serve --data-dir guarded --set authorizer.class.name=StandardAuthorizer --set super.users=User:ANONYMOUS")
	},
	"Inspecting transactions": func(m *manual) {
		succeed(m.t, "", "topic", "create", "payments")
		begin(m.t, transactional(m.t, m.nodes[1].address, "payments-3"), "payments", "a payment", 1)
	},
	"Damaged files": func(m *manual) {
		succeed(m.t, "", "queue", "create", "emails")
		succeed(m.t, strings.Repeat("an email\n", 21), "produce", "emails", "--partition", "0")
	},
	"Quotas": func(m *manual) { m.aside("fanfold serve --data-dir limited") },
	"Moving records to another cluster": func(m *manual) {
		succeed(m.t, "", "topic", "delete", "orders", "--yes")
		succeed(m.t, "", "topic", "create", "orders", "--partitions", "6")
		succeed(m.t, awkwardRecords, "produce", "orders", "--from-json", "--keep-partitions", "--keep-timestamps")
		m.addresses["new.example:9092"] = m.single("fanfold serve --data-dir new").address
	},
}

// slowChapters change which nodes there are, or move all that a node has. The long tier
// runs them, too.
var slowChapters = []string{"Growing", "Shrinking", "A node that died", "Losing a majority", "Full disk"}

// drillChapters are run by TestRestoreDrillsDisturbNobody: beside a cluster under load.
var drillChapters = []string{"Copies of data directories", "Restoring a cluster"}

// leadingVariable matches a variable that is set for the command after it.
var leadingVariable = regexp.MustCompile(`^[A-Z_]+=[\w./-]+ `)

// A manual runs printed commands, in a folder of its own and with addresses of its own.
type manual struct {
	t         *testing.T
	bash, dir string
	env       []string
	addresses map[string]string // by what is printed
	alone     *server           // the broker of README.md, until the cluster is formed
	forming   string            // the command that starts the first of three nodes
	changed   bool              // the chapter before may have left other nodes than these three
	leave     func()            // ends what the chapter needed alone
	clusters  int
	nodes     map[int]*server
}

// TestManual runs the commands of README.md, docs and deploy as they are printed, but for
// addresses and folders.
func TestManual(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("there is no bash")
	}
	m := &manual{t: t, bash: bash, dir: keptDir(t), addresses: map[string]string{}, nodes: map[int]*server{}}
	m.prepare()
	heading := ""
	for _, file := range manualFiles(t) {
		for _, p := range readPrinted(t, file) {
			if p.inline || p.aside || slices.Contains(drillChapters, p.heading) || slices.Contains(slowChapters, p.heading) && !longtest.Long() {
				continue
			}
			command := leadingVariable.ReplaceAllString(p.text, "")
			program, _, _ := strings.Cut(strings.TrimPrefix(command, "go run ./cmd/"), " ")
			if slices.Contains(elsewhere, program) {
				continue
			}
			if p.heading != heading && m.forming != "" {
				heading = p.heading
				m.enter(heading)
			}
			t.Logf("%s:%d: %s", p.file, p.line, p.text)
			if err := m.run(p.text); err != nil {
				t.Fatalf("%s:%d: %s: %v", p.file, p.line, p.text, err)
			}
			if strings.Contains(p.text, "produce orders --brokers new.example") {
				m.compareOrders()
			}
		}
	}
}

// compareOrders holds a topic that was moved against the one that it came from.
func (m *manual) compareOrders() {
	read := func(cluster string) []string {
		return slices.Sorted(strings.Lines(succeed(m.t, "", "consume", "orders", "-e", "-o", "json", "--brokers", m.addresses[cluster])))
	}
	if old, moved := read("old.example:9092"), read("new.example:9092"); len(old) == 0 || !slices.Equal(old, moved) {
		m.t.Errorf("%q became %q", old, moved)
	}
}

// prepare makes the commands and files that the manual takes for given.
func (m *manual) prepare() {
	variable, err := proctest.Install(m.dir, "fanfold", processLimit())
	if err != nil {
		m.t.Skip(err)
	}
	root := filepath.Join(m.dir, "goroot")
	for name, content := range map[string]string{
		"orders.txt": "customer-7:paper\n", "server.properties": "num.partitions=3\n", "goroot/src/a/a.go": "package a\n", "goroot/src/b.go": "package b\n\n",
	} {
		writeFile(m.t, filepath.Join(m.dir, name), content)
	}
	for _, pair := range os.Environ() {
		if !strings.HasPrefix(pair, envPrefix) {
			m.env = append(m.env, pair)
		}
	}
	m.env = append(m.env, variable, "PATH="+m.dir+string(filepath.ListSeparator)+os.Getenv("PATH"), "GOROOT="+root,
		"FANFOLD_PROFILE_FILE="+filepath.Join(m.dir, "profiles.toml"),
		"FANFOLD_HTTP_LISTEN=off", "FANFOLD_GROUP_INITIAL_REBALANCE_DELAY_MS=0")
}

// enter makes what a chapter takes for given.
func (m *manual) enter(heading string) {
	if m.leave != nil {
		m.leave()
		m.leave = nil
	}
	if m.changed {
		m.form()
	}
	m.changed = slices.Contains(slowChapters, heading)
	awaitStatus(m.t, exitOK)
	if prepare := chapters[heading]; prepare != nil {
		prepare(m)
	}
	if heading != "Losing a majority" {
		m.fill()
	}
}

func (m *manual) fill() {
	succeed(m.t, "", "topic", "create", "orders", "clicks", "--partitions", "8", "--if-not-exists")
	succeed(m.t, "an order\nanother\n", "produce", "orders")
	succeed(m.t, "", "consume", "orders", "--group", "billing", "-n", "1")
}

// placed is a printed text with addresses and folders of this test.
func (m *manual) placed(text, data string) string {
	topic := "topics/ID"
	if found, _ := filepath.Glob(filepath.Join(m.dir, "fanfold-data", "topics", "*")); len(found) > 0 {
		topic = "topics/" + filepath.Base(found[0])
	}
	pairs := []string{
		"go run ./cmd/fanfold", "fanfold", "bin/fanfold", "fanfold", "/var/lib/fanfold", data, "/tmp/src", filepath.Join(m.dir, "rebuilt"),
		"/etc/fanfold/server.properties", filepath.Join(m.dir, "server.properties"), "topics/ID", topic,
	}
	for printed, address := range m.addresses {
		pairs = append(pairs, printed, address)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

func (m *manual) run(text string) error {
	words := strings.Fields(text)
	endless := slices.Contains(words, "consume") && !slices.ContainsFunc(words, func(w string) bool {
		return slices.Contains([]string{"-e", "--exit", "-n", "--rebuild", "|"}, w)
	})
	switch {
	case strings.Contains(text, "serve") && strings.Contains(text, "--seeds"):
		m.forming = text
		m.form()
		return nil
	case strings.Contains(text, "fanfold serve"):
		s := m.single(text)
		if m.forming == "" { // the commands behind it are for this broker
			m.alone = s
			m.t.Setenv("FANFOLD_BROKERS", s.address)
			return nil
		}
		succeed(m.t, "hello\n", "produce", "greetings", "--brokers", s.address)
		s.stop()
		return nil
	case endless:
		return m.follow(text)
	}
	for i, word := range words { // a topic that is created is not there yet
		if i > 1 && word == "create" && words[i-1] == "topic" && !strings.Contains(text, "new.example") {
			succeed(m.t, "", "topic", "delete", words[i+1], "--yes", "--if-exists")
		}
	}
	if _, err := exec.LookPath("jq"); err != nil {
		text, _, _ = strings.Cut(text, "| jq")
	}
	ctx, cancel := context.WithTimeout(m.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, m.bash, "-euo", "pipefail", "-c", m.placed(text, m.dir))
	cmd.Dir, cmd.Env = m.dir, append(slices.Clip(m.env), os.ExpandEnv("FANFOLD_BROKERS=$FANFOLD_BROKERS"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// follow runs a reader without an end until it has read something.
func (m *manual) follow(text string) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), readyWithin)
	defer cancel()
	p := m.launch(text, m.dir, os.ExpandEnv("FANFOLD_BROKERS=$FANFOLD_BROKERS"))
	defer p.Kill()
	for p.Stdout() == "" {
		succeed(m.t, "one more\n", "produce", "orders")
		if !pause(ctx, 100*time.Millisecond) || !p.Running() {
			return fmt.Errorf("it reads nothing: %s", p.Stderr())
		}
	}
	if err := p.Terminate(); err != nil {
		return err
	}
	if status, err := p.Wait(ctx); status != exitOK || err != nil {
		return fmt.Errorf("status %d after an interrupt, %w: %s", status, err, p.Stderr())
	}
	return nil
}

// launch starts a printed command that goes on until it is told to stop.
func (m *manual) launch(text, data string, env ...string) *proctest.Process {
	return startProgram(m.t, proctest.Options{
		Via: []string{m.bash, "-c", "exec " + m.placed(text, data)}, Env: append(slices.Clip(m.env), env...), Dir: m.dir, Limit: processLimit(),
	})
}

func (m *manual) free() string {
	address, err := proctest.FreeAddress()
	if err != nil {
		m.t.Fatal(err)
	}
	return address
}

// single starts a broker that is no cluster's.
func (m *manual) single(text string) *server {
	s := &server{access: access{t: m.t}, address: m.free()}
	s.Process = m.launch(text, filepath.Join(m.dir, "single"), "FANFOLD_LISTENERS="+s.address)
	s.awaitReady()
	return s
}

// form starts three nodes as printed for the first of them, in place of those that run.
func (m *manual) form() {
	if m.alone != nil {
		m.alone.stop()
		m.alone = nil
	}
	for _, s := range m.nodes {
		s.Kill()
	}
	clear(m.nodes)
	m.clusters++
	for id := 1; id <= 4; id++ {
		host := string(rune('a'+id-1)) + ".example"
		for _, port := range []string{":9092", ":9093", ":9094"} {
			m.addresses[host+port] = m.free()
		}
	}
	m.addresses["old.example:9092"] = m.addresses["a.example:9092"]
	m.useCluster()
	for id := 1; id <= 3; id++ {
		m.start(id)
	}
	for _, s := range m.nodes {
		s.awaitReady()
	}
	awaitStatus(m.t, exitOK, "nodes       3 up\n")
}

// aside runs a chapter's commands on a broker of its own.
func (m *manual) aside(text string) {
	s := m.single(text)
	m.t.Setenv("FANFOLD_BROKERS", s.address)
	m.leave = func() {
		m.useCluster()
		s.stop()
	}
}

// useCluster makes the cluster's nodes those that commands ask.
func (m *manual) useCluster() {
	m.t.Setenv("FANFOLD_BROKERS", strings.Join([]string{m.addresses["a.example:9092"], m.addresses["c.example:9092"]}, ","))
}

// start starts a node by the printed command, with an id, a rack and addresses of its own.
func (m *manual) start(id int) {
	host := string(rune('a'+id-1)) + ".example"
	text := strings.NewReplacer("--node-id 1", fmt.Sprint("--node-id ", id), "listen a.example", "listen "+host, "room-a", "room-"+host[:1]).Replace(m.forming)
	s := &server{access: access{t: m.t}, address: m.addresses[host+":9092"]}
	s.Process = m.launch(text, filepath.Join(m.dir, fmt.Sprintf("cluster-%d-%d", m.clusters, id)))
	m.nodes[id] = s
}

func (m *manual) join(id int) {
	m.start(id)
	m.nodes[id].awaitReady()
	awaitStatus(m.t, exitOK, "nodes       4 up\n")
}

// loseMajority takes a node away for good that had one of two replicas.
func (m *manual) loseMajority() {
	m.form()
	m.join(4)
	m.fill()
	succeed(m.t, "", "cluster", "reassign", "orders", "--to", "1,2", "--execute", "--wait")
	m.nodes[2].Kill()
	awaitStatus(m.t, exitFailed, "node 2 (", "8 partitions have no leader")
}
