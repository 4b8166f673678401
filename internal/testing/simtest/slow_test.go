//go:build ci

package simtest

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// leads returns how many partitions a node leads, and counts the metadata as one.
func (c amqpCluster) leads(id int32) (count int) {
	local := c.Node(id%int32(len(c.nodes)) + 1).Local()
	for t := range local.Image().Topics() {
		for number := range t.Partitions {
			if local.Leader(t.ID, int32(number)).Node == id {
				count++
			}
		}
	}
	if local.Controller() == id {
		count++
	}
	return count
}

// demoted returns the nodes that a node knows as demoted.
func (c amqpCluster) demoted(asked int32) (ids []int32) {
	for _, n := range c.nodes {
		if demotion.Of(c.Node(asked).Local().Image(), n.ID).Cause != "" {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// publishes is a steady load, which does not wait for its responses.
type publishes struct {
	mu      sync.Mutex
	slowest time.Duration
	open    map[time.Time]bool
	stop    func()
}

// startPublishes sends a message of that size to a topic through one node, five times a second, until the test ends.
func (c amqpCluster) startPublishes(node int32, topic string, bytes int) *publishes {
	p := &publishes{open: map[time.Time]bool{}}
	var running sync.WaitGroup
	ctx, stop := context.WithCancel(c.t.Context())
	client := c.NewHTTPClient(3)
	p.stop = sync.OnceFunc(func() {
		stop()
		running.Wait()
		client.Close()
	})
	c.t.Cleanup(p.stop)
	publish := func() {
		began := time.Now()
		p.mu.Lock()
		p.open[began] = true
		p.mu.Unlock()
		status, err := client.Call(ctx, node, http.MethodPost, "/v1/topics/"+topic+"/messages", make([]byte, bytes), new(httpwire.Answer))
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.open, began)
		p.slowest = max(p.slowest, time.Since(began))
		if err != nil || status != http.StatusOK {
			p.slowest = time.Hour
		}
	}
	running.Go(func() {
		for wait.For(ctx, 200*time.Millisecond) {
			running.Go(publish)
		}
	})
	return p
}

// takeSlowest returns the longest wait since the last call. A failure counts as an hour.
func (p *publishes) takeSlowest() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	slowest := p.slowest
	for began := range p.open {
		slowest = max(slowest, time.Since(began))
	}
	p.slowest = 0
	return slowest
}

func TestSlowNodeLeadsNothingUntilItRecovers(t *testing.T) {
	seed := longtest.Seed(t)
	for i, slowness := range slices.Concat(Slownesses, OneWaySlownesses) {
		leadsMetadata := (seed+uint64(i))%2 == 0
		t.Run(slowness.Name, func(t *testing.T) {
			t.Parallel()
			withHealthyCluster(t, func(c amqpCluster) {
				slow := c.Node(1).Local().Controller()
				if !leadsMetadata {
					slow = slow%3 + 1
				}
				well := slow%3 + 1
				c.createOn("events", slow, well, well%3+1)
				load := c.startPublishes(well, "events", 20_000)
				stop := slowness.begin(c.t.Context(), c.Cluster, c.Node(slow))
				defer stop()
				c.pass(demotesWithin)
				load.takeSlowest()
				for range 6 {
					c.pass(7 * time.Second)
					if slowest := load.takeSlowest(); slowest > 100*time.Millisecond || c.leads(slow) > 0 {
						c.t.Fatalf("a publish took %v, and the node leads %d partitions; demoted: %v", slowest, c.leads(slow), c.demoted(well))
					}
				}
				status := c.status(well)
				findings := fmt.Sprint(status.Findings)
				if !strings.Contains(findings, slowness.Cause) || strings.Count(findings, "demoted") != 1 {
					c.t.Errorf("the status has %s", findings)
				}

				stop()
				load.stop()
				c.heal()
				c.pass(3 * time.Minute) // the probation after four outages is two minutes
				if status := c.status(well); !status.Well || len(c.demoted(well)) > 0 || c.leaderOf("events") != slow {
					c.t.Errorf("after the recovery, node %d leads, %v are demoted, and the problems are %v", c.leaderOf("events"), c.demoted(well), status.Problems)
				}
			})
		})
	}
}

// TestDemotionLosesNothing checks the history of records, jobs and transactions across a demotion.
func TestDemotionLosesNothing(t *testing.T) {
	longtest.OnlyLong(t, "each run simulates a minute under full load")
	for i, slowness := range Slownesses {
		t.Run(slowness.Name, func(t *testing.T) {
			simulateSeeds(t, longtest.Size(t, 0, 0, time.Minute), func(seed uint64, _ int) Simulation {
				return Simulation{Seed: seed + uint64(i), Nodes: 3, Slow: &slowness, OneTopic: true, Queues: true, Transactions: true}
			})
		})
	}
}

func TestNobodyIsDemotedWithoutABetterMajority(t *testing.T) {
	for name, strain := range map[string]func(c amqpCluster){
		"all disks are slow": func(c amqpCluster) {
			for i, n := range c.nodes {
				n.disk.Slow(time.Duration(i+1) * 150 * time.Millisecond)
			}
		},
		"two disks of three are slow": func(c amqpCluster) {
			c.Node(2).disk.Slow(500 * time.Millisecond)
			c.Node(3).disk.Slow(500 * time.Millisecond)
		},
		"one disk is busier": func(c amqpCluster) { c.Node(1).disk.Slow(100 * time.Millisecond) },
		"one leader overloads links that are all thin": func(c amqpCluster) {
			c.limit(c.Node(1), 80_000)
			c.limit(c.Node(2), 80_000)
		},
		"one zone is 30 ms away": func(c amqpCluster) { c.delay(c.Node(1), 30*time.Millisecond) },
		"one outage": func(c amqpCluster) {
			c.isolate(c.Node(1))
			c.pass(time.Minute)
			c.rejoin(c.Node(1))
		},
		"rolling restarts": func(c amqpCluster) {
			for _, n := range slices.Repeat(c.nodes, 3) {
				c.must(n.Stop())
				c.pass(10 * time.Second)
				c.heal()
				c.pass(5 * time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withHealthyCluster(t, func(c amqpCluster) {
				c.createOn("events", 1, 2, 3)
				c.startPublishes(1, "events", 20_000)
				strain(c)
				for range 80 {
					c.pass(time.Second)
					if demoted := c.demoted(2); len(demoted) > 0 {
						c.t.Fatalf("%v are demoted: %+v", demoted, demotion.Of(c.Node(2).Local().Image(), demoted[0]))
					}
				}
			})
		})
	}
}

func TestOperatorDemotesANode(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		demote := func(id int32, demoted bool) *admin.Demoted {
			d, err := admin.Demote(c.t.Context(), c.operator(2), id, demoted, func(int) {})
			c.must(err)
			return d
		}
		c.createOn("events", 1, 2, 3)
		c.createOn("alone", 1)
		load := c.startPublishes(2, "events", 100)
		c.Net.Block(c.ClientHost(1), c.Node(1).host) // the command line does not reach it
		if kept := demote(1, true).KeptText(); kept != "1 partition: alone:0" {
			c.t.Errorf("the node keeps %s", kept)
		}
		c.Net.HealAll()
		c.wantPublish(1, "alone")
		c.wantPublish(1, "events")
		if slowest := load.takeSlowest(); slowest > time.Second {
			c.t.Errorf("a publish took %v during the handover", slowest)
		}
		for _, n := range c.nodes {
			c.must(n.Stop())
			c.heal()
			c.pass(time.Minute)
			if leads := c.leads(1); leads != 1 {
				c.t.Errorf("after the restart of node %d, the demoted node leads %d partitions", n.ID, leads)
			}
		}
		status := c.status(2)
		if !status.Well || status.LedElsewhere > 0 || !strings.Contains(fmt.Sprint(status.Notes), "demote 1 --undo") {
			c.t.Errorf("the problems are %v, and the notes are %v", status.Problems, status.Notes)
		}

		// The operator has used up the minority.
		c.Node(3).disk.Slow(500 * time.Millisecond)
		c.pass(2 * demotesWithin)
		if demoted := c.demoted(2); len(demoted) != 1 {
			c.t.Errorf("%v are demoted", demoted)
		}
		if problems := fmt.Sprint(c.status(2).Problems); !strings.Contains(problems, "its disk is slow") {
			c.t.Errorf("the problems do not name the slow disk: %s", problems)
		}
		c.heal()
		c.pass(time.Minute)
		if status := c.status(2); !status.Well {
			c.t.Errorf("after the disk has recovered, the problems are %v", status.Problems)
		}

		demote(3, true)
		check, err := admin.CheckStop(c.t.Context(), c.operator(2), 2)
		if err != nil || !strings.Contains(fmt.Sprint(check.Risks), "left to demoted nodes") {
			c.t.Errorf("can-stop says %+v, %v", check, err)
		}
		c.Node(2).Kill(crashfs.DropAll, true)
		c.pass(3 * time.Second)
		c.wantPublish(1, "events")

		c.heal()
		demote(1, false)
		c.pass(time.Minute)
		if leader := c.leaderOf("events"); leader != 1 {
			c.t.Errorf("node %d leads after the demotion has ended", leader)
		}
	})
}

