//go:build ci

package replication

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// stuckMachine applies nothing until it is let go.
type stuckMachine struct {
	raft.MockFSM
	letGo chan struct{}
}

func (m *stuckMachine) Apply(*raft.Log) any {
	<-m.letGo
	return nil
}

func TestAWaitForRaftEndsWithItsInstance(t *testing.T) {
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput = "1", io.Discard
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = 10*time.Millisecond, 10*time.Millisecond, 10*time.Millisecond
	store, snaps, machine := raft.NewInmemStore(), raft.NewDiscardSnapshotStore(), &stuckMachine{letGo: make(chan struct{})}
	address, trans := raft.NewInmemTransport("")
	alone := raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: address}}}
	if err := raft.BootstrapCluster(c, store, store, snaps, trans, alone); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(c, machine, store, store, snaps, trans)
	if err != nil {
		t.Fatal(err)
	}
	<-r.LeaderCh()
	stopped := make(chan struct{})
	if err := answerOf(r.AddNonvoter("2", "nowhere", 0, 0), stopped); err != nil {
		t.Errorf("a change of the members: %v", err)
	}

	futures := map[string]raft.Future{"an entry": r.Apply([]byte("x"), 0), "a barrier": r.Barrier(0)}
	shutdown := r.Shutdown()
	futures["an entry after the shutdown"] = r.Apply([]byte("x"), 0)
	close(stopped)
	for name, f := range futures {
		if err := answerOf(f, stopped); !errors.Is(err, raft.ErrRaftShutdown) && !errors.Is(err, raft.ErrLeadershipLost) {
			t.Errorf("%s that is never applied: %v", name, err)
		}
	}
	close(machine.letGo)
	if err := shutdown.Error(); err != nil {
		t.Error(err)
	}
}
