package cluster

import (
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/tree"
)

func (c *Together) encodeBody(w *writer) {
	w.uint(c.ID)
	w.count(len(c.Steps))
	for _, step := range c.Steps {
		w.byte(byte(step.kind()))
		step.encodeBody(w)
	}
}

func (c *Together) decodeBody(r *reader, version byte) {
	c.ID = r.Uvarint()
	for range r.count(2) {
		kind := commandKind(r.Uint8())
		step := newCommand(kind)
		if step == nil || kind == kindTogether {
			r.Fail(fmt.Errorf("a step is of kind %d", kind))
			return
		}
		step.decodeBody(r, version)
		c.Steps = append(c.Steps, step)
	}
}

func (c *Unchanged) encodeBody(w *writer) {
	w.bool(c.IsTopic)
	w.string(c.Name)
	w.uint(c.Fingerprint)
}

func (c *Unchanged) decodeBody(r *reader, _ byte) {
	c.IsTopic, c.Name, c.Fingerprint = r.bool(), r.string(), r.Uvarint()
}

func (c *CreateQueue) encodeBody(w *writer)         { w.queue(&c.Queue) }
func (c *CreateQueue) decodeBody(r *reader, _ byte) { c.Queue = *r.queue() }

func (c *ChangeQueue) encodeBody(w *writer) {
	w.uint(c.ID)
	w.uint(c.Version)
	w.ops(c.Ops)
	w.bool(c.Closing)
	w.bool(c.Sealed)
	w.bool(c.MoveIn)
}

func (c *ChangeQueue) decodeBody(r *reader, _ byte) {
	c.ID, c.Version, c.Ops, c.Closing, c.Sealed = r.Uvarint(), r.Uvarint(), r.ops(), r.bool(), r.bool()
	c.MoveIn = r.bool()
}

func (c *DeleteQueue) encodeBody(w *writer) {
	w.uint(c.ID)
	w.uint(c.Version)
	w.bool(c.KeepGroup)
}

func (c *DeleteQueue) decodeBody(r *reader, _ byte) {
	c.ID, c.Version, c.KeepGroup = r.Uvarint(), r.Uvarint(), r.bool()
}

func (c *QueuePurged) encodeBody(w *writer)         { w.string(c.Group); w.uint(c.ID) }
func (c *QueuePurged) decodeBody(r *reader, _ byte) { c.Group, c.ID = r.string(), r.Uvarint() }

func (c *QueuesBackfilled) encodeBody(w *writer)         { w.int(int64(c.Partition)) }
func (c *QueuesBackfilled) decodeBody(r *reader, _ byte) { c.Partition = r.int32() }

func (w *writer) queue(q *Queue) {
	w.uint(q.ID)
	w.uint(q.Version)
	for _, text := range []string{q.Topic, q.Group, q.VirtualHost, q.Name} {
		w.string(text)
	}
	w.id(q.TopicID)
	w.count(len(q.Start))
	for _, offset := range q.Start {
		w.int(offset)
	}
	w.count(len(q.StartEpochs))
	for _, epoch := range q.StartEpochs {
		w.int(int64(epoch))
	}
	w.stringMap(q.Configs)
	for _, flag := range []bool{q.OwnsTopic, q.Adopted, q.HoldsDeadLetters, q.Closing, q.Sealed} {
		w.bool(flag)
	}
}

func (r *reader) queue() *Queue {
	q := &Queue{ID: r.Uvarint(), Version: r.Uvarint()}
	q.Topic, q.Group, q.VirtualHost, q.Name, q.TopicID = r.string(), r.string(), r.string(), r.string(), r.UUID()
	for range r.count(1) {
		q.Start = append(q.Start, r.Varint())
	}
	for range r.count(1) {
		q.StartEpochs = append(q.StartEpochs, r.int32())
	}
	q.Configs = r.stringMap()
	q.OwnsTopic, q.Adopted, q.HoldsDeadLetters, q.Closing, q.Sealed = r.bool(), r.bool(), r.bool(), r.bool(), r.bool()
	return q
}

func (s *queueSet) isEmpty() bool {
	return tree.Len(s.byID)+tree.Len(s.tombstones)+tree.Len(s.purges)+len(s.backfill) == 0
}

func (s *queueSet) write(w *writer) {
	w.count(tree.Len(s.byID))
	for _, q := range tree.All(s.byID) {
		w.queue(q)
	}
	w.count(tree.Len(s.tombstones))
	for _, gone := range tree.All(s.tombstones) {
		w.uint(gone.ID)
		w.string(gone.Topic)
		w.string(gone.Group)
		w.id(gone.TopicID)
		w.bool(gone.KeepGroup)
	}
	w.count(tree.Len(s.purges))
	for slot, purges := range tree.All(s.purges) {
		w.byte(slot)
		w.uint(purges)
	}
	w.nodes(s.backfill)
}

func (r *reader) queues(i *Image) {
	s := &i.queues
	for range r.count(29) {
		q := r.queue()
		if r.Err == nil && (i.QueueByID(q.ID) != nil || i.Queue(q.QueueKey) != nil) {
			r.Fail(errors.New("two queues collide"))
		}
		if r.Err != nil {
			return
		}
		s.put(q)
	}
	for range r.count(20) {
		gone := &DeletedQueue{r.Uvarint(), QueueKey{r.string(), r.string()}, r.UUID(), r.bool()}
		s.tombstones = tree.With(s.tombstones, namedID{gone.Group, gone.ID}, gone)
	}
	for range r.count(2) {
		s.purges = tree.With(s.purges, r.Uint8(), r.Uvarint())
	}
	s.backfill = r.nodes()
}
