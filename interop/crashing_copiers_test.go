package interop

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// TestCrashingCopiers: members of a group copy records in transactions, with librdkafka, which
// speaks the older protocol. They crash at any moment, and begin again with another transactional id.
// So nobody but the time-out ends what they had begun. Nodes are killed too, or stand still for longer
// than a transaction may take. Each record is copied once, and in order.
func TestCrashingCopiers(t *testing.T) {
	if !suite.full {
		t.Skip("in long runs only (run.sh --long)")
	}
	const partitions, rounds, atOnce = 4, 9, 400
	nodes := startNodes(t, 3, map[string]string{
		"group.initial.rebalance.delay.ms": "0", "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
	})
	from, to := newTopic(t, nodes[0], "from-crashing", partitions), newTopic(t, nodes[0], "to-crashing", partitions)
	random := rand.New(rand.NewPCG(uint64(suite.seed), 1))
	c := &crashing{t: t, nodes: nodes, from: from, to: to}
	for i := range c.members {
		c.start(i)
	}
	c.reader = client(t, nodes[0], kgo.ConsumeTopics(to), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	for round := range rounds {
		var values []string
		for i := range atOnce {
			values = append(values, fmt.Sprintf("%d-%d", round, i))
		}
		send(t, nodes[0], from, values...)
		c.follow(round*atOnce + 1 + random.IntN(atOnce))
		node := nodes[random.IntN(len(nodes))]
		switch round % 3 {
		case 0:
			c.crash(random.IntN(len(c.members)))
		case 1:
			c.crash(random.IntN(len(c.members)))
			if err := node.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := node.Restart(t.Context()); err != nil {
				t.Fatal(err)
			}
		case 2:
			c.freeze(node, 7*time.Second)
		}
	}
	c.follow(rounds * atOnce)
	for _, m := range c.members {
		m.end(t, syscall.SIGKILL)
	}
	source, copies := byPartition(recordsOf(t, nodes[0], from, kgo.ReadCommitted())), byPartition(recordsOf(t, nodes[0], to, kgo.ReadCommitted()))
	for p := range int32(partitions) {
		if !slices.Equal(source[p], copies[p]) {
			t.Errorf("partition %d has %d records, and its copy %d, or others", p, len(source[p]), len(copies[p]))
		}
	}
}

func byPartition(records []*kgo.Record) map[int32][]string {
	all := map[int32][]string{}
	for _, r := range records {
		all[r.Partition] = append(all[r.Partition], string(r.Value))
	}
	return all
}

// crashing is a topic that members of a group copy.
type crashing struct {
	t        *testing.T
	nodes    []*broker.Broker
	from, to string
	members  [2]*process
	started  int
	reader   *kgo.Client // of the copies
	copied   int
}

func (c *crashing) start(i int) {
	var addresses []string
	for _, n := range c.nodes {
		addresses = append(addresses, n.Addr)
	}
	c.started++
	name := fmt.Sprintf("copier-%d", c.started)
	c.members[i] = startProcess(c.t, name, []string{
		filepath.Join(suite.work, "venv", "bin", "python"), "clients/python/copier.py", strings.Join(addresses, ","), c.from, c.to, c.from, name,
	})
}

// crash kills a member, and starts another one.
func (c *crashing) crash(i int) {
	c.members[i].end(c.t, syscall.SIGKILL)
	c.start(i)
}

// freeze lets a node stand still.
func (c *crashing) freeze(node *broker.Broker, d time.Duration) {
	c.t.Helper()
	if err := node.Signal(syscall.SIGSTOP); err != nil {
		c.t.Fatal(err)
	}
	<-time.After(d)
	if err := node.Signal(syscall.SIGCONT); err != nil {
		c.t.Fatal(err)
	}
}

// follow reads copies until there are so many. It starts members again that have ended.
func (c *crashing) follow(until int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 90*time.Second)
	defer cancel()
	for c.copied < until {
		poll, done := context.WithTimeout(ctx, time.Second)
		c.copied += c.reader.PollFetches(poll).NumRecords()
		done()
		for i, m := range c.members {
			if m.hasEnded() {
				c.t.Logf("%s has ended:\n%s", m.name, m.out.String())
				c.start(i)
			}
		}
		if ctx.Err() != nil {
			for _, m := range c.members {
				m.end(c.t, syscall.SIGKILL)
				c.t.Logf("%s:\n%s", m.name, m.out.String())
			}
			c.t.Fatalf("%d of %d records are copied, and no more come", c.copied, until)
		}
	}
}