func TestUndoDoesNotClaimToEndAnAutomaticDemotion(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.Node(3).disk.Slow(500 * time.Millisecond)
		c.pass(demotesWithin)
		d, err := admin.Demote(c.t.Context(), c.operator(2), 3, false, func(int) {})
		if err == nil || !strings.Contains(err.Error(), "its disk is slow") {
			c.t.Errorf("the result is %+v, %v", d, err)
		}
	})
}

func TestDemotedNodeKeepsAPartitionThatOnlyItCanLead(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.createOn("events", 3, 1, 2)
		c.Node(3).disk.Slow(300 * time.Millisecond)
		c.pass(demotesWithin)
		c.must(c.Node(2).Stop())
		load := c.startPublishes(1, "events", 500_000)
		c.pass(10 * time.Second)
		load.stop()
		// Node 1 runs without its replica, and node 2 returns far behind.
		local := c.Node(3).Local()
		topic := local.Image().Topic("events").ID
		c.Node(1).disk.Confine("/data/topics/" + hex.EncodeToString(topic[:]))
		c.Node(1).disk.Fail(1)
		c.callHTTP(1, http.MethodPost, "/v1/topics/events/messages", "job")
		c.Net.Limit(c.Node(3).host, c.Node(2).host, 400_000)
		c.must(c.Node(2).Start())
		c.pass(15 * time.Second)
		before := local.Leader(topic, 0)
		c.pass(20 * time.Second)
		if now := local.Leader(topic, 0); now.Node != 3 || now.Epoch != before.Epoch || len(c.demoted(1)) != 1 {
			c.t.Errorf("the leadership was %+v, and is %+v; %v are demoted", before, now, c.demoted(1))
		}
	})
}
