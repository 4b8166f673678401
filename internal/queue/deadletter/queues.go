package deadletter

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol/record"
)

// Router decides which queues get a dead letter, as an exchange of AMQP does. A group uses it if its
// config fanfold.dead.letters.to is router. Whoever adds a route must check that its user may write to
// the topic, because the broker does not.
type Router interface {
	// Route says where a dead letter of a queue goes. name is the queue's config
	// errors.deadletterqueue.topic.name, and image is the current metadata. Without a topic that exists
	// or a Pass, the dead letter is dropped and counted. After an error it stays with all later ones, and Route is called
	// again. Route must not block. It may keep r's bytes, and replace its headers.
	Route(image *cluster.Image, name string, from queuewire.Queue, r *record.Record) (Routes, error)
}

// Routes is where one dead letter goes.
type Routes struct {
	Topics []string
	// ByKey lets a key choose the partition, as it does for a message that is published.
	ByKey bool
	// Pass, if not nil, hands it to queues that are no topics.
	Pass *sharehub.Pass
}

// SetRouter sets the router of this node. All nodes need the same one.
func (w *Writer) SetRouter(r Router) { w.router.Store(&r) }

// HasRouter reports whether SetRouter was called.
func (w *Writer) HasRouter() bool { return w.router.Load() != nil }

// placeInQueue is Place for a group whose dead letters become jobs of another queue. Kafka's rules
// for the topic's name and configs do not hold. The rights were checked when the queue was named.
func (w *Writer) placeInQueue(k share.Key, name string, from sharehub.Place) (sharehub.Place, error) {
	image := w.node.Image()
	t := image.Topic(name)
	// The next queue on the topic of a deleted one may begin at the end, and would skip them.
	if t == nil || t.Internal || !catalog.FirstOnTopic(image, name).Works() && catalog.WasDeleted(image, queuewire.Queue{Topic: name, Group: name}) {
		return sharehub.Place{}, fmt.Errorf("there is no queue %q: create it with: fanfold queue create %[1]s", name)
	}
	return placeIn(t, k, from), nil
}

// placeRouted is Place for a group whose dead letters go through the router.
func (w *Writer) placeRouted(ctx context.Context, k share.Key, name string, from sharehub.Place) (sharehub.Place, error) {
	router := w.router.Load()
	if router == nil {
		return sharehub.Place{}, fmt.Errorf("this node has no router for %q: change the group's config fanfold.dead.letters.to", name)
	}
	image, err := w.host.CurrentImage(ctx) // dropping a dead letter without a route cannot be taken back
	if err != nil {
		return sharehub.Place{}, err
	}
	source := image.TopicByID(k.Topic)
	if source == nil {
		return sharehub.Place{}, fmt.Errorf("the topic of group %q was deleted", k.Group)
	}
	delays := w.delayQueues(image)
	routed := from
	routed.Name, routed.Fingerprint = name, "router"
	routed.Route = func(r *record.Record) (places []sharehub.Place, pass *sharehub.Pass, err error) {
		routes, err := (*router).Route(image, name, queuewire.Queue{Topic: source.Name, Group: k.Group}, r)
		if err != nil {
			return nil, nil, fmt.Errorf("route through %q: %w", name, err)
		}
		for _, topic := range slices.Compact(slices.Sorted(slices.Values(routes.Topics))) {
			if t := image.Topic(topic); t != nil && !t.Internal {
				place := placeIn(t, k, from)
				place.Delays = delays(topic)
				if routes.ByKey && r.Key != nil {
					place.Partition = int32(kgo.StickyKeyPartitioner(nil).ForTopic(topic).Partition(&kgo.Record{Key: r.Key}, len(t.Partitions)))
				}
				places = append(places, place)
			}
		}
		return places, routes.Pass, nil
	}
	return routed, nil
}

// delayQueues returns a function that recognizes the waiting queue of RabbitMQ's retry pattern: a queue with a time to
// live and a dead-letter exchange. The function caches its results, because it is called for each dead letter.
func (w *Writer) delayQueues(image *cluster.Image) func(topic string) bool {
	known := map[string]bool{}
	return func(topic string) bool {
		if _, ok := known[topic]; !ok {
			c := w.group(share.Key{Group: topic, Topic: image.Topic(topic).ID})
			known[topic] = c.TTLMillis > 0 && c.DeadLettersTo == setting.ToRouter
		}
		return known[topic]
	}
}

// placeIn completes a place with the partition of t that gets the dead letters of a share partition.
func placeIn(t *cluster.Topic, k share.Key, p sharehub.Place) sharehub.Place {
	p.Topic, p.Partition, p.Name = t.ID, k.Partition%int32(len(t.Partitions)), t.Name
	p.Fingerprint = fmt.Sprint(t.ID, t.Configs)
	return p
}
