//go:build processes

package production

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

var binary = flag.String("binary", "", "the program to test (default: it is built from this tree)")

const (
	root          = "../../.."
	adminPassword = "password-of-the-test"
	patience      = 45 * time.Second // for one call, or for one condition
)

// ports has the addresses for clients, of a node or of the balancer.
type ports struct{ kafka, http, sqs, amqp string }

type node struct {
	ports
	id       int
	dir      string
	process  *proctest.Process
	options  proctest.Options
	startLog int // bytes that it has logged before the balancer started
}

// cluster is what "A secured cluster" in docs/operation/security.md describes.
type cluster struct {
	dir, program string
	store        string // the URL of tiered storage
	seeds        []string
	nodes        []*node // the three that stay
	lastID       int
	balancer     *balancer
	tls          *tls.Config
	transport    *http.Transport
	admin        *admin.Client
	adminKey     accesskey.Key
	audit        auditLogs
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// poll waits until a condition returns nil. If it never does, poll returns its last error.
func poll(condition func() error) error {
	deadline := time.Now().Add(patience)
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		err := condition()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		<-time.After(pause)
	}
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := proctest.FreeAddress()
	must(t, err)
	return address
}

// build compiles a program with the module in dir.
func build(t *testing.T, dir string, args ...string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "program.exe") // Windows needs the ending
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"build", "-buildvcs=false", "-o", path}, args...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return path
}

// buildFanfold compiles the program with one more file, which hides how full the machine's disk is.
// Otherwise `cluster status` would fail on a disk that is nearly full.
func buildFanfold(t *testing.T) (path string) {
	t.Helper()
	const added = `{"Replace": {"cmd/fanfold/half_full.go": "internal/testing/production/testdata/half_full.go"}}`
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	must(t, os.WriteFile(overlay, []byte(added), 0o600))
	return build(t, root, "-overlay", overlay, "./cmd/fanfold")
}

// execute runs a program with one job as its input. It returns the standard output, and after a
// failure also the standard error.
func execute(ctx context.Context, program string, env []string, args ...string) (string, error) {
	p, err := proctest.Start(proctest.Options{Program: program, Args: args, Env: env, Drop: "FANFOLD_", Stdin: strings.NewReader(job + "\n")})
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	status, err := p.Wait(ctx)
	if status != 0 {
		return p.Stdout() + p.Stderr(), cmp.Or(err, fmt.Errorf("exit status %d", status))
	}
	return p.Stdout(), nil
}

func startCluster(t *testing.T, program string) *cluster {
	t.Helper()
	cl := &cluster{dir: t.TempDir(), program: program, store: folderURL(t.TempDir()), seeds: []string{freeAddress(t), freeAddress(t), freeAddress(t)}}
	must(t, os.WriteFile(filepath.Join(cl.dir, "password"), []byte(adminPassword), 0o600))
	for _, peer := range cl.seeds {
		cl.nodes = append(cl.nodes, cl.startNode(t, peer))
	}
	authority, err := os.ReadFile(cl.authority())
	must(t, err)
	cl.tls = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	cl.tls.RootCAs.AppendCertsFromPEM(authority)
	cl.transport = &http.Transport{TLSClientConfig: cl.tls.Clone(), MaxIdleConnsPerHost: sideBySide}
	t.Cleanup(cl.transport.CloseIdleConnections)

	c := cl.newCaller(t, cl.nodes[0])
	must(t, everywhere(soon(api("GET /readyz", ""), api("GET /v1/queues", "")))(c))
	must(t, poll(func() (err error) {
		cl.admin, err = c.connect()
		return err
	}))
	t.Cleanup(cl.admin.Close)
	cl.adminKey, err = admin.CreateAccessKey(t.Context(), cl.admin, "admin")
	must(t, err)
	// No row has the first queue: before it, the cluster has no coordinators that a request could miss.
	must(t, all(soon(queue), publish, command("queue work @ --exec cat -n 1", job), spread, well)(c))
	for _, n := range cl.nodes {
		n.startLog = len(n.process.Stderr())
	}
	cl.balancer = startBalancer(t, cl.nodes)
	return cl
}

func (cl *cluster) authority() string { return filepath.Join(cl.dir, "secrets", "ca.crt") }

// startNode starts a node with the next id. It ends with the test.
func (cl *cluster) startNode(t *testing.T, peer string) *node {
	t.Helper()
	cl.lastID++
	id, secrets := strconv.Itoa(cl.lastID), filepath.Join(cl.dir, "secrets")
	out, err := execute(t.Context(), cl.program, nil, "cluster", "init-tls", secrets, "--nodes", id, "--hosts", "localhost,127.0.0.1")
	if err != nil {
		t.Fatalf("cluster init-tls: %v\n%s", err, out)
	}
	n := &node{id: cl.lastID, dir: filepath.Join(cl.dir, "data-"+id), ports: ports{freeAddress(t), freeAddress(t), freeAddress(t), freeAddress(t)}}
	own := filepath.Join(secrets, "node-"+id)
	args := []string{
		"serve", "--secure", "--admin-password-file", filepath.Join(cl.dir, "password"), "--node-id", id, "--data-dir", n.dir,
		"--peer-tls", own, "--peer-listen", peer, "--seeds", strings.Join(cl.seeds, ","),
		"--listen", n.kafka, "--http-listen", n.http, "--sqs=" + n.sqs, "--amqp=" + n.amqp,
		"--set=default.replication.factor=3", "--set=min.insync.replicas=2",
		"--set=http.login.required=true", "--set=http.profiler.enable=true", "--set=sns.http.allowed.hosts=127.0.0.1", "--set=push.allowed.hosts=127.0.0.1",
		"--set=remote.storage.url=" + cl.store,
		// These only save time.
		"--set=offsets.topic.num.partitions=6", "--set=group.initial.rebalance.delay.ms=0", "--set=remote.log.manager.task.interval.ms=200",
	}
	for _, port := range []string{"http", "sqs", "amqp"} { // on loopback, --secure leaves them without TLS
		args = append(args,
			"--set="+port+".ssl.keystore.location="+filepath.Join(own, "tls.crt"),
			"--set="+port+".ssl.key.location="+filepath.Join(own, "tls.key"))
	}
	n.options = proctest.Options{Program: cl.program, Args: args, Drop: "FANFOLD_"}
	n.process, err = proctest.Start(n.options)
	must(t, err)
	t.Cleanup(func() {
		n.process.Kill()
		if log := n.process.Stderr(); t.Failed() {
			t.Logf("the log of node %d ends with:\n%s", n.id, log[max(0, len(log)-4000):])
		}
	})
	return n
}
