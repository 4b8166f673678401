package queue

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// AdminWait is how long a request of an administrator may wait for the group's coordinator, the
// Store and the leaders of partitions together.
const AdminWait = 15 * time.Second

// Progress says how far a group is in a partition.
type Progress struct {
	Start       int64 // the first record that it has not finished with; −1: it has not begun to read
	Lag         int64 // records that it has not finished with; −1: it has not begun to read
	LeaderEpoch int32 // in which the state was stored
}

// Progress asks for the state of a share partition and for the end of the partition.
func (s *Service) Progress(ctx context.Context, k share.Key) (Progress, error) {
	end := make(chan int64, 1)
	var unreachable error
	peercall.AskLeader(ctx, s.peers, peercall.HighWatermark, peercall.Key(k), func(a peercall.Watermark, err error) {
		unreachable = err
		end <- a.HighWatermark
	})
	loaded, err := s.Store.Peek(ctx, k)
	last := <-end
	e := catalog.OnTopic(s.node.Image(), k.Topic, k.Group)
	start, known := e.Begins(k.Partition)
	known = known && !e.OnlyJoined() // as in Kafka, such a group has no offset before its first fetch
	if err := errors.Join(err, unreachable); err != nil || !loaded.Known && !known {
		return Progress{Start: -1, Lag: -1}, err
	}
	if loaded.Known {
		start = loaded.State.Start()
	}
	return Progress{start, max(0, last-start-loaded.Finished), loaded.Epoch}, nil
}

// Peek returns what a group does with the records from an offset on, in at most that many runs,
// as queuewire encodes it. The view is empty if the group has not begun with the partition.
func (s *Service) Peek(ctx context.Context, k share.Key, from int64, runs int) ([]byte, error) {
	return s.ListRuns(ctx, k, from, runs, queuewire.WithoutErrors)
}

// ListRuns is Peek with a choice of the runs and their details.
func (s *Service) ListRuns(ctx context.Context, k share.Key, from int64, runs int, listing queuewire.Listing) ([]byte, error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.View, peercall.ViewRequest{Key: peercall.Key(k), From: from, MaxRuns: runs, Listing: int8(listing)})
	return a.View, err
}

// LoadIfBegun makes the leader of a partition load a group's state, if the group has begun to read there.
func (s *Service) LoadIfBegun(ctx context.Context, k share.Key) (begun bool, err error) {
	if at, err := s.Progress(ctx, k); at.Start < 0 {
		return false, err
	}
	_, err = s.Peek(ctx, k, 0, 0)
	return true, err
}

// RoughCount returns the counts of a queue that works, without waiting until its leaders have read all records.
func (s *Service) RoughCount(ctx context.Context, e catalog.Entry) (sum queuewire.Counts, _ error) {
	views := make([]queuewire.View, len(e.Log.Partitions))
	err := eachPartition(e.Log, e.Group, func(k peercall.Key) error {
		if end, err := peercall.AwaitLeader(ctx, s.peers, peercall.HighWatermark, k); end.HighWatermark == 0 {
			return err // it never had a job, so its state need not be loaded
		}
		encoded, err := s.Peek(ctx, share.Key(k), 0, 0)
		if err == nil {
			views[k.Partition], err = queuewire.Decode(encoded)
		}
		return err
	})
	for i := range views {
		sum.Include(&views[i].Counts)
	}
	return sum, err
}

// Purge makes a group give up the records from first to last that are not locked, and returns what the partition's
// leader has counted. Jobs is queuewire.Uncounted if that leader is of an earlier release.
func (s *Service) Purge(ctx context.Context, k share.Key, first, last int64) (queuewire.Purged, error) {
	return s.purge(ctx, peercall.PurgeRequest{Key: peercall.Key(k), First: first, Last: last})
}

// Clear makes a group give up all records, also those that workers have, and forget their ids.
func (s *Service) Clear(ctx context.Context, k share.Key) error {
	_, err := s.purge(ctx, peercall.PurgeRequest{Key: peercall.Key(k), Last: math.MaxInt64, All: true})
	return err
}

