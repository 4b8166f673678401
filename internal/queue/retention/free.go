package retention

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// The start of a log cannot pass an unfinished job. So in a topic with fanfold.delete.finished, the leader
// of a partition also frees later segments that all groups have finished with:
//
//  1. It notes the attempt, and its leader epoch. From now on a group that moves back or begins ends the attempt.
//  2. It asks all coordinators which groups read the partition, and how far the consumer groups are.
//  3. It loads the state of each share group, which fences earlier leaders, and takes the segments that all
//     have finished. It waits until these states are stored.
//  4. It checks with current metadata that the topic's config and its queues are still the same.
//  5. It proposes the deletion in the epoch of step 1. A group that moves back or begins now waits for the result.
//
// If anything is unknown, nothing is freed.

// mostFreed is how many segments of a partition one round frees. It bounds the size of the log's entry.
const mostFreed = 10_000

// freedTogether is in how many partitions a round frees segments at a time.
const freedTogether = 64

// freeing is one attempt to free segments of a partition.
type freeing struct {
	id       replication.GroupID
	replica  *partition.Partition
	epoch    int32
	segments []log.SegmentInfo // that may be freed, as far as is known yet

	proposed bool          // Retention.mu guards it
	decided  chan struct{} // closed when the proposal is applied, or has failed
}

// keepFrom takes the segments with records from an offset on out of the attempt.
func (f *freeing) keepFrom(offset int64) {
	f.segments = slices.DeleteFunc(f.segments, func(s log.SegmentInfo) bool { return s.EndOffset > offset })
}

// freeFinished makes one round over the partitions that this node leads.
func (r *Retention) freeFinished() {
	if r.node.Image().Hold() == cluster.HoldAll {
		return
	}
	ctx, cancel := context.WithTimeout(r.host.UntilStop(), Interval)
	defer cancel()
	attempts := r.beginFreeings()
	defer r.endFreeings()
	if len(attempts) == 0 {
		return
	}
	image, err := r.host.CurrentImage(ctx)
	if err != nil {
		return
	}
	readers := r.askReaders(ctx, image, attempts)
	wait.Each(attempts, freedTogether, func(f *freeing) error { return r.free(ctx, f, image, readers) }) // after an error the next round goes on
}

// beginFreeings is step 1 for the partitions in which something may be freed. It asks no other node.
func (r *Retention) beginFreeings() (attempts []*freeing) {
	plan, image := r.known.Load(), r.node.Image()
	if plan == nil || !plan.complete || !image.QueuesComplete() {
		return nil
	}
	for id, at := range plan.positions.of {
		t := image.TopicByID(id.Topic)
		if at.done == math.MaxInt64 || !deletesFinished(t) {
			continue
		}
		replica := r.localPartition(id.Topic, id.Partition)
		if replica == nil || !replica.Serving() {
			continue
		}
		f := &freeing{id: id, replica: replica, epoch: replica.LeaderEpoch(), decided: make(chan struct{})}
		// The segments up to the first unfinished record go with the start of the log.
		f.segments = slices.DeleteFunc(replica.FreeableSegments(), func(s log.SegmentInfo) bool { return s.BaseOffset <= at.done })
		for q := range image.QueuesOfTopic(t.Name) { // most backlogs have nothing to free, and end here
			if p := r.hub.Find(share.Key{Group: q.Group, Topic: id.Topic, Partition: id.Partition}); p != nil && len(f.segments) > 0 {
				f.segments = p.SeeminglyFinished(f.segments)
			}
		}
		if len(f.segments) > 0 {
			r.beginFreeing(f)
			attempts = append(attempts, f)
		}
	}
	return attempts
}

// askReaders is step 2. The positions in its result are only those of consumer groups.
func (r *Retention) askReaders(ctx context.Context, image *cluster.Image, attempts []*freeing) *positions {
	topics := map[cluster.TopicID]bool{}
	request := []byte{byte(peercall.ReadersOfTopics)}
	for _, f := range attempts {
		if !topics[f.id.Topic] {
			topics[f.id.Topic], request = true, append(request, f.id.Topic[:]...)
		}
	}
	all := r.readersHere(image, slices.Collect(maps.Keys(topics)))
	r.askCoordinators(ctx, image, request, all.mergeWithReaders)
	return all
}

// readersHere returns what this node's coordinators know of the groups of some topics.
func (r *Retention) readersHere(image *cluster.Image, topics []cluster.TopicID) *positions {
	w := wanted{finished: map[cluster.TopicID]*cluster.Topic{}, onlyOffsets: true}
	for _, id := range topics {
		if t := image.TopicByID(id); t != nil {
			w.finished[id] = t
		}
	}
	return r.positionsHere(image, &w)
}

