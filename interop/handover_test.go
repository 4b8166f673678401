package interop

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/interop/broker"
)

// TestProducerBeginsWhileLeadershipMoves holds a new producer's first request up on its way to
// its partition's leader. Meanwhile another node takes over, and the client finds that
// out from the metadata. Then the old leader gets the request, and refuses it. Everything must
// be written once and in order, also by a client that has sent the new leader more before the
// first request is refused.
func TestProducerBeginsWhileLeadershipMoves(t *testing.T) {
	if _, ok := suite.kind.(broker.Fanfold); !ok {
		t.Skip("it runs two nodes of Fanfold: Apache Kafka 4.4 takes the second batch first, and the first one is out of order for ever")
	}
	tr := goSource(t, 100)
	list := listed(t, tr)
	c := startCouple(t)
	for _, client := range []struct {
		name     string
		settings []string
		goesOn   bool // it sends the new leader more while the first request is not answered
	}{
		{"java", []string{"--set", "metadata.max.age.ms=100"}, true},
		{"librdkafka", []string{"--set", "topic.metadata.refresh.interval.ms=100", "--set", "enable.idempotence=true"}, false},
		{"franz-go", []string{"--set", "metadata.max.age.ms=100"}, false},
	} {
		t.Run(client.name, func(t *testing.T) {
			w := named(t, client.name)
			defer c.gates[0].open() // a client that fails leaves no request behind
			var topic, acks string
			var next <-chan struct{}
			var p *process
			for try := 1; ; try++ {
				topic = newTopic(t, c.nodes[1], fmt.Sprintf("handover-%s-%d", client.name, try), 1)
				acks = filepath.Join(t.TempDir(), "acks")
				c.lead(t, topic, 1)
				first, others := c.gates[0].close(), c.gates[1].clients.Load()
				next = c.gates[1].watch()
				p = w.start(t, c.nodes[1], "produce", append([]string{"--topic", topic, "--codec", w.codec, "--tree", tr.Root,
					"--files", list, "--acks", acks}, client.settings...)...)
				p.sends(t, first)
				// Java asks a node that it is connected to for metadata. Where that is only the
				// old leader, the question waits behind the request that is held up.
				if !client.goesOn || c.gates[1].clients.Load() > others {
					break
				}
				if try == 20 {
					t.Fatalf("%s never connects to both nodes before it writes", w.name)
				}
				c.gates[0].open()
				if _, err := p.wait(); err != nil {
					t.Fatal(err)
				}
			}
			c.lead(t, topic, 2)
			if client.goesOn {
				p.sends(t, next)
			} else {
				select {
				case <-next:
					t.Errorf("%s does not wait for its first request any more: expect that of it", w.name)
				case <-time.After(time.Second):
				}
			}
			c.gates[0].open()
			if _, err := p.wait(); err != nil {
				t.Fatal(err)
			}
			at := positions(t, c.nodes[1], tr, topic)
			if count, err := at.CheckAcks(acks); err != nil || count != tr.Records() {
				t.Errorf("%d acknowledgements of %d records: %v", count, tr.Records(), err)
			}
		})
	}
}

// couple is two nodes of Fanfold, which clients reach through gates.
type couple struct {
	nodes [2]*broker.Broker
	gates [2]*gate
	admin *kadm.Client
}

func startCouple(t *testing.T) *couple {
	t.Helper()
	c := &couple{gates: [2]*gate{newGate(t), newGate(t)}}
	c.nodes = [2]*broker.Broker(startNodes(t, 2, nil, c.gates[0].address(), c.gates[1].address()))
	for i, b := range c.nodes {
		c.gates[i].to.Store(&b.Addr)
	}
	c.admin = admin(t, c.nodes[1])
	return c
}

// lead has a node lead all partitions of a topic, and waits until both nodes know.
func (c *couple) lead(t *testing.T, topic string, node int32) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var order kadm.AlterPartitionAssignmentsReq
	order.Assign(topic, 0, []int32{node, 3 - node})
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for {
		r, err := c.admin.AlterPartitionAssignments(ctx, order)
		if err = errors.Join(err, r.Error()); err == nil {
			_, err = c.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil)
		}
		if err == nil {
			err = c.ledBy(t, topic, node)
		}
		if err == nil {
			return
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			t.Fatalf("node %d does not lead %s: %v", node, topic, err)
		}
	}
}

func (c *couple) ledBy(t *testing.T, topic string, node int32) error {
	for _, b := range c.nodes {
		meta, err := admin(t, b).Metadata(t.Context(), topic)
		if err != nil {
			return err
		}
		for _, p := range meta.Topics[topic].Partitions.Sorted() {
			if p.Leader != node {
				return fmt.Errorf("partition %d is led by node %d", p.Partition, p.Leader)
			}
		}
	}
	return nil
}

// sends waits until a gate has seen a produce request of the program.
func (r *process) sends(t *testing.T, seen <-chan struct{}) {
	t.Helper()
	select {
	case <-seen:
	case err := <-r.done:
		t.Fatalf("%s ended before: %v\n%s", r.name, err, r.out.String())
	case <-time.After(time.Minute):
		t.Fatalf("%s sends nothing\n%s", r.name, r.out.String())
	}
}