// purge does nothing if the group has not begun to read the partition.
func (s *Service) purge(ctx context.Context, req peercall.PurgeRequest) (none queuewire.Purged, _ error) {
	if begun, err := s.begun(ctx, share.Key(req.Key)); !begun {
		return none, err
	}
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.Purge, req)
	if err != nil {
		return none, err
	}
	if !a.Counted {
		return queuewire.Purged{Jobs: queuewire.Uncounted}, nil
	}
	return queuewire.Purged{Jobs: a.Jobs, Locked: a.Locked}, nil
}

// Redrive delivers the records from first to last to a group again, after a delay.
func (s *Service) Redrive(ctx context.Context, k share.Key, first, last int64, delay time.Duration) error {
	if begun, err := s.begun(ctx, k); !begun {
		return err
	}
	return refusal(peercall.AwaitLeader(ctx, s.peers, peercall.Redrive, peercall.RedriveRequest{Key: peercall.Key(k), First: first, Last: last, DelayMillis: delay.Milliseconds()}))
}

// refusing puts an error into the answer if another attempt would not help.
func refusing(r node.Replica, err error) (peercall.RedriveAnswer, error) {
	a := peercall.RedriveAnswer{HighWatermark: r.HighWatermark()}
	if errors.Is(err, kerr.OffsetOutOfRange) || errors.Is(err, kerr.ReplicaNotAvailable) || errors.Is(err, kerr.PolicyViolation) {
		a.Failure, err = peercall.Failure(err), nil
	}
	return a, err
}

// refusal returns the error that was given to refusing.
func refusal(a peercall.RedriveAnswer, err error) error {
	if err == nil && len(a.Failure) > 0 {
		_, err = peercall.Decode(a.Failure)
	}
	// Below peercall.CausesLevel the leader sends no cause, because a node may run Fanfold 0.7.
	if e, ok := errors.AsType[*protocol.Error](err); ok {
		older := queuewire.Fail(e.Code, "", "%s", e.Message)
		older.InferCause()
		if older.Cause == queuewire.Full {
			return older
		}
	}
	return err
}

// Replay delivers the finished records from first to last to a group again. Unlike Rewind, it keeps all that
// are not finished.
func (s *Service) Replay(ctx context.Context, k share.Key, first, last int64) error {
	return refusal(peercall.AwaitLeader(ctx, s.peers, peercall.Replay, peercall.SpanRequest{Key: peercall.Key(k), First: first, Last: last}))
}

// Rewind makes a group begin anew in several partitions. It returns an error or nil
// for each. The group must have no members, and its coordinator must know the topics.
func (s *Service) Rewind(ctx context.Context, keys []share.Key, offset func(i int) int64) []error {
	return s.rewindBy(ctx, peercall.Rewind, keys, offset)
}

type rewindCall = peercall.LeaderCall[peercall.RewindRequest, peercall.RedriveAnswer]

func (s *Service) rewindBy(ctx context.Context, call rewindCall, keys []share.Key, offset func(i int) int64) []error {
	errs := make([]error, len(keys))
	var wg sync.WaitGroup
	for i, k := range keys {
		var deleted bool
		if deleted, errs[i] = s.host.TopicDeleted(ctx, k.Topic); errs[i] != nil {
			continue
		}
		if deleted { // nobody leads a deleted topic any more
			wg.Go(func() { errs[i] = s.Store.Delete(ctx, k) })
			continue
		}
		wg.Add(1)
		peercall.AskLeader(ctx, s.peers, call, peercall.RewindRequest{Key: peercall.Key(k), Offset: offset(i)}, func(a peercall.RedriveAnswer, err error) {
			errs[i] = refusal(a, err)
			wg.Done()
		})
	}
	wg.Wait()
	return errs
}

