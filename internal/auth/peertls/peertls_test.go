package peertls

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func load(t *testing.T, dir string, required bool) *Identity {
	t.Helper()
	i, err := Load(dir, required, slog.New(slog.DiscardHandler))
	must(t, err)
	return i
}

// meet connects two nodes. It returns what each says of the other.
func meet(t *testing.T, dialer, acceptor *Identity, dialerID, acceptorID int32) (of, by error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	accepted := make(chan error, 1)
	listener := acceptor.Listen(l)
	go func() {
		nc, err := listener.Accept()
		if err != nil {
			accepted <- err
			return
		}
		defer nc.Close()
		_ = nc.SetDeadline(time.Now().Add(time.Minute))
		var hello [5]byte
		if _, err := io.ReadFull(nc, hello[:]); err != nil {
			accepted <- err
			return
		}
		_, err = nc.Write(hello[:])
		if err == nil {
			err = acceptor.Check(nc, dialerID, "127.0.0.1:1")
		}
		accepted <- err
	}()
	dial := Dial(TCP)
	if dialer != nil {
		dial = dialer.Dial(TCP)
	}
	nc, err := dial(t.Context(), l.Addr().String())
	if err != nil {
		return err, <-accepted
	}
	defer nc.Close()
	must(t, nc.SetDeadline(time.Now().Add(time.Minute)))
	_, err = nc.Write([]byte("hello"))
	if err == nil {
		_, err = io.ReadFull(nc, make([]byte, 5))
	}
	if err == nil && dialer != nil {
		err = dialer.Check(nc, acceptorID, l.Addr().String())
	}
	return err, <-accepted
}

// A new authority comes in three steps. Between any two of them a node with the files before
// and one with the files after still know each other.
func TestAuthorityIsReplaced(t *testing.T) {
	dir := t.TempDir()
	write := func(step func(*Authority) error, renew bool) *Identity {
		a, _, err := OpenAuthority(dir)
		must(t, err)
		if step != nil {
			must(t, step(a))
		}
		files, err := a.Node(1, time.Hour, renew)
		must(t, err)
		// A copy, as the node has one.
		own := t.TempDir()
		must(t, os.CopyFS(own, os.DirFS(files)))
		must(t, os.Chmod(filepath.Join(own, KeyFile), 0o600))
		return load(t, own, true)
	}
	first := write(nil, false)
	steps := []*Identity{first, write((*Authority).Renew, false), write(nil, true), write((*Authority).Forget, false)}
	for i, next := range steps[1:] {
		before := steps[i]
		for _, pair := range [][2]*Identity{{before, next}, {next, before}, {next, next}} {
			if of, by := meet(t, pair[0], pair[1], 1, 1); of != nil || by != nil {
				t.Errorf("step %d: %v, %v", i+1, of, by)
			}
		}
	}
	last := steps[len(steps)-1]
	if of, by := meet(t, first, last, 1, 1); of == nil || by == nil {
		t.Errorf("the first certificate still counts: %v, %v", of, by)
	}
}

// Files that change are used for the next connection, and connections that are there stay.
func TestFilesAreReadAgain(t *testing.T) {
	dir := t.TempDir()
	a, made, err := OpenAuthority(dir)
	must(t, err)
	if !made {
		t.Error("the authority was there before")
	}
	files, err := a.Node(1, time.Hour, false)
	must(t, err)
	i := load(t, files, true)
	before := i.Expires()
	_, err = a.Node(1, 2*time.Hour, true)
	must(t, err)
	deadline := time.Now().Add(time.Minute)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for i.Expires().Equal(before) {
		if time.Now().After(deadline) {
			t.Fatal("the new certificate is not used")
		}
		<-tick.C
	}
}

func TestWhoMayMeet(t *testing.T) {
	a, _, err := OpenAuthority(t.TempDir())
	must(t, err)
	other, _, err := OpenAuthority(t.TempDir())
	must(t, err)
	node := func(a *Authority, id int32, required bool) *Identity {
		files, err := a.Node(id, time.Hour, false)
		must(t, err)
		return load(t, files, required)
	}
	one, two := node(a, 1, true), node(a, 2, true)
	ofAll := func(host string) *Identity {
		a.Hosts = []string{host}
		files, err := a.Node(AllNodes, time.Hour, true)
		must(t, err)
		own := t.TempDir()
		must(t, os.CopyFS(own, os.DirFS(files)))
		must(t, os.Chmod(filepath.Join(own, KeyFile), 0o600))
		return load(t, own, true)
	}
	for _, test := range []struct {
		name             string
		dialer, acceptor *Identity
		id               int32 // that the dialer names
		refused          string
	}{
		{"node 1", one, two, 1, ""},
		{"node 1 as node 3", one, two, 3, "that of node 1, and not of node 3"},
		{"a node with the certificate of all", ofAll("127.0.0.1"), two, 1, ""},
		{"a node with the certificate of all, elsewhere", ofAll("*.nodes.example"), two, 1, "or that of the host"},
		{"a node of another authority", node(other, 1, true), two, 1, "tls"},
		{"a node without TLS", nil, two, 1, "tls"},
		{"a node without TLS, while some have none", nil, node(a, 2, false), 1, ""},
		{"node 1, while some have none", one, node(a, 2, false), 1, ""},
		{"node 1 as node 3, while some have none", one, node(a, 2, false), 3, "that of node 1"},
		{"a node of another authority, while some have none", node(other, 1, true), node(a, 2, false), 1, "tls"},
	} {
		_, by := meet(t, test.dialer, test.acceptor, test.id, 2)
		if (by == nil) != (test.refused == "") || by != nil && !strings.Contains(by.Error(), test.refused) {
			t.Errorf("%s: %v, want %q", test.name, by, test.refused)
		}
	}
}

// While nodes get their certificates, a node with one connects to a node without.
func TestDialWithoutTLS(t *testing.T) {
	a, _, err := OpenAuthority(t.TempDir())
	must(t, err)
	files, err := a.Node(1, time.Hour, false)
	must(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			var first [1]byte
			if _, err := io.ReadFull(nc, first[:]); err == nil && first[0] == 'F' {
				_, _ = nc.Write([]byte("F"))
			}
			_ = nc.Close()
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := load(t, files, true).Dial(TCP)(ctx, l.Addr().String()); err == nil || !strings.Contains(err.Error(), "--peer-tls") {
		t.Errorf("with TLS required: %v", err)
	}
	nc, err := load(t, files, false).Dial(TCP)(ctx, l.Addr().String())
	must(t, err)
	_, err = nc.Write([]byte("F"))
	must(t, err)
	_, err = io.ReadFull(nc, make([]byte, 1))
	must(t, err)
	must(t, nc.Close())
	must(t, l.Close())
	<-ended
}

func TestNamesOfACertificate(t *testing.T) {
	a, _, err := OpenAuthority(t.TempDir())
	must(t, err)
	files, err := a.Node(7, time.Hour, false)
	must(t, err)
	i := load(t, files, true)
	must(t, i.CheckOwn(7, "a.example:9093"))
	if err := i.CheckOwn(8, "a.example:9093"); err == nil {
		t.Error("the certificate of node 7 is good for node 8")
	}
}