// answerReaders answers askReaders of another node. With older metadata it could miss a topic or a partition.
func (r *Retention) answerReaders(request []byte, reply peercall.Reply) {
	var topics []cluster.TopicID
	for id := range slices.Chunk(request[1:], len(cluster.TopicID{})) {
		if len(id) < len(cluster.TopicID{}) {
			reply(nil, peercall.ErrMalformed)
			return
		}
		topics = append(topics, cluster.TopicID(id))
	}
	r.host.Go(func() {
		ctx, cancel := context.WithTimeout(r.host.UntilStop(), Interval)
		defer cancel()
		if image, err := r.host.CurrentImage(ctx); err != nil {
			reply(nil, err)
		} else {
			reply(r.readersHere(image, topics).encodeWithReaders(), nil)
		}
	})
}

var errReadersUnknown = errors.New("it is not known how far all groups of the partition are")

// free is the steps 3 to 5. image is from before the readers were asked for.
func (r *Retention) free(ctx context.Context, f *freeing, image *cluster.Image, readers *positions) error {
	t := image.TopicByID(f.id.Topic)
	if t == nil || !readers.complete(image) {
		return errReadersUnknown
	}
	if at, ok := readers.of[f.id]; ok {
		f.keepFrom(at.done)
	}
	groups := r.shareGroupsOf(t, f.id.Partition, image, readers)
	for _, group := range groups {
		k := share.Key{Group: group, Topic: t.ID, Partition: f.id.Partition}
		if len(f.segments) == 0 || !readers.begun[k] { // a group without a state has finished nothing
			return nil
		}
		p, err := r.queues.Open(ctx, k, f.replica)
		if p == nil {
			return errors.Join(errReadersUnknown, err)
		}
		if f.segments, err = p.FinishedSegments(ctx, f.segments); err != nil {
			return err
		}
	}
	if len(groups) == 0 || len(f.segments) == 0 {
		return nil
	}
	now, err := r.host.CurrentImage(ctx)
	if err != nil || !deletesFinished(now.TopicByID(t.ID)) || !readers.complete(now) || !slices.Equal(queueIDs(now, t), queueIDs(image, t)) {
		return err
	}
	r.propose(f)
	return nil
}

// shareGroupsOf returns the share groups of which the metadata, a coordinator or this leader says that they read a partition.
func (r *Retention) shareGroupsOf(t *cluster.Topic, number int32, image *cluster.Image, readers *positions) []string {
	groups := r.hub.GroupsOf(t.ID, number)
	for q := range image.QueuesOfTopic(t.Name) {
		groups = append(groups, q.Group)
	}
	for reader := range readers.readers {
		if reader.topic == t.Name {
			groups = append(groups, reader.group)
		}
	}
	for k := range readers.begun {
		if k.Topic == t.ID && k.Partition == number {
			groups = append(groups, k.Group)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

func queueIDs(image *cluster.Image, t *cluster.Topic) (ids []uint64) {
	for q := range image.QueuesOfTopic(t.Name) {
		ids = append(ids, q.ID)
	}
	return ids
}

// beginFreeing notes an attempt. It leaves out the records to which a group is moving back already.
func (r *Retention) beginFreeing(f *freeing) {
	r.mu.Lock()
	r.freeings[f.id] = f
	r.mu.Unlock()
	f.keepFrom(r.heldFrom(f.id))
}

// endFreeings forgets the attempts of a round.
func (r *Retention) endFreeings() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.freeings)
}

// propose is step 5, unless the attempt was stopped. It waits for the result, however long that takes: a leader
// that cannot commit steps down.
func (r *Retention) propose(f *freeing) {
	r.mu.Lock()
	stopped := r.freeings[f.id] != f
	f.proposed = !stopped
	r.mu.Unlock()
	if !stopped {
		f.replica.FreeSegments(f.epoch, f.segments[:min(len(f.segments), mostFreed)], func(error) { close(f.decided) })
		r.awaitDecision(f)
	}
}

// StopFreeing is called before a group moves back or begins in a partition. It ends the attempt that is under
// way, or waits for its result if that is too late.
func (r *Retention) StopFreeing(id replication.GroupID) {
	r.mu.Lock()
	f := r.freeings[id]
	tooLate := f != nil && f.proposed
	if !tooLate {
		delete(r.freeings, id)
	}
	r.mu.Unlock()
	if tooLate {
		r.awaitDecision(f)
	}
}

func (r *Retention) awaitDecision(f *freeing) {
	select {
	case <-f.decided:
	case <-r.host.UntilStop().Done():
	}
}
