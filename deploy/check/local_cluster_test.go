package check

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// awaitText reads until a text has come, and goes on reading in silence.
func awaitText(t *testing.T, out io.Reader, text string) string {
	t.Helper()
	found := make(chan string, 1)
	go func() {
		var said strings.Builder
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			said.WriteString(lines.Text() + "\n")
			if strings.Contains(lines.Text(), text) {
				break
			}
		}
		found <- said.String()
		_, _ = io.Copy(io.Discard, out)
	}()
	select {
	case said := <-found:
		if !strings.Contains(said, text) {
			t.Fatalf("it ended without saying %q:\n%s", text, said)
		}
		return said
	case <-time.After(2 * time.Minute):
		t.Fatalf("it does not say %q", text)
	}
	return ""
}

// How far a node's ports for SQS and AMQP are from its Kafka port.
const sqsOffset, amqpOffset = 9324 - 9092, 5672 - 9092

// freePorts returns a first port for the script, with which all its ports are free.
func freePorts(t *testing.T) int {
	t.Helper()
	for first := 20092; first < 32000; first += 300 {
		free := true
		for node := range 3 {
			for _, port := range []int{0, 1, 2, sqsOffset, amqpOffset} {
				l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(first+100*node+port))
				if free = free && err == nil; err == nil {
					l.Close()
				}
			}
		}
		if free {
			return first
		}
	}
	t.Fatal("no ports are free")
	return 0
}

// TestLocalCluster runs what `make cluster` runs, until all is well, and stops
// it as Ctrl-C does. With --secure, clients need a login.
func TestLocalCluster(t *testing.T) {
	t.Run("open", func(t *testing.T) { runLocalCluster(t, t.TempDir()) })
	t.Run("secured", func(t *testing.T) {
		data := t.TempDir()
		secrets := filepath.Join(data, "secrets")
		runLocalCluster(t, data, "--user", "admin", "--password-file", filepath.Join(secrets, "admin-password"), "--tls-ca", filepath.Join(secrets, "ca.crt"))
	})
}

// A broker that still runs would take the place of node 1, and clients would not notice.
func TestLocalClusterRefusesAPortInUse(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	first := strconv.Itoa(freePorts(t))
	taken, err := net.Listen("tcp", "127.0.0.1:"+first)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	cmd := exec.CommandContext(ctx, "bash", "../local-cluster.sh", binary)
	cmd.Env = append(cmd.Environ(), "CLUSTER_DATA="+t.TempDir(), "CLUSTER_PORT="+first)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	said, err := cmd.CombinedOutput()
	if err == nil || !strings.HasPrefix(string(said), "port "+first+" is in use") {
		t.Errorf("it ended with %v, and said:\n%s", err, said)
	}
}

// awaitWell waits until three nodes are up, and the cluster has no problem. It does not count a disk that
// is nearly full, since that is the disk of this machine.
func awaitWell(ctx context.Context, t *testing.T, flags []string) {
	t.Helper()
	type problem struct{ What string }
	ticker := time.NewTicker(200 * time.Millisecond)
	defer ticker.Stop()
	for {
		said, err := tell(ctx, nil, append([]string{"cluster", "status", "-o", "json"}, flags...)...)
		var status struct {
			Nodes    []struct{}
			Problems []problem
		}
		if json.Unmarshal(said, &status) == nil && len(status.Nodes) == 3 { // a node that is down is a problem
			if !slices.ContainsFunc(status.Problems, func(p problem) bool { return !strings.Contains(p.What, "% full") }) {
				return
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			t.Fatalf("no cluster of three nodes: %v\n%s", err, said)
		}
	}
}

// runLocalCluster takes the flags with which clients log in, if they have to.
func runLocalCluster(t *testing.T, data string, login ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	port := freePorts(t)
	first := strconv.Itoa(port)
	script, err := filepath.Abs("../local-cluster.sh")
	if err != nil {
		t.Fatal(err)
	}
	args := []string{script, binary, "--sqs", "--amqp"}
	if len(login) > 0 {
		args = append(args, "--secure")
	}
	cmd := exec.CommandContext(ctx, "bash", args...)
	cmd.Env = append(cmd.Environ(), "CLUSTER_DATA="+data, "CLUSTER_PORT="+first)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // as a shell's job
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	awaitText(t, out, "Ctrl-C stops it.")
	awaitWell(ctx, t, append([]string{"--brokers", "127.0.0.1:" + first}, login...))
	if _, err := tell(ctx, nil, "topic", "list", "--brokers", "127.0.0.1:"+first); (err != nil) != (len(login) > 0) {
		t.Errorf("without a login: %v", err)
	}
	for node := range 3 {
		for _, offset := range []int{sqsOffset, amqpOffset} {
			conn, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port+100*node+offset))
			if err != nil {
				t.Fatalf("node %d: %v", node+1, err)
			}
			conn.Close()
		}
	}
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("after Ctrl-C: %v", err)
	}
	if _, err := tell(ctx, nil, "cluster", "status", "--brokers", "127.0.0.1:"+first); err == nil {
		t.Error("nodes still run")
	}
}
