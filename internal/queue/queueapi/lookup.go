package queueapi

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/lease"
)

type (
	// Entry is a queue as it was at one moment.
	Entry = catalog.Entry
	// Name is what another protocol calls a queue.
	Name = catalog.Name
)

// Queue returns a queue, or the zero Entry.
func (d Definitions) Queue(q Queue) Entry { return catalog.LookUp(d.image, q) }

// Named returns the queue with a name if it works, or else the zero Entry.
func (d Definitions) Named(n Name) Entry { return catalog.LookUpName(d.image, n) }

// Free returns the topic and the group for a new queue with a name.
func (d Definitions) Free(n Name) Queue { return n.Free(d.image) }

// NameOf returns the name that has this topic, which need not exist.
func (d Definitions) NameOf(topic string) (Name, bool) { return catalog.NameOf(d.image, topic) }

// Queues walks the queues from one on, by topic and then by group.
func (d Definitions) Queues(first Queue) iter.Seq[Entry] { return catalog.From(d.image, first) }

// NumQueues returns how many queues have an entry.
func (d Definitions) NumQueues() int { return d.image.NumQueues() }

// Current returns the present version of a queue that works, or else the zero Entry.
func (d Definitions) Current(e Entry) Entry {
	if now := d.Queue(e.Key()); now.Works() && now.ID == e.ID && now.Log.ID == e.Log.ID {
		return now
	}
	return Entry{}
}

// WithTarget walks the queues whose dead letters go to a name.
func (d Definitions) WithTarget(name string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		if !d.image.QueuesComplete() { // only entries have an index
			d.Queues(Queue{})(func(e Entry) bool { return e.DeadLetterTarget() != name || yield(e) })
			return
		}
		d.image.QueuesWithTarget(name)(func(q *cluster.Queue) bool { return yield(catalog.Of(d.image, q)) })
	}
}

// GoneSince returns the entries that worked earlier, and have since been deleted or have lost their topic.
func (d Definitions) GoneSince(earlier Definitions) (gone []Entry) {
	for was, is := range d.image.QueuesChangedSince(earlier.image) {
		if e := catalog.Of(earlier.image, was); is == nil && e.Works() {
			gone = append(gone, e)
		}
	}
	for was := range d.image.TopicsChangedSince(earlier.image) {
		if was != nil && d.image.TopicByID(was.ID) == nil {
			for q := range earlier.image.QueuesOfTopic(was.Name) {
				gone = append(gone, Entry{Queue: q, Log: was})
			}
		}
	}
	return gone
}

// CatchUpWith is CatchUp for a gateway that has not found a name. After it, Definitions also has the queue
// of a group that has just joined in Kafka's way.
func (s *Service) CatchUpWith(ctx context.Context, n Name) error {
	q, hasGroup := n.WithGroup()
	if !hasGroup || checkNames(q) != nil {
		q = n.Queue()
	}
	_, _, err := inner(s).Find(ctx, q)
	return classify(err, Unavailable)
}

// Find returns a queue as it is now on all nodes, if the caller may describe it. It may be without its topic.
func (s *Service) Find(ctx context.Context, c Caller, q Queue) (Entry, error) {
	if err := checkNames(q); err != nil {
		return Entry{}, err
	}
	if err := s.Allow(c, Need{OpCount, q}); err != nil {
		return Entry{}, err
	}
	e, image, err := inner(s).Find(ctx, q)
	if err == nil && e.Queue == nil {
		return e, s.missing(c, image, q)
	}
	return e, classify(err, Unavailable)
}

// missing is noQueue with the queues that the caller may have meant.
func (s *Service) missing(c Caller, image *cluster.Image, q Queue) error {
	const mostShown = 10
	err := ErrorOf(noQueue(q), NotFound)
	var names []string
	for _, other := range slices.AppendSeq(slices.Collect(image.QueuesOfGroup(q.Group)), image.QueuesOfTopic(q.Topic)) {
		if key := Queue(other.QueueKey); len(names) < mostShown && s.May(c, Need{OpCount, key}) {
			err.Others, names = append(err.Others, key), append(names, key.String())
		}
	}
	if names != nil {
		err.Text = fmt.Sprintf("there is no %s; there is %s", q, strings.Join(names, ", "))
	}
	return err
}

// working returns a queue for a call about its jobs. It waits for other nodes only if this one knows none.
func (s *Service) working(ctx context.Context, q Queue) (lease.Queue, error) {
	e := s.Definitions().Queue(q)
	if !e.Works() {
		var err error
		if e, _, err = inner(s).Find(ctx, q); err != nil {
			return lease.Queue{}, errorf(Unavailable, "look for %s: %v; try again", q, err)
		}
	}
	if !e.Works() {
		return lease.Queue{}, noQueue(q)
	}
	return lease.Queue{Topic: e.Log, Group: q.Group, ID: e.ReceiptID()}, nil
}
