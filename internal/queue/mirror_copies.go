package queue

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// This is what the target of a mirror does with the copied states of queues: it keeps them until the promotion, which
// makes them the queues' own.

const (
	// copyPartBytes is how much of a copy is read or saved at a time.
	copyPartBytes = 64 << 10
	// leastCopiedWindow keeps copied ids until the mirror has reported their queue's settings.
	leastCopiedWindow = 10 * time.Minute
	// trimAfterFailover is how long a full queue drops no jobs after a promotion. The jobs that the source finished
	// last may have come back, and would push out an older one that is really open.
	trimAfterFailover = 10 * time.Minute
)

// AdoptCopies is Rewind for a promotion. A partition gets its copied state, and begins at its offset only if it has none.
func (s *Service) AdoptCopies(ctx context.Context, keys []share.Key, offset func(i int) int64) []error {
	if !s.CopiesStates() {
		return s.Rewind(ctx, keys, offset)
	}
	return s.rewindBy(ctx, peercall.AdoptCopy, keys, offset)
}

func (s *Service) answerAdoptCopy(ctx context.Context, req peercall.RewindRequest, r node.Replica) (none peercall.RedriveAnswer, _ error) {
	k := share.Key(req.Key)
	epoch := r.LeaderEpoch()
	copied, err := s.readCopy(ctx, k)
	switch {
	case err != nil:
		return none, err
	case !s.node.Image().IsMirror(s.topicName(k.Topic)):
		return refusing(r, protocol.Errorf(kerr.PolicyViolation, "the topic has already been promoted"))
	case copied == nil:
		return s.answerRewind(ctx, req, r)
	}
	if cut, ahead := copied.Cut(r.HighWatermark()); ahead {
		copied.Apply(cut)
	}
	copied.Apply(share.State{Start: max(copied.FirstOpen(), r.LogStartOffset())})
	if err := s.replaceState(ctx, k, epoch, copied); err != nil {
		return none, err
	}
	s.loadAfterRewind(ctx, k, r)
	return refusing(r, nil)
}

// readCopy returns the copied state of a share partition, or nil.
func (s *Service) readCopy(ctx context.Context, k share.Key) (*share.Stored, error) {
	copied := &share.Stored{Pages: s.Store.pages}
	op := mirrorwire.QueueOp{Topic: k.Topic, Group: k.Group, Partition: k.Partition, ReadState: &mirrorwire.ReadState{Copy: true}}
	for {
		result, err := s.MirrorOp(ctx, &op, copyPartBytes)
		if result.Failure != nil {
			err = result.Failure
		}
		if err != nil || result.Version == 0 {
			return nil, err
		}
		if err := copied.AddChunks(result.Chunks); err != nil || result.Next == 0 {
			return copied, err
		}
		op.ReadState.From = result.Next
	}
}

// removeCopies deletes the copied states of topics that have been promoted or deleted.
func (s *Service) removeCopies(ctx context.Context) {
	inUse := func(k share.Key) bool { return s.node.Image().IsMirror(s.topicName(k.Topic)) }
	var keys []share.Key
	for _, one := range s.Store.Shards.All() {
		one.View(func(m *sharestate.Machine) { keys = slices.AppendSeq(keys, m.Copies) })
	}
	if keys = slices.DeleteFunc(keys, inUse); len(keys) == 0 {
		return
	}
	if _, err := s.host.CurrentImage(ctx); err == nil { // a mirror may be new, and not known here yet
		wait.Each(slices.DeleteFunc(keys, inUse), askedTogether, func(k share.Key) error { return s.Store.Delete(ctx, k) })
	}
}

// dedupWindow returns how long the ids of a queue are kept. On a mirror that is the longer of its windows in both clusters.
func (s *Service) dedupWindow(group string, topic cluster.TopicID) time.Duration {
	image := s.node.Image()
	name := s.topicName(topic)
	if !image.IsMirror(name) {
		return units.Millis(s.configOf(share.Key{Group: group, Topic: topic}).DedupMillis)
	}
	var millis int64
	if e := catalog.OnTopic(image, topic, group); e.Works() {
		millis = s.Effective(e.Key(), e.Configs).Share.DedupMillis
	}
	state, _ := catalog.MirrorState(image, name)
	for _, q := range state.Progress.Queues {
		if q.Group == group {
			atSource, _ := effectiveUnder(s.node.Configs(), s.host.Settings(), q.Configs) // invalid ones count as not set
			millis = max(millis, atSource.Share.DedupMillis)
		}
	}
	return max(units.Millis(millis), leastCopiedWindow)
}

// trimFromMillis returns share.Config.TrimFromMillis for the queues of a topic.
func trimFromMillis(image *cluster.Image, topic string) int64 {
	state, _ := catalog.MirrorState(image, topic)
	if !state.Promoted() {
		return 0
	}
	return state.PromotedMillis + trimAfterFailover.Milliseconds()
}
