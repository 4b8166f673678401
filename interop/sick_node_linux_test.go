package interop

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/interop/broker"
)

// promisedPause is the limit in "A node that is partly broken" of docs/operation/reliability.md.
const promisedPause = 15 * time.Second

// nodeFault is a way in which a node can be partly broken.
type nodeFault struct {
	name  string
	cause string // what `cluster status` must report
	set   func(c *securedNodes, id int32, broken bool) error
}

var nodeFaults = []nodeFault{
	{"disk hangs", "its disk does not respond", func(c *securedNodes, id int32, broken bool) error {
		if broken {
			return disktest.Freeze(c.disks[id].backing)
		}
		return disktest.Thaw(c.disks[id].backing)
	}},
	{"cut off from its peers", "it cannot reach a majority of the nodes", func(c *securedNodes, id int32, broken bool) error {
		c.cutOff(id, broken)
		return nil
	}},
	{"metadata store fails", "its metadata store cannot be written", func(c *securedNodes, id int32, broken bool) error {
		if err := disktest.SetImmutable(filepath.Join(c.disks[id].data, "metadata", "raft.db"), broken); err != nil || !broken {
			return err
		}
		// Only a change of the metadata writes to the store.
		return c.createQueueAt(othersThan(id)[0], fmt.Sprint("change-", id))
	}},
}

// createQueueAt creates a queue through one node. The command line could send that request to any node.
func (c *securedNodes) createQueueAt(id int32, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), programTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, "https://"+c.address(id, httpPort)+"/v1/queues/"+name, strings.NewReader("{}"))
	if err != nil {
		return err
	}
	req.SetBasicAuth("admin", c.password)
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("create queue %s: %s", name, resp.Status)
	}
	return nil
}

// cutOff breaks or repairs the links between a node and the others.
func (c *securedNodes) cutOff(id int32, broken bool) {
	for _, other := range othersThan(id) {
		c.network.Block(id, other, broken)
		c.network.Block(other, id, broken)
	}
}

// TestPartlyBrokenNode gives each of three nodes each fault in turn, under the load of all kinds of clients. A fault
// ends only after every client has continued in spite of it. The test prints the table in
// docs/operation/reliability.md.
//
// Every round begins with the preferred leaders. So each partition, and each coordinator of a group, a queue or
// a transaction, is on the broken node in one of the three rounds of a fault.
func TestPartlyBrokenNode(t *testing.T) {
	c := startSecuredNodes(t)
	clients := startSteadyClients(t, c)
	awaitProgress(t, clients, time.Now())
	c.checkQueuePartitions(t)
	c.awaitHealthy(t)
	began := time.Now()

	rows := make([]string, len(clients))
	head := "| |"
	causes := "| `cluster status`: the node is out of service, because |"
	for _, fault := range nodeFaults {
		worst := make([]time.Duration, len(clients))
		for _, id := range nodeIDs {
			for i, pause := range c.runRound(t, clients, fault, id) {
				worst[i] = max(worst[i], pause)
			}
		}
		for i, pause := range worst {
			rows[i] += fmt.Sprintf(" %.1f s |", pause.Seconds())
		}
		head += " " + fault.name + " |"
		causes += " " + fault.cause + " |"
	}
	for i, s := range clients {
		rows[i] = "| " + s.name + " |" + rows[i]
	}
	t.Logf("the longest pauses:\n%s\n|---|%s\n%s\n%s", head, strings.Repeat("---|", len(nodeFaults)), strings.Join(rows, "\n"), causes)

	ended := time.Now()
	for _, s := range clients {
		awaitNil(t, func() error {
			s.update(t)
			return s.checkDelivery(began, ended)
		})
	}
}

// runRound breaks a node, lets it recover, and returns each client's longest pause during both.
func (c *securedNodes) runRound(t *testing.T, clients []*steadyClient, fault nodeFault, id int32) (pauses []time.Duration) {
	began := time.Now()
	t.Logf("%s node %d: %s", began.Format(time.TimeOnly), id, fault.name)
	func() {
		defer func() { noError(t, fault.set(c, id, false)) }() // also after a failure: a hanging process cannot be killed
		noError(t, fault.set(c, id, true))
		awaitNil(t, func() error { return c.wantReadiness(id, http.StatusServiceUnavailable) })
		unready := time.Since(began)
		t.Logf("  /readyz fails after %.1f s", unready.Seconds())
		if unready > promisedPause {
			t.Errorf("node %d was ready for too long", id)
		}
		awaitProgress(t, clients, began.Add(promisedPause))
		c.checkCommands(t, id, fault.cause)
		noError(t, c.wantReadiness(id, http.StatusServiceUnavailable))
		awaitProgress(t, clients, time.Now())
	}()
	repaired := time.Now()
	awaitNil(t, func() error { return c.wantReadiness(id, http.StatusOK) })
	t.Logf("  the fault ended after %.1f s, and the node was ready %.1f s later", repaired.Sub(began).Seconds(), time.Since(repaired).Seconds())
	c.awaitHealthy(t)
	awaitProgress(t, clients, time.Now())
	for _, s := range clients {
		pause, where := s.longestPause(began)
		t.Logf("  %4.1f s: %s %s", pause.Seconds(), s.name, where)
		if pause > promisedPause {
			t.Errorf("%s paused for longer than %v", s.name, promisedPause)
		}
		pauses = append(pauses, pause)
	}
	return pauses
}

