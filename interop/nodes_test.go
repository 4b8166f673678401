package interop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/interop/broker"
)

// startNodes starts a cluster of Fanfold, whose topics have a replica on each node. Clients reach
// node i at advertise[i-1], or at its own address if there is none.
func startNodes(t *testing.T, count int, settings map[string]string, advertise ...string) []*broker.Broker {
	t.Helper()
	return startNodesAs(t, count, settings, func(i int, kind broker.Fanfold) broker.Kind {
		if len(advertise) > 0 {
			kind.Flags = append(kind.Flags, "--advertise", advertise[i])
		}
		return kind
	})
}

// startNodesAs is startNodes for nodes that differ from the usual ones. adapt gets each node's index.
func startNodesAs(t *testing.T, count int, settings map[string]string, adapt func(int, broker.Fanfold) broker.Kind) []*broker.Broker {
	t.Helper()
	bin, err := fanfoldBinary()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{"default.replication.factor": fmt.Sprint(count)}
	maps.Copy(all, settings)
	peers := make([]string, count)
	for i := range peers {
		if peers[i], err = broker.FreeAddress(); err != nil {
			t.Fatal(err)
		}
	}
	nodes, started := make([]*broker.Broker, count), make([]error, count)
	done := make(chan struct{})
	for i, peer := range peers {
		kind := broker.Fanfold{Binary: bin, Settings: all, Flags: []string{
			"--node-id", fmt.Sprint(i + 1), "--peer-listen", peer, "--seeds", strings.Join(peers, ","),
		}}
		dir := t.TempDir()
		go func() {
			nodes[i], started[i] = broker.Start(context.Background(), adapt(i, kind), dir)
			done <- struct{}{}
		}()
	}
	for range peers {
		<-done
	}
	for i, b := range nodes {
		if started[i] == nil {
			t.Cleanup(func() {
				if err := b.Stop(); err != nil {
					t.Error(err)
				}
			})
		}
	}
	if err := errors.Join(started...); err != nil {
		t.Fatal(err)
	}
	return nodes
}
