//go:build processes && unix

package main

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// TestReplacedDiskLosesNothing replaces the disk of one node of three under load. All nodes are killed
// before the new disk joins, and the node again just after it has joined.
func TestReplacedDiskLosesNothing(t *testing.T) {
	t.Parallel()
	_, seed := clusterKills(t, 0)
	f := newFleet(t, 3)
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic)
	l.pace = 5
	l.begin()
	lost, oldDisk := f.node(1), f.node(1).dataDir+"-old"
	replace := []string{"cluster", "replace", "1", "--execute", "--brokers", strings.Join(f.addresses[1:], ",")}
	f.refusesToReplaceItself(1)
	f.wait(time.Second) // of load

	lost.Kill()
	f.away = 1
	moveDisk(t, lost.dataDir, oldDisk)
	lost.isRefused("fanfold cluster replace 1 --execute")
	f.untilSuccess(replace...)
	for _, id := range f.members() {
		f.node(id).Kill()
		f.node(id).launch()
	}
	f.untilSuccess(replace...)

	moveDisk(t, oldDisk, lost.dataDir)
	lost.isRefused("removed from the cluster")
	moveDisk(t, lost.dataDir, oldDisk)

	lost.launch()
	f.untilSuccess("config", "describe", "--brokers", lost.address)
	lost.Kill()
	lost.launch()
	f.away = 0
	f.awaitInSync()

	// Now the majority depends on the new disk.
	f.untilSuccess("cluster", "can-stop", "2", "--brokers", lost.address)
	f.node(2).Kill()
	f.away = 2
	f.untilSuccess("config", "alter", "-c", "leader.replication.throttled.rate=32MiB", "--brokers", lost.address)
	f.node(2).launch()
	f.away = 0
	f.awaitInSync()
	l.end()
	l.readReplicas(f)
	l.check()
}

// refusesToReplaceItself asks the node directly, because on a busy machine others may take it for dead.
func (f *fleet) refusesToReplaceItself(id int32) {
	c := f.knowing()
	defer c.Close()
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	queuewire.SetReplace(&req.UnknownTags)
	resp, err := req.RequestWith(f.t.Context(), c.SeedBrokers()[id-1])
	if err != nil || resp.ErrorMessage == nil {
		f.t.Fatalf("%+v, %v", resp, err)
	}
	want(f.t, *resp.ErrorMessage, "is up")
}

func moveDisk(t *testing.T, from, to string) {
	t.Helper()
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

// isRefused starts a node that its cluster must not take.
func (s *server) isRefused(reason string) {
	s.t.Helper()
	s.launch()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if status, err := s.Wait(ctx); status != exitFailed || err != nil || !strings.Contains(s.Stderr(), reason) {
		s.t.Fatalf("the node ends with status %d, %v, and should say %q: %s", status, err, reason, s.tail())
	}
}

// untilSuccess repeats a command while nodes start or elect.
func (f *fleet) untilSuccess(args ...string) {
	f.t.Helper()
	for began := time.Now(); ; f.wait(50 * time.Millisecond) {
		r := fanfold(f.t, "", args...)
		if r.status == exitOK {
			return
		}
		if time.Since(began) > syncWithin {
			f.t.Fatalf("%v: %s", args, r.stderr)
		}
	}
}