// checkCommands checks what an operator sees while a node is broken.
func (c *securedNodes) checkCommands(t *testing.T, sick int32, cause string) {
	t.Helper()
	problem := regexp.MustCompile(fmt.Sprintf(`node %d \(.*\): it is out of service, because %s`, sick, cause))
	misleading := regexp.MustCompile(`\bdown\b|cluster recover|no leader`)
	for _, asked := range nodeIDs {
		out, err := c.run([]int32{asked}, "cluster", "status")
		if err == nil || !problem.MatchString(out) || !strings.Contains(out, "3 up, 1 out of service") || misleading.MatchString(out) {
			t.Errorf("cluster status at node %d: %v\n%s", asked, err, out)
		}
	}
	for _, healthy := range othersThan(sick) {
		if err := c.wantReadiness(healthy, http.StatusOK); err != nil {
			t.Error(err)
		}
		out, err := c.run([]int32{sick}, "cluster", "can-stop", "--strict", fmt.Sprint(healthy))
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("node %d is needed", healthy)) {
			t.Errorf("cluster can-stop %d at node %d: %v\n%s", healthy, sick, err, out)
		}
	}
	if out, err := c.run([]int32{sick}, "cluster", "recover"); err != nil || !strings.Contains(out, "nothing to recover") {
		t.Errorf("cluster recover at node %d: %v\n%s", sick, err, out)
	}
}

// checkQueuePartitions checks that the queues have one partition, because a second one would hide a stall of the first.
func (c *securedNodes) checkQueuePartitions(t *testing.T) {
	t.Helper()
	var topics []struct {
		Name       string
		Partitions int
	}
	noError(t, json.Unmarshal([]byte(c.mustRun(t, "topic", "list", "-o", "json")), &topics))
	for _, topic := range topics {
		if topic.Partitions != 1 && !slices.Contains(steadyTopics, topic.Name) {
			t.Fatalf("topic %s has %d partitions", topic.Name, topic.Partitions)
		}
	}
}

// awaitProgress waits until every client has published and received in each lane after a time.
func awaitProgress(t *testing.T, clients []*steadyClient, since time.Time) {
	t.Helper()
	awaitNil(t, func() (stalled error) {
		for _, s := range clients {
			s.update(t)
			stalled = errors.Join(stalled, s.progressedSince(since))
		}
		return stalled
	})
}

