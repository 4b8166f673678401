//go:build processes && linux

package alarms

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fanfold/fanfold/internal/testing/alerttest"
	"github.com/fanfold/fanfold/internal/testing/pgtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
)

// processFaults need the operating system or PostgreSQL, so they run with real processes in real time.
var processFaults = []struct {
	name string
	symptoms
	cause func(*machine) (heal func())
}{
	{"many open files", raises("OpenFiles"), manyOpenFiles},
	{"brokers down", outage("OutboxIsStuck"), brokersDown},
	{"relay down", outage("OutboxHasNoRelay OutboxRelayNotReady"), relayDown},
	{"database down", outage("OutboxHasNoRelay OutboxRelayNotReady"), databaseDown},
	{"refused row", raises("OutboxRowsRefused"), refusedRow},
	{"wrong job name of relays", raises("OutboxNotMonitored"), wrongRelayJobName},
}

func TestAlarmsOfProcesses(t *testing.T) {
	alerttest.Require(t)
	t.Parallel()
	program := build(t)
	for _, f := range processFaults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			m := &machine{t: t, program: program, dir: t.TempDir()}
			m.startBroker()
			heal := f.cause(m)
			pass := func(d time.Duration) { wait.For(t.Context(), d) }
			w := watch{t: t, monitor: m.monitor, pass: pass, step: 3 * time.Second, patience: 3 * time.Minute}
			w.awaitAlerts(f.symptoms)
			heal()
			w.awaitEnd(f.symptoms)
		})
	}
}

// build compiles the program with one more file, which hides how full the machine's disk is. A full disk would page.
func build(t *testing.T) (program string) {
	const added = `{"Replace": {"cmd/fanfold/half_full.go": "internal/testing/production/testdata/half_full.go"}}`
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(overlay, []byte(added), 0o600); err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(t.TempDir(), "fanfold")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-overlay", overlay, "-o", program, "./cmd/fanfold")
	cmd.Dir = alerttest.Repository(t)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return program
}

// machine runs a broker, and perhaps an outbox.
type machine struct {
	t            *testing.T
	program, dir string
	monitor      *alerttest.Monitor

	broker      *proctest.Process
	kafka, http string // the broker's addresses

	postgres  *pgtest.Server
	relay     *proctest.Process
	relayHTTP string
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// address sets an address to a free one, unless it has been set.
func (m *machine) address(address *string) string {
	if *address == "" {
		free, err := proctest.FreeAddress()
		m.must(err)
		*address = free
	}
	return *address
}

// openFiles is the limit of each process.
const openFiles = 256

func (m *machine) start(args ...string) *proctest.Process {
	limit := []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$0" "$@"`, openFiles)}
	p, err := proctest.Start(proctest.Options{Program: m.program, Args: args, Via: limit, Drop: "FANFOLD_"})
	m.must(err)
	m.t.Cleanup(func() {
		p.Kill()
		if m.t.Failed() {
			m.t.Logf("fanfold %q:\n%s", args, p.Stderr())
		}
	})
	return p
}

// run repeats a command until it succeeds.
func (m *machine) run(args ...string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	for {
		out, err := exec.CommandContext(m.t.Context(), m.program, args...).CombinedOutput()
		if err == nil {
			return
		}
		if !wait.For(ctx, 200*time.Millisecond) {
			m.t.Fatalf("fanfold %q: %v\n%s", args, err, out)
		}
	}
}

func (m *machine) startBroker() {
	m.broker = m.start("serve", "--data-dir", filepath.Join(m.dir, "data"), "--listen", m.address(&m.kafka), "--http-listen", m.address(&m.http))
	m.run("topic", "list", "--brokers", m.kafka)
}

// watch begins to scrape a process.
func (m *machine) watch(job, address string) {
	transport := &http.Transport{}
	m.t.Cleanup(transport.CloseIdleConnections)
	target := alerttest.Target{Job: job, Instance: address, URL: "http://" + address + "/metrics", Via: transport}
	m.monitor = alerttest.Start(m.t, alerttest.Config{
		Targets: []alerttest.Target{target}, OnlyOutbox: address == m.relayHTTP, Interval: time.Second, LongestWait: 20 * time.Second,
	})
}

func manyOpenFiles(m *machine) func() {
	m.run("backup", "create", "--brokers", m.kafka, filepath.Join(m.dir, "backups"))
	m.watch("fanfold", m.http)
	var conns []net.Conn
	for range openFiles {
		conn, err := (&net.Dialer{}).DialContext(m.t.Context(), "tcp", m.kafka)
		m.must(err)
		conns = append(conns, conn)
	}
	return func() {
		for _, conn := range conns {
			m.must(conn.Close())
		}
	}
}

// startOutbox starts PostgreSQL and a relay, and watches only the relay.
func (m *machine) startOutbox() {
	m.postgres = pgtest.Start(m.t)
	m.run("queue", "create", jobs, "--brokers", m.kafka)
	m.run("outbox", "init", "--database", m.postgres.URL("postgres"))
	m.startRelay()
	m.watch("fanfold-outbox", m.relayHTTP)
}

func (m *machine) startRelay() {
	database := m.postgres.URL("postgres")
	m.relay = m.start("outbox", "relay", "--database", database, "--brokers", m.kafka, "--http-listen", m.address(&m.relayHTTP))
	m.run("outbox", "status", "--database", database)
}

func (m *machine) sql(statement string) {
	m.t.Helper()
	conn, err := pgx.Connect(m.t.Context(), m.postgres.URL("postgres"))
	m.must(err)
	_, err = conn.Exec(m.t.Context(), statement)
	m.must(err)
	m.must(conn.Close(m.t.Context()))
}

func brokersDown(m *machine) func() {
	m.startOutbox()
	m.broker.Kill()
	m.sql("INSERT INTO fanfold_outbox (topic, value) VALUES ('jobs', 'job')")
	return m.startBroker
}

func relayDown(m *machine) func() {
	m.startOutbox()
	m.relay.Kill()
	return m.startRelay
}

func databaseDown(m *machine) func() {
	m.startOutbox()
	m.postgres.Kill()
	return m.postgres.Restart
}

func wrongRelayJobName(m *machine) func() {
	m.startOutbox()
	m.monitor.RenameJob("fanfold-outbox", "relays")
	return func() { m.monitor.RenameJob("fanfold-outbox", "fanfold-outbox") }
}

func refusedRow(m *machine) func() {
	m.startOutbox()
	m.sql("INSERT INTO fanfold_outbox (topic, value) VALUES ('jobs', repeat('too large', 1000000))")
	return func() { m.sql("DELETE FROM fanfold_outbox") }
}
