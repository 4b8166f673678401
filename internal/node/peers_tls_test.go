//go:build ci

package node

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/auth/peertls"
)

// identity makes the files of a node, and reads them.
func identity(t *testing.T, dir string, id int32, required bool) *peertls.Identity {
	t.Helper()
	authority, _, err := peertls.OpenAuthority(dir)
	must(t, err)
	files, err := authority.Node(id, time.Hour, false)
	must(t, err)
	i, err := peertls.Load(files, required, slog.New(slog.DiscardHandler))
	must(t, err)
	return i
}

// A running cluster gets TLS between its nodes in two rolls: first nodes with and without it
// live together, then TLS is required. Nothing is lost, and who has no certificate stays out.
func TestClusterTurnsTLSOn(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		_, err := adm.CreateTopic(t.Context(), 3, 3, nil, "secured")
		must(t, err)
		cl, secrets, sent := c.client(), t.TempDir(), 0
		c.tls = map[int32]*peertls.Identity{}
		for _, required := range []bool{false, true} {
			for id := int32(1); id <= 3; id++ {
				c.eventually("all in sync", c.inSync)
				c.stop(id)
				c.tls[id] = identity(t, secrets, id, required)
				c.start(id)
				c.publish(cl, "secured", sent, sent+100)
				sent += 100
			}
		}
		c.eventually("all in sync", c.inSync)
		c.readAll("secured", sent)

		strangers := []struct {
			name     string
			id       int32
			identity *peertls.Identity
			says     string
		}{
			{"without TLS", 4, nil, "--peer-tls"},
			{"of another authority", 5, identity(t, t.TempDir(), 5, true), "unknown authority"},
			{"with another node's certificate", 6, identity(t, secrets, 2, true), "that of node 2"},
		}
		for _, s := range strangers {
			c.address(s.id)
			c.tls[s.id] = s.identity
		}
		var wg sync.WaitGroup
		for _, s := range strangers {
			wg.Go(func() {
				var err error
				for range 5 { // a slow machine may not get an answer each time
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					err = c.tryStart(ctx, s.id)
					cancel()
					if err == nil || strings.Contains(err.Error(), s.says) {
						break
					}
				}
				if err == nil || !strings.Contains(err.Error(), s.says) {
					t.Errorf("a node %s: %v, want %q", s.name, err, s.says)
				}
			})
		}
		wg.Wait()
		if got := len(c.node(1).Image().Nodes()); got != 3 {
			t.Errorf("the cluster has %d nodes", got)
		}
	})
}

// A Kafka client at the port for nodes is sent away, also one that could speak TLS.
func TestPeerPortHasNoWayForClients(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.stop(1)
		c.tls = map[int32]*peertls.Identity{1: identity(t, t.TempDir(), 1, true)}
		c.start(1)
		nc, err := c.host.Dial(t.Context(), c.peers[1])
		must(t, err)
		defer nc.Close()
		must(t, nc.SetDeadline(time.Now().Add(patience)))
		_, err = nc.Write([]byte("\x00\x00\x00\x10\x00\x12\x00\x00\x00\x00\x00\x01\x00\x06client"))
		must(t, err)
		b := make([]byte, 256)
		n, _ := nc.Read(b)
		if answer := string(b[:n]); n > 0 && !strings.HasPrefix(answer, "\x15\x03") { // a TLS alert
			t.Errorf("it answers %q", answer)
		}
	})
}
