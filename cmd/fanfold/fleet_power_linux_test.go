//go:build processes

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/wait"
)

// TestClusterPowerLossKeepsMetadata cuts the power of all nodes at once, while clients write records and create
// topics, queues and users. No node can then copy from another what it has not synced. The simulation replaces the
// bbolt metadata store, so only this test shows that the real store keeps every confirmed change.
func TestClusterPowerLossKeepsMetadata(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 3)
	var disks []*ownDisk
	for _, id := range f.members() {
		disks = append(disks, f.ownDisk(id))
	}
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic)
	l.pace = 5
	l.begin()
	creators := []*creator{{fleet: f, noun: "topic"}, {fleet: f, noun: "queue"}, {fleet: f, noun: "user"}}
	for _, c := range creators {
		l.client(func(_ uint32, random *rand.Rand) {
			for n := 0; wait.For(l.ctx, time.Duration(random.IntN(400))*time.Millisecond); n++ {
				c.create(n)
			}
		})
	}
	losses := max(2, kills/3)
	for range losses {
		for _, c := range creators {
			c.awaitMore(3)
		}
		f.losePower(disks)
		f.awaitInSync()
	}
	l.end()
	for _, c := range creators {
		c.checkAllExist()
		t.Logf("figures: %d %ss confirmed around %d power losses", len(c.confirmed()), c.noun, losses)
	}
	l.check()
	f.kill() // before the disks are unmounted
}

// losePower ends all nodes at one moment, drops what their disks have not synced, and starts the nodes again.
func (f *fleet) losePower(disks []*ownDisk) {
	f.t.Helper()
	for _, s := range f.nodes {
		s.freeze()
	}
	for _, d := range disks {
		if err := disktest.ShutDown(d.dir); err != nil {
			f.t.Skipf("the file system cannot be made to fail: %v", err)
		}
	}
	f.kill()
	for i, d := range disks {
		d.mountAgain()
		f.nodes[i].launch()
	}
}

// creator creates topics, queues or users with the command line, and remembers which of them were confirmed.
type creator struct {
	fleet *fleet
	noun  string

	mu struct {
		sync.Mutex
		confirmed []string
	}
}

func (c *creator) run(args ...string) result {
	args = slices.Concat([]string{c.noun}, args, []string{"--brokers", strings.Join(c.fleet.addresses, ",")})
	return fanfold(c.fleet.t, "the-password-of-a-user\n", args...)
}

func (c *creator) create(n int) {
	name := fmt.Sprintf("%s-%d", c.noun, n)
	if c.run("create", name).status != exitOK {
		return // it may or may not exist
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.confirmed = append(c.mu.confirmed, name)
}

func (c *creator) confirmed() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.mu.confirmed)
}

// awaitMore waits for further confirmations.
func (c *creator) awaitMore(count int) {
	c.fleet.t.Helper()
	enough := len(c.confirmed()) + count
	for began := time.Now(); len(c.confirmed()) < enough; c.fleet.wait(time.Millisecond) {
		if time.Since(began) > readyWithin {
			c.fleet.t.Fatalf("no %s can be created", c.noun)
		}
	}
}

// checkAllExist lists repeatedly, because the node that responds may not have applied the last change yet.
func (c *creator) checkAllExist() {
	c.fleet.t.Helper()
	for began := time.Now(); ; c.fleet.wait(time.Second) {
		list := c.run("list", "-o", "json")
		lost := slices.DeleteFunc(c.confirmed(), func(name string) bool { return strings.Contains(list.stdout, `"`+name+`"`) })
		if len(lost) == 0 {
			return
		}
		if time.Since(began) > readyWithin {
			c.fleet.t.Fatalf("these were confirmed, and are lost: %v %s", lost, list.stderr)
		}
	}
}
