//go:build processes

package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// notifySocket plays systemd's part of sd_notify.
type notifySocket struct {
	t    *testing.T
	conn *net.UnixConn
}

// startService starts `fanfold serve` as a unit of Type=notify.
func startService(t *testing.T, args ...string) (*proctest.Process, notifySocket) {
	t.Helper()
	address := &net.UnixAddr{Net: "unixgram", Name: filepath.Join(t.TempDir(), "notify")}
	conn, err := net.ListenUnixgram(address.Net, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	s := newServer(t, args...)
	s.via = []string{"env", "NOTIFY_SOCKET=" + address.Name}
	s.launch()
	return s.Process, notifySocket{t, conn}
}

// untilReady returns the messages up to READY=1, and whether that one came within a time.
func (s notifySocket) untilReady(limit time.Duration) (messages string, ready bool) {
	return s.until("READY=1", limit)
}

func (s notifySocket) until(text string, limit time.Duration) (messages string, found bool) {
	if err := s.conn.SetReadDeadline(time.Now().Add(limit)); err != nil {
		s.t.Fatal(err)
	}
	buffer := make([]byte, 4096)
	for !strings.Contains(messages, text) {
		n, err := s.conn.Read(buffer)
		if err != nil {
			return messages, false
		}
		messages += string(buffer[:n]) + "\n"
	}
	return messages, true
}

func TestSystemdIsNotifiedWhenClientsCanLogIn(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	p, socket := startService(t, "--secure=new", "--admin-password-file", file)
	if messages, ready := socket.untilReady(readyWithin); !ready || !strings.Contains(messages, "STATUS=serving clients") {
		t.Fatalf("systemd got %q; the log has: %s", messages, p.Stderr())
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the node is ready, and has no password: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	if err := p.Await(ctx, func(out string) bool { return strings.Contains(out, "queue create emails") }); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(p.Stdout(), "Ctrl-C") {
		t.Errorf("the journal has: %s", p.Stdout())
	}
}

func TestSystemdIsNotNotifiedOfAFailedStart(t *testing.T) {
	t.Parallel()
	p, socket := startService(t, "--set", "num.partitions=none")
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	if status, err := p.Wait(ctx); status != exitUsage || err != nil {
		t.Fatalf("status %d, %v", status, err)
	}
	if messages, ready := socket.untilReady(100 * time.Millisecond); ready {
		t.Errorf("systemd got %q", messages)
	}
}

func TestSystemdDoesNotWaitForTheOtherNodes(t *testing.T) {
	t.Parallel()
	peers := []string{unusedAddress(t), unusedAddress(t), unusedAddress(t)}
	p, socket := startService(t, nodeArgs(1, peers[0], peers)...)
	if messages, ready := socket.untilReady(readyWithin); !ready || !strings.Contains(messages, "STATUS=waiting for the cluster to form") {
		t.Fatalf("systemd got %q; the log has: %s", messages, p.Stderr())
	}
}

func TestSystemdShowsThatANodeIsOutOfService(t *testing.T) {
	t.Parallel()
	peers := []string{unusedAddress(t), unusedAddress(t), unusedAddress(t)}
	p, socket := startService(t, nodeArgs(1, peers[0], peers)...)
	second := newServer(t, nodeArgs(2, peers[1], peers)...)
	third := newServer(t, nodeArgs(3, peers[2], peers)...)
	await := func(status string) {
		t.Helper()
		if messages, found := socket.until(status, readyWithin); !found {
			t.Fatalf("systemd got %q; the log has: %s", messages, p.Stderr())
		}
	}
	second.launch()
	third.start()
	await("STATUS=serving clients")
	useBrokers(t, third.address)
	awaitStatus(t, exitOK, "voters 1,2,3\n") // until then, the first node is a majority by itself
	second.Kill()
	third.Kill()
	await("STATUS=out of service: ")
	second.launch()
	third.launch()
	await("STATUS=serving clients")
}

func TestSystemdFailsTheFirstStartWithAMisspeltVariable(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.via = []string{"env", "NOTIFY_SOCKET=" + filepath.Join(t.TempDir(), "notify"), "FANFOLD_SEEDS=" + unusedAddress(t)}
	s.launch()
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	if status, err := s.Wait(ctx); status != exitUsage || err != nil || !strings.Contains(s.Stderr(), "FANFOLD_CLUSTER_SEEDS") {
		t.Fatalf("status %d, %v; the log has: %s", status, err, s.Stderr())
	}
}
