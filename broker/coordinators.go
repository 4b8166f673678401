package broker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// coordinators has this node's coordinators of one kind. There is a machine for each
// partition of their topic of which the node has a replica. The leader of a partition
// coordinates everything whose key belongs to that partition.
type coordinators[M shard.Machine] struct {
	srv    *Server
	kind   coordinatorKind[M]
	shards *shard.Set[M]
	making lock.Mutex // held while the topic is created

	begun struct {
		sync.Mutex
		wake chan struct{} // closed and replaced when a machine begins to step
	}
}

// coordinatorKind describes what differs between kinds of coordinators.
type coordinatorKind[M shard.Machine] struct {
	topic string

	maxBatchBytes int // of the topic

	// create says how the topic is created: partitions, replicas, and configs besides
	// max.message.bytes. If there are fewer nodes than replicas, it gets fewer replicas.
	create func(*configs.Settings) cluster.TopicSpec

	// shard describes the shard of a partition: the machine, what it keeps and its metrics.
	// Everything else is the same for all kinds.
	shard func() shard.Config[M]

	// changed, if not nil, is called with new metadata before shards that use it are made.
	changed func(*cluster.Image)

	// began, if not nil, is called when the machine of a partition begins to take requests.
	// It must not block, and not call the machine.
	began func(number int32)

	// call carries out what the machine of a partition asked for with Effects.Call. It
	// must not block. It may be nil.
	call func(number int32, replica shard.Replica, call any)
}

func newCoordinators[M shard.Machine](s *Server, kind coordinatorKind[M]) *coordinators[M] {
	c := &coordinators[M]{srv: s, kind: kind}
	c.begun.wake = make(chan struct{})
	c.shards = shard.NewSet(func(topic [16]byte, number int32, replica shard.Replica) shard.Config[M] {
		cfg := kind.shard()
		cfg.Replica, cfg.MaxBatchBytes = replica, kind.maxBatchBytes
		cfg.Began = func() {
			c.began()
			if kind.began != nil {
				kind.began(number)
			}
		}
		cfg.Confirm = func(done func(bool)) {
			s.confirm([]replication.GroupID{{Topic: topic, Partition: number}}, func(leads []bool) { done(leads[0]) })
		}
		// Other replicas may be intact. One of them leads when the damage of this one is
		// confirmed.
		cfg.Damaged = func() { s.node.Doubt(topic, number) }
		if kind.call != nil {
			cfg.Call = func(call any) { kind.call(number, replica, call) }
		}
		cfg.Logger = s.log.With("coordinator", fmt.Sprintf("%s-%d", kind.topic, number))
		return cfg
	})
	return c
}

// run keeps a shard for each replica of the topic on this node, until the server closes.
func (c *coordinators[M]) run() {
	defer c.shards.Close()
	var seen *cluster.Image
	for {
		wake := c.srv.node.Changed()
		if image := c.srv.node.Image(); image != seen {
			seen = image
			if c.kind.changed != nil {
				c.kind.changed(image)
			}
		}
		c.place(seen)
		for _, s := range c.shards.All() {
			s.Wake() // its replica may have started or stopped leading
		}
		select {
		case <-wake:
		case <-c.srv.stopped:
			return
		}
	}
}

// place starts shards for new replicas, and stops those of replicas that were removed.
func (c *coordinators[M]) place(image *cluster.Image) {
	t := image.Topic(c.kind.topic)
	if t == nil {
		c.shards.Place(cluster.TopicID{}, nil)
		return
	}
	replicas := make([]shard.Replica, len(t.Partitions))
	for i := range replicas {
		if r, err := c.srv.node.Replica(t.ID, int32(i)); err == nil {
			replicas[i] = r
		}
	}
	c.shards.Place(t.ID, replicas)
}

// coordinatorOf returns the node that coordinates what the key names. If the topic is
// missing, it is created.
func (c *coordinators[M]) coordinatorOf(ctx context.Context, key string) (*cluster.Node, error) {
	t, err := c.ensureTopic(ctx)
	if err != nil {
		return nil, err
	}
	id, err := c.awaitLeader(ctx, t, shard.PartitionOf(key, len(t.Partitions)))
	if err != nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "%v", err)
	}
	if n := c.srv.node.Image().Node(id); n != nil {
		return n, nil
	}
	return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "the coordinator is not known yet: its partition of %s has no leader", c.kind.topic)
}

// activeWait is how long FindCoordinator waits until this node's coordinator takes
// requests, or until another node leads. Otherwise a client that is sent here would have to
// come again.
const activeWait = 3 * time.Second

// awaitLeader returns the node that leads a partition of the topic.
func (c *coordinators[M]) awaitLeader(ctx context.Context, t *cluster.Topic, number int) (int32, error) {
	ctx, cancel := context.WithTimeout(ctx, activeWait)
	defer cancel()
	for {
		changed, begun := c.srv.node.Changed(), c.begins()
		id, _, err := c.srv.leader(t, int32(number))
		if err != nil || id != c.srv.node.NodeID() || c.leads(number) || ctx.Err() != nil {
			return id, err
		}
		select {
		case <-changed:
		case <-begun:
		case <-ctx.Done():
		case <-c.srv.stopped:
			cancel()
		}
	}
}

// leads reports whether this node's coordinator takes requests.
func (c *coordinators[M]) leads(number int) bool {
	s := c.shards.At(number)
	return s != nil && s.Leads()
}

// begins returns a channel that is closed when a machine begins to take requests.
func (c *coordinators[M]) begins() <-chan struct{} {
	c.begun.Lock()
	defer c.begun.Unlock()
	return c.begun.wake
}

// began wakes everybody who waits for a machine.
func (c *coordinators[M]) began() {
	c.begun.Lock()
	defer c.begun.Unlock()
	close(c.begun.wake)
	c.begun.wake = make(chan struct{})
}

// formsWithin is how long other nodes may take to join after this one has begun to serve.
// Clients may come earlier. If the topic were created then, it would have too few replicas
// for ever.
const formsWithin = time.Minute

// ensureTopic returns the coordinators' topic. If it is missing, it is created.
func (c *coordinators[M]) ensureTopic(ctx context.Context) (*cluster.Topic, error) {
	if t := c.srv.node.Image().Topic(c.kind.topic); t != nil {
		return t, nil
	}
	c.making.Lock()
	defer c.making.Unlock()
	if t := c.srv.node.Image().Topic(c.kind.topic); t != nil {
		return t, nil
	}
	set, image := c.srv.settings(), c.srv.node.Image()
	nodes := len(image.Nodes())
	if time.Now().Before(c.srv.formed) {
		nodes = max(nodes, len(set.ClusterSeeds))
	}
	spec := c.kind.create(set)
	spec.Name, spec.Internal = c.kind.topic, true
	if spec.Partitions < 0 {
		spec.Partitions = int32(nodes)
	}
	spec.ReplicationFactor = int16(min(int(spec.ReplicationFactor), nodes))
	spec.Configs["max.message.bytes"] = strconv.Itoa(c.kind.maxBatchBytes)
	t, err := c.srv.createInternal(ctx, spec)
	if errors.Is(err, kerr.TopicAlreadyExists) {
		t, err = c.srv.node.Image().Topic(c.kind.topic), nil
	}
	if t == nil {
		return nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "%s cannot be created: %v", c.kind.topic, err)
	}
	return t, nil
}
