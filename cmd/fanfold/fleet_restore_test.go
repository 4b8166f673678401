//go:build processes && unix

package main

import (
	"bufio"
	"context"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// drillTopics are what is written while backups are made, and drillGroup is a group that
// has read it.
var drillTopics = []string{plainTopic, rollsTopic, pulseTopic}

const drillGroup = "has-read"

// TestRestoreDrillsDisturbNobody starts the copies of a backup beside the cluster that it
// is of, on the same machine and under load: once as the manual says, with `cluster
// restore`, and once without. The restored cluster has every record and offset that was
// committed before the backup was begun. The copies that were not restored do not start.
// The cluster itself elects nobody meanwhile, suspects nobody, and loses nothing.
func TestRestoreDrillsDisturbNobody(t *testing.T) {
	longtest.FromCI(t, "each backup takes some twelve seconds")
	t.Parallel()
	takeTurn(t)
	drills, seed := longtest.Count(t, 2, 2, 20), longtest.Seed(t)
	f := newFleet(t, 3, "--set", "auto.leader.rebalance.enable=false")
	var metrics []string
	for _, s := range f.nodes {
		address, err := proctest.FreeAddress()
		if err != nil {
			t.Fatal(err)
		}
		s.args = append(s.args, "--http-listen", address)
		metrics = append(metrics, address)
	}
	f.start()
	l := newLoad(t, f.target(), seed, drillTopics...)
	p := l.write()
	for n := range drills {
		ends := f.readUp()
		backup, how := f.backUp(n%2 == 0)
		// Nodes may suspect each other on a machine that is too busy. What copies do, they do each
		// time.
		for attempt := 1; ; attempt++ {
			before := unrest(t, metrics)
			began := time.Now()
			var refused time.Duration
			p.measure("drill", func() {
				f.refusesCopies(backup)
				refused = time.Since(began)
				d := f.restore(backup, n)
				d.holds(f, ends)
				d.createTopic("only-there", 3)
				d.kill()
			})
			t.Logf("drill %d, of %s: %d ms, %d of them until copies that were not restored had ended", n+1, how, time.Since(began).Milliseconds(), refused.Milliseconds())
			after := unrest(t, metrics)
			if slices.Equal(after, before) {
				break
			}
			if attempt == 3 {
				t.Errorf("drill %d, of %s: before it %q, after it %q", n+1, how, before, after)
				break
			}
			t.Logf("there is unrest: before the drill %q, after it %q", before, after)
			f.awaitInSync()
		}
	}
	f.awaitInSync()
	if topics, err := f.admin().ListTopics(t.Context()); err != nil || topics.Has("only-there") {
		t.Errorf("topics of the cluster after the drills: %v, %v", topics.Names(), err)
	}
	l.end()
	t.Logf("figures: %d drills; time without an acknowledgement: %s", drills, p)
	l.check()
	f.checkComplaints()
}

// write has some clients write, and none do what needs elections.
func (l *load) write() *pulse {
	l.t.Helper()
	for _, topic := range l.topics {
		l.brokers.createTopic(topic, loadTopics[topic].partitions, loadTopics[topic].configs...)
	}
	l.pace = 5
	for _, topics := range [][]string{{plainTopic}, {plainTopic, rollsTopic}} {
		l.client(func(client uint32, random *rand.Rand) {
			l.produce(producer{topics: topics, idempotent: true, burst: 30}, client, random)
		})
	}
	return l.newPulse()
}

// unrest are the lines of all nodes' metrics that change when a cluster is disturbed.
func unrest(t *testing.T, addresses []string) (lines []string) {
	t.Helper()
	for i, address := range addresses {
		resp, err := http.Get("http://" + address + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		for s := bufio.NewScanner(resp.Body); s.Scan(); {
			for _, name := range []string{"elections", "leader_changes", "node_suspicions", "peer_refusals"} {
				if strings.HasPrefix(s.Text(), "fanfold_"+name+"_total") {
					lines = append(lines, fmt.Sprintf("node %d: %s", i+1, s.Text()))
				}
			}
		}
	}
	if len(lines) == 0 {
		t.Fatal("there are no metrics of elections")
	}
	return lines
}

// readUp commits the ends of all partitions for a group. What is below them is committed.
func (f *fleet) readUp() kadm.Offsets {
	f.t.Helper()
	ends := kadm.Offsets{}
	for _, topic := range drillTopics {
		for len(ends[topic]) == 0 || ends[topic][0].At == 0 {
			offsets, err := endOffsets(f.t.Context(), f.admin(), topic)
			if err != nil {
				f.t.Fatal(err)
			}
			for partition, end := range offsets {
				ends.AddOffset(topic, partition, end, -1)
			}
		}
	}
	if err := f.admin().CommitAllOffsets(f.t.Context(), drillGroup, ends); err != nil {
		f.t.Fatal(err)
	}
	return ends
}

// backUp copies the nodes' data directories, one node after the other. Either it is
// stopped for that, or it stands still, as it is in a snapshot of its file system.
func (f *fleet) backUp(stop bool) (dirs []string, how string) {
	f.t.Helper()
	how = "nodes that ran"
	if stop {
		how = "nodes that were stopped in turn"
	}
	for i, s := range f.nodes {
		dir := keptDir(f.t)
		if stop {
			s.terminate()
			copyAll(f.t, s.dataDir, dir)
			s.launch()
		} else {
			s.signal(syscall.SIGSTOP)
			copyAll(f.t, s.dataDir, dir)
			s.signal(syscall.SIGCONT)
		}
		f.awaitInSync()
		dirs = append(dirs, dir)
		f.t.Logf("node %d is copied", i+1)
	}
	return dirs, how
}

// copies are nodes on copies of data directories, at addresses of their own.
func (f *fleet) copies(backup []string) *fleet {
	f.t.Helper()
	d := &fleet{access: access{t: f.t, replicas: 3}, root: keptDir(f.t), args: f.args}
	for _, dir := range backup {
		copyAll(f.t, dir, d.add().dataDir)
	}
	return d
}

// refusesCopies starts copies as if they were the nodes themselves.
func (f *fleet) refusesCopies(backup []string) {
	f.t.Helper()
	d := f.copies(backup)
	for _, s := range d.nodes {
		s.args = append(s.args, "--seeds", strings.Join(d.seeds, ","))
		s.launch()
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), readyWithin)
	defer cancel()
	for i, s := range d.nodes {
		status, err := s.Wait(ctx)
		if err != nil || status != exitFailed || !strings.Contains(s.Stderr(), "fanfold cluster restore") {
			f.t.Errorf("the copy of node %d: status %d, %v: %s", i+1, status, err, s.tail())
		}
	}
	d.kill()
}

// restore makes a cluster of a backup.
func (f *fleet) restore(backup []string, n int) *fleet {
	f.t.Helper()
	d := f.copies(backup)
	for _, s := range d.nodes {
		args := []string{"cluster", "restore", "--data-dir", s.dataDir, "--seeds", strings.Join(d.seeds, ","), "--name", fmt.Sprint("drill ", n)}
		for range 2 { // the second time it changes nothing
			if r := runProgram(f.t, nil, args...); r.status != exitOK {
				f.t.Fatalf("restore: %+v", r)
			}
		}
	}
	d.start()
	d.isOneCluster()
	return d
}

// holds checks that a restored cluster has what the original has below ends, and that the
// group has read that.
func (f *fleet) holds(original *fleet, ends kadm.Offsets) {
	f.t.Helper()
	committed, err := f.admin().FetchOffsets(f.t.Context(), drillGroup)
	if err != nil {
		f.t.Fatal(err)
	}
	ends.Each(func(o kadm.Offset) {
		if got, _ := committed.Lookup(o.Topic, o.Partition); got.At < o.At {
			f.t.Errorf("the group has committed %d of %s-%d, and %d before the backup", got.At, o.Topic, o.Partition, o.At)
		}
	})
	seed := maphash.MakeSeed()
	for topic, ends := range ends {
		read := func(a *access) map[[2]int64]uint64 {
			records := map[[2]int64]uint64{}
			_, _, err := a.readAll(f.t.Context(), topic, func(r *kgo.Record) {
				if r.Offset < ends[r.Partition].At {
					records[[2]int64{int64(r.Partition), r.Offset}] = maphash.Bytes(seed, r.Value)
				}
			})
			if err != nil {
				f.t.Fatal(err)
			}
			return records
		}
		want, got := read(&original.access), read(&f.access)
		missing := 0
		for at, value := range want {
			if got[at] != value {
				missing++
			}
		}
		if missing > 0 || len(want) == 0 {
			f.t.Errorf("the restored cluster lacks %d of %d records of %s, or has others", missing, len(want), topic)
		}
	}
}