// awaitNil waits until check returns nil, and otherwise ends the test with the last error.
func awaitNil(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), programTime)
	defer cancel()
	for err := check(); err != nil; err = check() {
		if !wait.For(ctx, 500*time.Millisecond) {
			t.Fatal(err)
		}
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Each node has its own IP address, so all use the same ports.
const kafkaPort, peerPort, httpPort, sqsPort, amqpPort = 9092, 9093, 9094, 9324, 5671

var nodeIDs = []int32{1, 2, 3}

func othersThan(id int32) []int32 {
	return slices.DeleteFunc(slices.Clone(nodeIDs), func(other int32) bool { return other == id })
}

// securedNodes is "A secured cluster" of docs/operation/security.md. Each node has its own network namespace and disk.
type securedNodes struct {
	binary    string
	network   *proctest.Network
	disks     map[int32]nodeDisk
	processes map[int32]*proctest.Process
	home      string // of the command line
	authority string // the CA's certificate file
	password  string // of admin
	tls       *tls.Config
	transport *http.Transport
}

type nodeDisk struct {
	data    string // the node's data directory
	backing string // see disktest.Stallable
}

func startSecuredNodes(t *testing.T) *securedNodes {
	kind, ok := suite.kind.(broker.Fanfold)
	if !ok {
		t.Skip("only Fanfold makes this promise")
	}
	c := &securedNodes{binary: kind.Binary, network: proctest.NewNetwork(t, 3), disks: map[int32]nodeDisk{}, home: t.TempDir(), password: rand.Text()}
	c.processes = map[int32]*proctest.Process{}
	secrets := filepath.Join(c.home, "secrets")
	passwordFile := filepath.Join(c.home, "password")
	noError(t, os.WriteFile(passwordFile, []byte(c.password), 0o600))
	for _, id := range nodeIDs {
		c.mustRun(t, "cluster", "init-tls", secrets, "--nodes", fmt.Sprint(id), "--hosts", c.network.IP(id))
		disk, backing := disktest.Stallable(t)
		c.disks[id] = nodeDisk{filepath.Join(disk, "data"), backing}
		c.processes[id] = startLogged(t, fmt.Sprint("node-", id), proctest.Options{Program: c.binary, Via: c.network.Via(id), Drop: "FANFOLD_", Args: []string{
			"serve", "--secure", "--admin-password-file", passwordFile, "--node-id", fmt.Sprint(id), "--data-dir", c.disks[id].data,
			"--peer-tls", filepath.Join(secrets, fmt.Sprint("node-", id)), "--seeds", strings.Join(c.addresses("", peerPort), ","),
			"--listen", c.address(id, kafkaPort), "--peer-listen", c.address(id, peerPort), "--http-listen", c.address(id, httpPort),
			"--sqs=" + c.address(id, sqsPort), "--amqp=" + c.address(id, amqpPort), "--set", "min.insync.replicas=2",
		}})
	}
	c.authority = filepath.Join(secrets, "ca.crt")
	certificate, err := os.ReadFile(c.authority)
	noError(t, err)
	c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	c.tls.RootCAs.AppendCertsFromPEM(certificate)
	c.transport = &http.Transport{TLSClientConfig: c.tls.Clone(), MaxIdleConnsPerHost: 4 * steadyLanes}
	t.Cleanup(c.transport.CloseIdleConnections)
	c.awaitHealthy(t)
	return c
}

// startLogged starts a process that ends with the test. `go test -artifacts` keeps its log, and a failure shows the end.
func startLogged(t *testing.T, name string, opts proctest.Options) *proctest.Process {
	t.Helper()
	file, err := os.Create(filepath.Join(t.ArtifactDir(), name+".log"))
	noError(t, err)
	opts.Stderr = file
	p, err := proctest.Start(opts)
	noError(t, err)
	t.Cleanup(func() {
		p.Kill()
		if log := p.Stderr(); t.Failed() {
			t.Logf("the log of %s ends with:\n%s", name, log[max(0, len(log)-3000):])
		}
		noError(t, file.Close())
	})
	return p
}

func (c *securedNodes) address(id int32, port int) string {
	return fmt.Sprintf("%s:%d", c.network.IP(id), port)
}

// addresses returns a port's address on every node, each after a prefix.
func (c *securedNodes) addresses(prefix string, port int) (all []string) {
	for _, id := range nodeIDs {
		all = append(all, prefix+c.address(id, port))
	}
	return all
}

// run runs the command line as admin, with the addresses of some nodes. The error includes its standard error.
func (c *securedNodes) run(at []int32, args ...string) (stdout string, _ error) {
	var brokers []string
	for _, id := range at {
		brokers = append(brokers, c.address(id, kafkaPort))
	}
	ctx, cancel := context.WithTimeout(context.Background(), programTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.binary, args...)
	cmd.Env = []string{
		"HOME=" + c.home, "FANFOLD_BROKERS=" + strings.Join(brokers, ","), "FANFOLD_TLS_CA=" + c.authority,
		"FANFOLD_USER=admin", "FANFOLD_PASSWORD=" + c.password,
	}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("fanfold %s: %w: %s", strings.Join(args, " "), err, stderr.String())
	}
	return string(out), err
}

func (c *securedNodes) mustRun(t *testing.T, args ...string) (stdout string) {
	t.Helper()
	out, err := c.run(nodeIDs, args...)
	noError(t, err)
	return out
}

// awaitHealthy waits until the cluster has no problem, and every partition has its preferred leader.
func (c *securedNodes) awaitHealthy(t *testing.T) {
	t.Helper()
	awaitNil(t, func() error {
		out, err := c.run(nodeIDs, "cluster", "status", "-o", "json")
		if err != nil {
			return fmt.Errorf("%w\n%s", err, out)
		}
		var status struct {
			Nodes        []struct{ Demoted string }
			LedElsewhere int `json:"not_led_by_preferred_replica"`
		}
		noError(t, json.Unmarshal([]byte(out), &status))
		isDemoted := func(n struct{ Demoted string }) bool { return n.Demoted != "" }
		if len(status.Nodes) < len(nodeIDs) || status.LedElsewhere > 0 || slices.ContainsFunc(status.Nodes, isDemoted) {
			return fmt.Errorf("a node is missing, or does not lead its partitions:\n%s", out)
		}
		return nil
	})
}

// readiness returns the status of a node's /readyz, or 0 if the node does not respond.
func (c *securedNodes) readiness(id int32) int {
	checker := http.Client{Transport: c.transport, Timeout: 5 * time.Second}
	resp, err := checker.Get("https://" + c.address(id, httpPort) + "/readyz")
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func (c *securedNodes) wantReadiness(id int32, want int) error {
	if got := c.readiness(id); got != want {
		return fmt.Errorf("/readyz of node %d has the status %d, want %d", id, got, want)
	}
	return nil
}
