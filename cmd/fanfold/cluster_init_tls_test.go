//go:build processes

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/auth/peertls"
)

// Certificates are made once, and stay as they are until new ones are asked for.
func TestClusterInitTLS(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "secrets")
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1,2"), "node 2: "+filepath.Join(dir, "node-2"))
	read := func(name string) string {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	first := read("node-1/tls.crt")
	made := decode[nodeCertificates](t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1,3", "-o", "json"))
	if len(made.Nodes) != 2 || made.Authorities != 1 || read("node-1/tls.crt") != first {
		t.Errorf("for a node that came later: %+v", made)
	}
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1,2,3", "--new-authority"), "Two authorities are trusted.")
	if read("node-1/tls.crt") != first || read("node-1/ca.crt") != read("ca.crt") {
		t.Error("a new authority has changed the certificate of a node, or not what the node trusts")
	}
	succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1", "--renew")
	if read("node-1/tls.crt") == first {
		t.Error("--renew has changed nothing")
	}
	// Names for clients are there from then on, also in later certificates.
	names := func() []string {
		list, err := certs.Read(filepath.Join(dir, "node-1", "tls.crt"), "")
		if err != nil {
			t.Fatal(err)
		}
		return peertls.Hosts(list[0])
	}
	if got := names(); len(got) > 0 {
		t.Errorf("without --hosts it is for %q", got)
	}
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1", "--hosts", "kafka.example,10.0.0.7"), "Clients trust the nodes with "+filepath.Join(dir, "ca.crt"))
	named := read("node-1/tls.crt")
	succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1", "--hosts", "10.0.0.7")
	if read("node-1/tls.crt") != named {
		t.Error("a certificate that has the names was made again")
	}
	succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1", "--renew")
	if got := names(); read("node-1/tls.crt") == named || !slices.Equal(got, []string{"kafka.example", "localhost", "10.0.0.7", "127.0.0.1", "::1"}) {
		t.Errorf("after --renew it is for %q", got)
	}
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "all", "--hosts", "*.nodes.example"), "all nodes: "+filepath.Join(dir, "node-all"))
	fail(t, exitUsage, "--nodes all needs --hosts", "", "cluster", "init-tls", dir, "--nodes", "all")
	fail(t, exitUsage, "leave out the port", "", "cluster", "init-tls", dir, "--nodes", "1", "--hosts", "a.example:9092")

	for _, secret := range []string{"ca.key", "node-1/tls.key"} {
		if info, err := os.Stat(filepath.Join(dir, secret)); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", secret, info.Mode(), err)
		}
	}
	fail(t, exitUsage, "--nodes ID,... is needed", "", "cluster", "init-tls", dir)
	fail(t, exitUsage, `"one" is not the id of a node`, "", "cluster", "init-tls", dir, "--nodes", "one")
	fail(t, exitUsage, "choose 1 to 3650", "", "cluster", "init-tls", dir, "--nodes", "1", "--days", "0")
	refused(t, exitUsage, []string{"--peer-listen", "127.0.0.1:0", "--peer-tls", filepath.Join(dir, "node-2"), "--node-id", "1"}, "that of node 2, and not of node 1")
	refused(t, exitUsage, []string{"--peer-listen", "127.0.0.1:0", "--peer-tls", t.TempDir()}, "fanfold cluster init-tls makes one")
}

func TestClusterInitTLSRemembersClients(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1,2", "--hosts", "kafka.example")
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "3"), "kafka.example")
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "4", "--hosts", "d.example"), "d.example, kafka.example")
	if out := succeed(t, "", "cluster", "init-tls", dir, "--nodes", "5"); strings.Contains(out, "d.example") {
		t.Errorf("a new node has the name of another one:\n%s", out)
	}
	want(t, succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1,2,3,4,5", "--new-authority"), "Before --renew, give all clients the new")
}