// replaceState stores a new state for a share partition that this node leads in that epoch. It discards what the node has
// in memory twice: before the change, so that nothing more is written, and after it, because somebody may have read meanwhile.
func (s *Service) replaceState(ctx context.Context, k share.Key, epoch int32, state *share.Stored) error {
	if state.Len() > 0 { // a load for a waiting worker would end the session between two parts
		s.Store.replacing.Store(k, true)
		defer s.Store.replacing.Delete(k)
	}
	s.Hub.Reset(k)
	defer s.Hub.Reset(k)
	save := share.Save{Key: k, Epoch: epoch, Session: rand.Uint64() | 1, Reset: true, Changes: state.Head()}
	if _, _, err := s.Store.loadUnlessDeleted(ctx, k, epoch, save.Session); err != nil {
		return err
	}
	for from := state.Start(); ; {
		save.Number++
		if err := s.Store.saveNow(ctx, save); err != nil {
			return err
		}
		part := state.Part(from, copyPartBytes)
		if len(part) == 0 || state.Err() != nil {
			return state.Err()
		}
		from = part[len(part)-1].Last + 1
		save.Reset = false
		save.Changes.Batches = part
	}
}

func answerHighWatermark(_ peercall.Key, r node.Replica, done func(peercall.Watermark, error)) {
	done(watermark(r), nil)
}

func watermark(r node.Replica) peercall.Watermark {
	return peercall.Watermark{HighWatermark: r.HighWatermark()}
}

// waiting makes a handler of a function that waits for a share partition.
func waiting[Q, A any](s *Service, answer func(context.Context, Q, node.Replica) (A, error)) peercall.LeaderHandler[Q, A] {
	return func(req Q, r node.Replica, done func(A, error)) {
		s.host.Go(func() {
			ctx, cancel := context.WithTimeout(s.host.UntilStop(), AdminWait)
			defer cancel()
			done(answer(ctx, req, r))
		})
	}
}

func (s *Service) answerRewind(ctx context.Context, req peercall.RewindRequest, r node.Replica) (peercall.RedriveAnswer, error) {
	epoch := r.LeaderEpoch() // after a wait for the store, it may be that of another leader
	defer s.Retention.Hold(replication.GroupID{Topic: req.Topic, Partition: req.Partition}, req.Offset)()
	if err := sharehub.CheckReachable(ctx, r, req.Offset); err != nil {
		return refusing(r, err)
	}
	state := &share.Stored{}
	state.Apply(share.State{Start: req.Offset})
	err := s.replaceState(ctx, share.Key(req.Key), epoch, state)
	if err == nil {
		s.loadAfterRewind(ctx, share.Key(req.Key), r)
	}
	return refusing(r, err)
}

func (s *Service) answerPurge(ctx context.Context, req peercall.PurgeRequest, r node.Replica) (peercall.PurgeAnswer, error) {
	var purged queuewire.Purged
	p, err := s.Open(ctx, share.Key(req.Key), r)
	switch {
	case p == nil:
	case req.All:
		err = p.Clear(ctx)
	default:
		purged, err = p.Purge(ctx, req.First, req.Last)
	}
	return peercall.PurgeAnswer{HighWatermark: r.HighWatermark(), Counted: !req.All, Jobs: purged.Jobs, Locked: purged.Locked}, err
}

func (s *Service) answerRedrive(ctx context.Context, req peercall.RedriveRequest, r node.Replica) (peercall.RedriveAnswer, error) {
	defer s.Retention.Hold(replication.GroupID{Topic: req.Topic, Partition: req.Partition}, req.First)()
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return peercall.RedriveAnswer{Failure: peercall.Failure(lease.ErrNoQueue)}, err
	}
	err = p.BringBack(ctx, req.First, req.Last, units.Millis(req.DelayMillis))
	if queuewire.CauseOf(err) != "" && s.node.Image().FeatureLevel() >= peercall.CausesLevel {
		return peercall.RedriveAnswer{HighWatermark: r.HighWatermark(), Failure: peercall.FailureWithCause(err)}, nil
	}
	if err == nil && req.DelayMillis > 0 {
		err = s.confirmRecords(ctx, p, peercall.SpanRequest{Key: req.Key, First: req.First, Last: req.Last})
	}
	return refusing(r, err)
}

