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
	// Entry is a snapshot of a queue's metadata.
	Entry = catalog.Entry
	// Name is a queue's name in a gateway's protocol.
	Name = catalog.Name
)

// Queue returns a queue, or the zero Entry.
func (d Definitions) Queue(q Queue) Entry { return catalog.LookUp(d.image, q) }

// Named returns the queue with the given name, or the zero Entry if the queue or its topic does not exist.
func (d Definitions) Named(n Name) Entry { return catalog.LookUpName(d.image, n) }

// Free returns the topic and the group for a new queue with a name.
func (d Definitions) Free(n Name) Queue { return n.Free(d.image) }

// NameOf returns the Name that maps to a topic. The topic need not exist.
func (d Definitions) NameOf(topic string) (Name, bool) { return catalog.NameOf(d.image, topic) }

// Queues yields the queues ordered by topic and group, starting at first.
func (d Definitions) Queues(first Queue) iter.Seq[Entry] { return catalog.From(d.image, first) }

// NumQueues returns how many queues have an entry.
func (d Definitions) NumQueues() int { return d.image.NumQueues() }

// Current returns this snapshot's version of e, or the zero Entry if the queue or its topic has been deleted or recreated.
func (d Definitions) Current(e Entry) Entry {
	if now := d.Queue(e.Key()); now.Works() && now.ID == e.ID && now.Log.ID == e.Log.ID {
		return now
	}
	return Entry{}
}

// WithTarget yields the queues whose dead-letter target is name.
func (d Definitions) WithTarget(name string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		if !d.image.QueuesComplete() { // the index misses old queues that have no entry yet
			d.Queues(Queue{})(func(e Entry) bool { return e.DeadLetterTarget() != name || yield(e) })
			return
		}
		d.image.QueuesWithTarget(name)(func(q *cluster.Queue) bool { return yield(catalog.Of(d.image, q)) })
	}
}

// GoneSince returns the queues that have been deleted, or have lost their topic, since the snapshot earlier.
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

// CatchUpWith is CatchUp for a gateway that has failed to find a name. Afterwards, Definitions also includes a
// queue that a Kafka consumer has just created by joining its group.
func (s *Service) CatchUpWith(ctx context.Context, n Name) error {
	q, hasGroup := n.WithGroup()
	if !hasGroup || checkNames(q) != nil {
		q = n.Queue()
	}
	_, _, err := s.queues.Find(ctx, q)
	return classify(err, Unavailable)
}

// Find looks up a queue in up-to-date metadata, if the caller may describe it. The queue's topic may have been deleted.
func (s *Service) Find(ctx context.Context, c Caller, q Queue) (Entry, error) {
	if err := checkNames(q); err != nil {
		return Entry{}, err
	}
	if err := s.Allow(c, Need{OpCount, q}); err != nil {
		return Entry{}, err
	}
	e, image, err := s.queues.Find(ctx, q)
	if err == nil && e.Queue == nil {
		return e, s.missing(c, image, q)
	}
	return e, classify(err, Unavailable)
}

// missing returns the error of noQueue, with suggestions for queues that the caller may have meant.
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

// resolveQueue resolves a queue for a call about its jobs. It asks other nodes only if the queue or its topic is
// missing from the local metadata.
func (s *Service) resolveQueue(ctx context.Context, q Queue) (lease.Queue, error) {
	e := s.Definitions().Queue(q)
	if !e.Works() {
		var err error
		if e, _, err = s.queues.Find(ctx, q); err != nil {
			return lease.Queue{}, errorf(Unavailable, "look for %s: %v; try again", q, err)
		}
	}
	if !e.Works() {
		return lease.Queue{}, noQueue(q)
	}
	return lease.Queue{Topic: e.Log, Group: q.Group, ID: e.ReceiptID()}, nil
}
