//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// crew are workers of a queue with four partitions. Each is a process. It hangs with the first
// delivery of a job "hold", and names itself in a file before.
type crew struct {
	t        *testing.T
	server   *server
	producer *kgo.Client
	holds    string // the file
	members  map[string]bool
}

func newCrew(t *testing.T, args ...string) *crew {
	t.Helper()
	s := newServer(t, args...)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q", "-p", "4", "--visibility", "3s")
	producer, err := kgo.NewClient(kgo.SeedBrokers(s.address), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(producer.Close)
	return &crew{t, s, producer, filepath.Join(t.TempDir(), "holder"), map[string]bool{}}
}

// hire starts a worker, and waits until it has partitions.
func (c *crew) hire(name string) *proctest.Process {
	c.t.Helper()
	command := fmt.Sprintf(`job=$(cat); if test "$job$JOB_DELIVERY" = hold1; then echo %s > %s; sleep 60; fi; echo "$job $JOB_PARTITION"`, name, c.holds)
	p := startProgram(c.t, proctest.Options{Args: []string{"queue", "work", "q", "--brokers", c.server.address, "--exec", command}, Limit: processLimit()})
	q := awaitQueue(c.t, name+" has partitions", func(q admin.QueueState) bool {
		return slices.ContainsFunc(q.Members, func(m admin.GroupMember) bool { return !c.members[m.ID] && len(m.Assigned) > 0 })
	}, "q")
	for _, m := range q.Members {
		c.members[m.ID] = true
	}
	return p
}

func (c *crew) publish(value string, partitions ...int32) {
	c.t.Helper()
	for _, p := range partitions {
		if err := c.producer.ProduceSync(c.t.Context(), &kgo.Record{Topic: "q", Partition: p, Value: []byte(value)}).FirstErr(); err != nil {
			c.t.Fatal(err)
		}
	}
}

// hold publishes a job, and tells who hangs with it.
func (c *crew) hold(partition int32) (name string) {
	c.t.Helper()
	c.publish("hold", partition)
	awaitQueue(c.t, "a worker has begun", func(admin.QueueState) bool {
		b, _ := os.ReadFile(c.holds)
		name = strings.TrimSpace(string(b))
		return name != ""
	}, "q")
	return name
}

// await waits until a worker has done jobs.
func (c *crew) await(worker *proctest.Process, within time.Duration, jobs ...string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), within)
	defer cancel()
	if err := worker.Await(ctx, func(stdout string) bool {
		return !slices.ContainsFunc(jobs, func(job string) bool { return !strings.Contains(stdout, job+"\n") })
	}); err != nil {
		c.t.Fatalf("the worker that is left did not do %q within %v, only %q", jobs, within, worker.Stdout())
	}
}

// One of two workers is killed. The other has the jobs of all partitions at once, and the one
// that the first had, long before the group misses a heartbeat.
func TestKilledWorkerHoldsUpNothing(t *testing.T) {
	t.Parallel()
	c := newCrew(t, "--set", "group.share.heartbeat.interval.ms=15000")
	a := c.hire("a")
	c.hold(0)
	b := c.hire("b")
	a.Kill()
	c.publish("new", 0, 1, 2, 3)
	c.await(b, 20*time.Second, "hold 0", "new 0", "new 1", "new 2", "new 3")
}

// Two of three workers are lost at a time: one is killed, and one hangs, with its connection
// open. The third has all partitions when heartbeats are missing, long before the group takes
// the others for dead, and the job of the one that hangs when its lock has run out.
func TestLostWorkersHoldUpLittle(t *testing.T) {
	t.Parallel()
	c := newCrew(t, "--set", "group.share.heartbeat.interval.ms=1000")
	workers := map[string]*proctest.Process{"a": c.hire("a"), "b": c.hire("b"), "c": c.hire("c")}
	hangs := c.hold(1)
	if err := syscall.Kill(workers[hangs].PID(), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	delete(workers, hangs)
	for name, p := range workers {
		p.Kill()
		delete(workers, name)
		break
	}
	c.publish("new", 0, 1, 2, 3)
	for _, p := range workers {
		c.await(p, 25*time.Second, "hold 1", "new 0", "new 1", "new 2", "new 3")
	}
}
