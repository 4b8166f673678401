package coordinators

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// Node is what coordinators need from the process as a member of the cluster. [node.Node]
// documents the methods.
type Node interface {
	node.Partitions
	Image() *cluster.Image
	Configs() configs.BrokerConfig
	Changed() <-chan struct{}
	Alive(node int32) bool
	Confirm(of []replication.GroupID, done func(leads []bool))
	Doubt(topic [16]byte, partition int32)
	AllocateProducerID(ctx context.Context) (int64, error)
	Backlogs(ctx context.Context, node int32, from []node.Position) []node.Backlog
}

// Config is what all kinds of coordinators need.
type Config struct {
	Host       *host.Host
	Node       Node
	Peers      *peercall.Peers
	Registerer prometheus.Registerer // nil: metrics are not shown
}

// Runner has this node's coordinators of one kind. There is a machine for each
// partition of their topic of which the node has a replica. The leader of a partition
// coordinates everything whose key belongs to that partition.
type Runner[M shard.Machine] struct {
	// Shards has the machines. A request is submitted to it with its key.
	Shards *shard.Set[M]

	host   *host.Host
	node   Node
	peers  *peercall.Peers
	kind   Kind[M]
	making lock.Mutex // held while the topic is created

	begun struct {
		sync.Mutex
		wake chan struct{} // closed and replaced when a machine begins to step
	}
}

// Kind describes what differs between kinds of coordinators.
type Kind[M shard.Machine] struct {
	Topic string

	MaxBatchBytes int // of the topic

	// Create says how the topic is created: partitions, replicas, and configs besides
	// max.message.bytes. If there are fewer nodes than replicas, it gets fewer replicas.
	Create func(*configs.Settings) cluster.TopicSpec

	// Shard describes the shard of a partition: the machine, what it keeps and its metrics.
	// Everything else is the same for all kinds.
	Shard func() shard.Config[M]

	// Changed, if not nil, is called with new metadata before shards that use it are made.
	Changed func(*cluster.Image)

	// Began, if not nil, is called when the machine of a partition begins to take requests.
	// It must not block, and not call the machine.
	Began func(number int32)

	// Call carries out what the machine of a partition asked for with Effects.Call. It
	// must not block. It may be nil.
	Call func(number int32, replica shard.Replica, call any)
}

// NewRunner returns a Runner, which does nothing before Run.
func NewRunner[M shard.Machine](with Config, kind Kind[M]) *Runner[M] {
	c := &Runner[M]{host: with.Host, node: with.Node, peers: with.Peers, kind: kind}
	c.begun.wake = make(chan struct{})
	c.Shards = shard.NewSet(func(topic [16]byte, number int32, replica shard.Replica) shard.Config[M] {
		cfg := kind.Shard()
		cfg.Replica, cfg.MaxBatchBytes, cfg.Stalls = replica, kind.MaxBatchBytes, &c.host.Stalls
		cfg.Clock = c.host.Clock()
		cfg.Began = func() {
			c.began()
			if kind.Began != nil {
				kind.Began(number)
			}
		}
		cfg.Confirm = func(done func(bool)) {
			c.node.Confirm([]replication.GroupID{{Topic: topic, Partition: number}}, func(leads []bool) { done(leads[0]) })
		}
		// Other replicas may be intact. One of them leads when the damage of this one is
		// confirmed.
		cfg.Damaged = func() { c.node.Doubt(topic, number) }
		if kind.Call != nil {
			cfg.Call = func(call any) { kind.Call(number, replica, call) }
		}
		cfg.Logger = c.host.Log.With("coordinator", fmt.Sprintf("%s-%d", kind.Topic, number))
		return cfg
	})
	return c
}

// Run keeps a shard for each replica of the topic on this node, until the server closes.
func (c *Runner[M]) Run() {
	defer c.Shards.Close()
	var seen *cluster.Image
	for {
		wake := c.node.Changed()
		if image := c.node.Image(); image != seen {
			seen = image
			if c.kind.Changed != nil {
				c.kind.Changed(image)
			}
		}
		c.place(seen)
		for _, s := range c.Shards.All() {
			s.Wake() // its replica may have started or stopped leading
		}
		select {
		case <-wake:
		case <-c.host.Stopping():
			return
		}
	}
}

