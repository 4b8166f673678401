//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// TestMovesUnderKillsLoseNothing gives partitions other replicas all the time,
// more or fewer of them too, then takes a node out of the cluster and lets it
// come back as another, while nodes are killed and stopped, and checks the
// history of many clients.
func TestMovesUnderKillsLoseNothing(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 4, "--set", "log.retention.check.interval.ms=100")
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, relaxedTopic, trimmedTopic, pulseTopic)
	l.pace = 5
	l.begin()
	c := newChaos(f, seed)
	// Replicas move all the time, and so are never all in sync; where there are two,
	// nothing is acknowledged until both run, and so nobody measures.
	l.newPulse()
	c.impatient = true
	m := l.newMover(f)
	for range kills {
		c.fault()
	}
	m.stop()
	f.awaitInSync()
	t.Logf("replicas were moved %d times, of that %d cancelled, and %d refused", m.moved.Load(), m.cancelled.Load(), m.refused.Load())

	f.decommission(c, 4)
	f.comeBack(c, 4)
	f.awaitInSync()
	l.end()
	l.readReplicas(f)
	t.Logf("figures: %s", c)
	l.check()
	f.checkComplaints()
}

// A mover moves replicas.
type mover struct {
	load                      *load
	fleet                     *fleet
	ended                     chan struct{}
	ctx                       context.Context
	cancel                    context.CancelFunc
	moved, cancelled, refused atomic.Int64
}

// newMover starts to move the replicas of a load's topics, until stop.
func (l *load) newMover(f *fleet) *mover {
	m := &mover{load: l, fleet: f, ended: make(chan struct{})}
	m.ctx, m.cancel = context.WithCancel(l.ctx)
	l.client(func(_ uint32, random *rand.Rand) {
		defer close(m.ended)
		m.run(random)
	})
	return m
}

func (m *mover) run(random *rand.Rand) {
	c, err := m.load.brokers.newClient()
	if err != nil {
		m.load.complain("%v", err)
		return
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	for pause(m.ctx, time.Duration(random.IntN(600))*time.Millisecond) {
		topic := m.load.topics[random.IntN(len(m.load.topics))]
		partition := random.Int32N(loadTopics[topic].partitions)
		var to []int32 // none cancels a move
		if random.IntN(8) > 0 {
			for _, i := range random.Perm(len(m.fleet.nodes))[:2+random.IntN(3)] {
				to = append(to, int32(i+1))
			}
		}
		m.move(admin, topic, partition, to)
	}
}

// move asks for one move, which may be refused.
func (m *mover) move(admin *kadm.Client, topic string, partition int32, to []int32) {
	ctx, cancel := context.WithTimeout(m.ctx, 10*time.Second)
	defer cancel()
	var req kadm.AlterPartitionAssignmentsReq
	if to == nil {
		req.CancelAssign(topic, partition)
	} else {
		req.Assign(topic, partition, to)
	}
	answers, err := admin.AlterPartitionAssignments(ctx, req)
	if err == nil {
		err = answers.Error()
	}
	var answered *kerr.Error
	switch {
	case err == nil && to == nil:
		m.cancelled.Add(1)
	case err == nil:
		m.moved.Add(1)
	case errors.Is(err, kerr.NoReassignmentInProgress):
	case strings.Contains(answers[topic][partition].ErrMessage, "free for records"): // a disk is full
		m.refused.Add(1)
	case errors.As(err, &answered) && !answered.Retriable && !errors.Is(err, kerr.ReassignmentInProgress):
		m.load.complain("move %s-%d to %v: %v", topic, partition, to, err)
	default:
		m.refused.Add(1)
	}
}

// stop ends moving, gives each partition three replicas again, and waits until
// that is done.
func (m *mover) stop() {
	t := m.load.t
	t.Helper()
	m.cancel()
	<-m.ended
	m.fleet.awaitInSync()
	admin := m.fleet.admin()
	var req kadm.AlterPartitionAssignmentsReq
	for _, topic := range m.load.topics {
		for p := range loadTopics[topic].partitions {
			n := int32(len(m.fleet.nodes))
			req.Assign(topic, p, []int32{1 + p%n, 1 + (p+1)%n, 1 + (p+2)%n})
		}
	}
	if answers, err := admin.AlterPartitionAssignments(t.Context(), req); err != nil || answers.Error() != nil {
		t.Fatal(err, answers.Error())
	}
	for began := time.Now(); ; m.fleet.wait(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		moving, err := admin.ListPartitionReassignments(ctx, nil)
		cancel()
		if err == nil && len(moving) == 0 {
			t.Logf("all moves are done after %d ms", time.Since(began).Milliseconds())
			return
		}
		if time.Since(began) > syncWithin {
			t.Fatalf("replicas still move after %s: %v, %v", time.Since(began), moving, err)
		}
	}
}

// decommission takes a node out of the cluster, and kills others meanwhile.
func (f *fleet) decommission(c *chaos, id int32) {
	f.t.Helper()
	f.change(c, id, "decommission")
	f.away = id
	s := f.node(id)
	s.Kill()
	s.isRefused("was removed from the cluster")
}

// comeBack lets a node that was taken out join with an empty data directory, and
// kills others meanwhile.
func (f *fleet) comeBack(c *chaos, id int32) {
	f.t.Helper()
	s := f.node(id)
	if err := os.RemoveAll(s.dataDir); err != nil {
		f.t.Fatal(err)
	}
	s.start()
	f.away = 0
	f.change(c, id, "add")
}

// change gives a node replicas or takes them away, as administrators do, while
// another node is killed.
func (f *fleet) change(c *chaos, id int32, verb string) {
	f.t.Helper()
	f.awaitInSync()
	done := make(chan result, 1)
	began := time.Now()
	run := func() {
		done <- fanfold(f.t, "", "cluster", verb, fmt.Sprint(id), "--execute", "--wait", "--brokers", strings.Join(f.addresses, ","))
	}
	go run()
	other := 1 + id%int32(len(f.nodes))
	f.wait(c.upTo(500 * time.Millisecond))
	c.kill(other)
	c.restart(time.Second, other)
	for r := range done {
		if r.status == exitOK {
			break
		}
		f.t.Logf("cluster %s: status %d: %s", verb, r.status, r.stderr)
		if time.Since(began) > syncWithin {
			f.t.Fatalf("cluster %s does not succeed", verb)
		}
		f.awaitInSync()
		go run()
	}
	f.t.Logf("cluster %s %d took %d ms", verb, id, time.Since(began).Milliseconds())
}
