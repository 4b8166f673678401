package deadletter

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Node is what a Writer needs from the process as a member of the cluster.
type Node interface {
	Image() *cluster.Image
	NodeID() int32
	Configs() configs.BrokerConfig
	Leader(topic [16]byte, partition int32) node.Leadership
	AllocateProducerID(ctx context.Context) (int64, error)
}

// Writer writes dead letters to the leaders of their partitions (sharehub.DeadLetters).
type Writer struct {
	host  *host.Host
	node  Node
	peers *peercall.Peers
	group func(share.Key) configs.ShareGroupConfig

	router atomic.Pointer[Router]
}

// New returns a Writer, which also answers the Writers of other nodes. group returns the configs
// of a share partition's queue.
func New(h *host.Host, n Node, peers *peercall.Peers, group func(share.Key) configs.ShareGroupConfig) *Writer {
	w := &Writer{host: h, node: n, peers: peers, group: group}
	peers.Handle(w.answerPeer, peercall.LastDeadLetter, peercall.WriteDeadLetters, peercall.DeadLetterOrigins)
	return w
}

// Place finds the group's dead-letter topic. If it is missing, it is created, if that is
// allowed. The checks have the same order as Kafka's.
func (w *Writer) Place(ctx context.Context, k share.Key) (sharehub.Place, error) {
	image := w.node.Image()
	source, err := host.TopicByID(image, k.Topic)
	if err != nil {
		return sharehub.Place{}, err
	}
	group, set := w.group(k), w.host.Settings().Share
	name := group.DeadLetterTopic
	t, from := image.Topic(name), sharehub.Place{Source: source.Name, Copy: group.CopyDeadLetters, Queue: group.DeadLettersTo != "topic"}
	from.Ancestry = catalog.Ancestry(image, source.Name)
	switch {
	case name == "":
		return sharehub.Place{}, errors.New("the group has no dead-letter topic any more: set its config errors.deadletterqueue.topic.name")
	case group.DeadLettersTo == "router":
		return w.placeRouted(ctx, k, name, from)
	case name == source.Name:
		return sharehub.Place{}, fmt.Errorf("topic %q cannot hold its own dead letters: the group would read them again", name)
	case from.Queue:
		return w.placeInQueue(k, name, from)
	case t != nil && !w.takes(t):
		return sharehub.Place{}, fmt.Errorf("topic %q takes no dead letters: set its config errors.deadletterqueue.group.enable to true", name)
	case !strings.HasPrefix(name, set.DeadLetterPrefix):
		return sharehub.Place{}, fmt.Errorf("topic %q does not begin with %q, as the brokers' errors.deadletterqueue.topic.name.prefix asks", name, set.DeadLetterPrefix)
	case t == nil && !set.CreateDeadLetters:
		return sharehub.Place{}, fmt.Errorf("topic %q does not exist: create it with the config errors.deadletterqueue.group.enable=true", name)
	case t == nil:
		spec := cluster.TopicSpec{
			Name: name, Partitions: -1, ReplicationFactor: -1,
			Configs: map[string]string{setting.TakesDeadLetters: "true"},
		}
		if t, err = w.host.CreateTopic(ctx, spec); err != nil {
			return sharehub.Place{}, fmt.Errorf("create topic %q: %w", name, err)
		}
	}
	return placeIn(t, k, from), nil
}

func (w *Writer) takes(t *cluster.Topic) bool {
	c, _ := configs.EffectiveTopic(w.node.Configs(), t.Configs) // an invalid value counts as not set
	return c.DeadLetters && !t.Internal
}

// NewProducer returns a producer that has written nothing yet.
func (w *Writer) NewProducer(ctx context.Context, p sharehub.Place) (share.Producer, error) {
	end, err := peercall.AwaitLeader(ctx, w.peers, peercall.HighWatermark, peercall.Key{Topic: p.Topic, Partition: p.Partition})
	if err != nil {
		return share.Producer{}, err
	}
	id, err := w.node.AllocateProducerID(ctx)
	return share.Producer{ID: id, Topic: p.Topic, Partition: p.Partition, From: end.HighWatermark}, err
}

// Last asks for the last record that a producer has written.
func (w *Writer) Last(ctx context.Context, p share.Producer) (int32, error) {
	if deleted, err := w.host.TopicDeleted(ctx, p.Topic); deleted || err != nil {
		return -1, err
	}
	last, err := w.askNumber(ctx, request{call: peercall.LastDeadLetter, producer: p})
	return int32(last), err
}

// Origins asks which records the dead letters of a producer are of.
func (w *Writer) Origins(ctx context.Context, p share.Producer, sequence int32) ([]sharehub.Origin, error) {
	return decodeOrigins(w.ask(ctx, request{peercall.DeadLetterOrigins, p, binary.BigEndian.AppendUint32(nil, uint32(sequence))}))
}

// Write appends a batch.
func (w *Writer) Write(ctx context.Context, p share.Producer, batch []byte) (int64, error) {
	return w.askNumber(ctx, request{peercall.WriteDeadLetters, p, batch})
}