// place starts shards for new replicas, and stops those of replicas that were removed.
func (c *Runner[M]) place(image *cluster.Image) {
	t := image.Topic(c.kind.Topic)
	if t == nil {
		c.Shards.Place(cluster.TopicID{}, nil)
		return
	}
	replicas := make([]shard.Replica, len(t.Partitions))
	for i := range replicas {
		if r, err := c.node.Replica(t.ID, int32(i)); err == nil {
			replicas[i] = r
		}
	}
	c.Shards.Place(t.ID, replicas)
}

// CoordinatorOf returns the node that coordinates what the key names. If the topic is
// missing, it is created.
func (c *Runner[M]) CoordinatorOf(ctx context.Context, key string) (*cluster.Node, error) {
	t, err := c.EnsureTopic(ctx)
	if err != nil {
		return nil, err
	}
	id, err := c.AwaitLeader(ctx, t, shard.PartitionOf(key, len(t.Partitions)))
	if err != nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "%v", err)
	}
	if n := c.node.Image().Node(id); n != nil {
		return n, nil
	}
	return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "the coordinator is not known yet: its partition of %s has no leader", c.kind.Topic)
}

// activeWait is how long FindCoordinator waits until this node's coordinator takes
// requests, or until another node leads. Otherwise a client that is sent here would have to
// come again.
const activeWait = 3 * time.Second

// AwaitLeader returns the node that leads a partition of the topic.
func (c *Runner[M]) AwaitLeader(ctx context.Context, t *cluster.Topic, number int) (int32, error) {
	ctx, cancel := context.WithTimeout(ctx, activeWait)
	defer cancel()
	for {
		changed, begun := c.node.Changed(), c.begins()
		id, _, err := c.host.LeaderToAsk(t, int32(number))
		if err != nil || id != c.node.NodeID() || c.Leads(number) || ctx.Err() != nil {
			return id, err
		}
		select {
		case <-changed:
		case <-begun:
		case <-ctx.Done():
		case <-c.host.Stopping():
			cancel()
		}
	}
}

// Leads reports whether this node's coordinator takes requests.
func (c *Runner[M]) Leads(number int) bool {
	s := c.Shards.At(number)
	return s != nil && s.Leads()
}

// Loading reports whether this node leads a partition whose coordinator takes no requests yet.
func (c *Runner[M]) Loading() bool {
	n := c.node
	topic := n.Image().Topic(c.kind.Topic)
	for i := 0; topic != nil && i < len(topic.Partitions); i++ {
		if n.Leader(topic.ID, int32(i)).Node == n.NodeID() && !c.Leads(i) {
			return true
		}
	}
	return false
}

// begins returns a channel that is closed when a machine begins to take requests.
func (c *Runner[M]) begins() <-chan struct{} {
	c.begun.Lock()
	defer c.begun.Unlock()
	return c.begun.wake
}

// began wakes everybody who waits for a machine.
func (c *Runner[M]) began() {
	c.begun.Lock()
	defer c.begun.Unlock()
	close(c.begun.wake)
	c.begun.wake = make(chan struct{})
}

// EnsureTopic returns the coordinators' topic. If it is missing, it is created.
func (c *Runner[M]) EnsureTopic(ctx context.Context) (*cluster.Topic, error) {
	if t := c.node.Image().Topic(c.kind.Topic); t != nil {
		return t, nil
	}
	c.making.Lock()
	defer c.making.Unlock()
	if t := c.node.Image().Topic(c.kind.Topic); t != nil {
		return t, nil
	}
	nodes := c.host.ExpectedNodes(c.node.Image())
	spec := c.kind.Create(c.host.Settings())
	spec.Name, spec.Internal = c.kind.Topic, true
	if spec.Partitions < 0 {
		spec.Partitions = int32(nodes)
	}
	spec.ReplicationFactor = int16(min(int(spec.ReplicationFactor), nodes))
	spec.Configs["max.message.bytes"] = strconv.Itoa(c.kind.MaxBatchBytes)
	t, err := c.host.CreateInternal(ctx, spec)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		t, err = c.node.Image().Topic(c.kind.Topic), nil
	}
	if t == nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "%s cannot be created: %v", c.kind.Topic, err)
	}
	return t, nil
}