func (s *Service) answerReplay(ctx context.Context, req peercall.SpanRequest, r node.Replica) (peercall.RedriveAnswer, error) {
	defer s.Retention.Hold(replication.GroupID{Topic: req.Topic, Partition: req.Partition}, req.First)()
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p != nil {
		err = p.Replay(ctx, max(req.First, r.LogStartOffset()), req.Last)
	}
	return refusing(r, err)
}

func (s *Service) answerView(ctx context.Context, req peercall.ViewRequest, r node.Replica) (peercall.ViewAnswer, error) {
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return peercall.ViewAnswer{View: queuewire.Encode(queuewire.View{})}, err
	}
	v, err := p.List(ctx, req.From, req.MaxRuns, queuewire.Listing(req.Listing))
	return peercall.ViewAnswer{HighWatermark: r.HighWatermark(), View: queuewire.Encode(v)}, err
}

// ElectionWait is how long a call that accepts a partial answer waits for missing leaders.
const ElectionWait = 2 * time.Second

// AwaitElection returns an error if a partition has no leader until ctx ends.
func (s *Service) AwaitElection(ctx context.Context, k share.Key) error {
	for !s.HasLeader(k.Topic, k.Partition) {
		if !wait.For(ctx, 50*time.Millisecond) {
			return protocol.Errorf(kerr.LeaderNotAvailable, "it has no leader; start the nodes that are down")
		}
	}
	return nil
}

// AwaitMajority waits for at most ElectionWait until this node hears a majority. The command line and the console still
// reach a node without one, and would otherwise need AdminWait to learn that it has no current metadata or coordinator.
func (s *Service) AwaitMajority(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ElectionWait)
	defer cancel()
	for !s.HearsMajority() {
		if !wait.For(ctx, 50*time.Millisecond) {
			return protocol.Errorf(kerr.LeaderNotAvailable, "node %d cannot reach a majority of the nodes; ask another node, or find the cause with: fanfold cluster status", s.NodeID())
		}
	}
	return nil
}

// AwaitProgressLeaders is AwaitElection for both leaders that Progress asks: that of the records, and that of the state.
func (s *Service) AwaitProgressLeaders(ctx context.Context, k share.Key) error {
	states := s.node.Image().Topic(StateTopic)
	if err := s.AwaitElection(ctx, k); err != nil || states == nil {
		return err
	}
	number := int32(StatePartitionOf(states, k))
	if s.AwaitElection(ctx, share.Key{Topic: states.ID, Partition: number}) != nil {
		return protocol.Errorf(kerr.LeaderNotAvailable, "its state is in partition %d of %s, which has no leader; start the nodes that are down", number, StateTopic)
	}
	return nil
}

// GroupState returns the state of a share group. It is empty if the group's coordinator does not answer, or has
// no leader until electing ends.
func (s *Service) GroupState(ctx, electing context.Context, group string) string {
	if offsets := s.node.Image().Topic(node.OffsetsTopic); offsets != nil && s.AwaitElection(electing, share.Key(coordinatorOf(offsets, group))) != nil {
		return ""
	}
	switch g, err := s.SyncGroup(ctx, group); {
	case err != nil:
		return ""
	case g.HasMembers:
		return "Stable"
	}
	return "Empty"
}

// DescribeConfigs returns the configs of a queue with their sources: those that are named, or else all.
func (s *Service) DescribeConfigs(e catalog.Entry, names []string) []queuewire.Config {
	entries := configs.DescribeSome(configs.Group, s.node.Configs(), catalog.WithImplied(s.node.Image(), e.Key(), e.Configs), names)
	described := make([]queuewire.Config, len(entries))
	layers := catalog.Layers(s.node.Image(), e.Key())
	for i, c := range entries {
		described[i] = queuewire.Config{Name: c.Name, Value: c.Value, Source: int8(c.Source)}
		if _, covered := layers.Covered[c.Name]; covered {
			described[i].Policy, described[i].Own = true, s.ConfigValue(layers.Own(e.Configs), c.Name)
		}
	}
	return described
}
