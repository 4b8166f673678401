package queue

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/replication"
)

// AdminWait is how long a request of an administrator may wait for the group's coordinator, the
// Store and the leaders of partitions together.
const AdminWait = 15 * time.Second

// noState is the offset of a rewind that deletes the state. The group then begins where its configs
// say, when it comes.
const noState int64 = -1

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
	s.peers.AskLeader(ctx, peercall.LeaderRequest{Call: peercall.HighWatermark, Key: peercall.Key(k)}, func(a peercall.LeaderAnswer, err error) {
		unreachable = err
		end <- a.Number
	})
	loaded, err := s.Store.Peek(ctx, k)
	last := <-end
	if err := errors.Join(err, unreachable); err != nil || !loaded.Known {
		return Progress{Start: -1, Lag: -1}, err
	}
	start := loaded.State.Start()
	return Progress{start, max(0, last-start-loaded.Finished), loaded.Epoch}, nil
}

// Peek returns what a group does with the records from an offset on, in at most that many runs,
// as queuewire encodes it. It makes the partition's leader load the share partition, so call it
// only if the group has begun to read there.
func (s *Service) Peek(ctx context.Context, k share.Key, from int64, runs int) ([]byte, error) {
	a, err := s.peers.AwaitLeader(ctx, peercall.LeaderRequest{Call: peercall.View, Key: peercall.Key(k), Offset: from, Number: int64(runs)})
	return a.Body, err
}

// Purge makes a group give up the records from first to last.
func (s *Service) Purge(ctx context.Context, k share.Key, first, last int64) error {
	return s.change(ctx, peercall.LeaderRequest{Call: peercall.Purge, Key: peercall.Key(k), Offset: first, Number: last})
}

// Clear makes a group give up all records, also those that workers have, and forget their ids.
func (s *Service) Clear(ctx context.Context, k share.Key) error {
	return s.change(ctx, peercall.LeaderRequest{Call: peercall.Purge, Key: peercall.Key(k), Number: math.MaxInt64, Millis: purgeAll})
}

// purgeAll, as the Millis of a purge, makes it a Clear.
const purgeAll = 1

// Redrive delivers the records from first to last to a group again, after a delay.
func (s *Service) Redrive(ctx context.Context, k share.Key, first, last int64, delay time.Duration) error {
	return s.change(ctx, peercall.LeaderRequest{Call: peercall.Redrive, Key: peercall.Key(k), Offset: first, Number: last, Millis: delay.Milliseconds()})
}

// change passes a purge or a redrive to the partition's leader. If the group has not begun to read
// the partition, there is nothing to change.
func (s *Service) change(ctx context.Context, req peercall.LeaderRequest) error {
	if l, err := s.Store.Peek(ctx, share.Key(req.Key)); err != nil || !l.Known {
		return err
	}
	a, err := s.peers.AwaitLeader(ctx, req)
	if err == nil && len(a.Body) > 0 {
		_, err = peercall.Decode(a.Body)
	}
	return err
}

// Rewind makes a group begin anew in several partitions. It returns an error or nil
// for each. The group must have no members, and its coordinator must know the topics.
func (s *Service) Rewind(ctx context.Context, keys []share.Key, offset func(i int) int64) []error {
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
		s.peers.AskLeader(ctx, peercall.LeaderRequest{Call: peercall.Rewind, Key: peercall.Key(k), Offset: offset(i)}, func(_ peercall.LeaderAnswer, err error) {
			errs[i] = err
			wg.Done()
		})
	}
	wg.Wait()
	return errs
}

// DeleteStates deletes what a group has done with topics.
func (s *Service) DeleteStates(ctx context.Context, group string, topics []stored.ShareTopicPartitions) error {
	var keys []share.Key
	for _, t := range topics {
		for _, p := range t.Partitions {
			keys = append(keys, share.Key{Group: group, Topic: t.ID, Partition: p})
		}
	}
	return errors.Join(s.Rewind(ctx, keys, func(int) int64 { return noState })...)
}

// rewindHere changes the state of a share partition that this node leads in that epoch.
// It throws away what the node has in memory twice: before the change, so that nothing more
// is written, and after it, because somebody may have read meanwhile.
func (s *Service) rewindHere(ctx context.Context, k share.Key, epoch int32, offset int64) error {
	s.Hub.Reset(k)
	defer s.Hub.Reset(k)
	if offset == noState {
		return s.Store.Delete(ctx, k)
	}
	session := rand.Uint64() | 1
	if _, _, err := s.Store.Load(ctx, k, epoch, session); err != nil {
		return err
	}
	done := make(chan error, 1)
	save := share.Save{Key: k, Epoch: epoch, Session: session, Number: 1, Reset: true, Changes: share.State{Start: offset}}
	s.Store.Save(ctx, save, func(err error) { done <- err })
	return <-done
}

func answerHighWatermark(_ peercall.LeaderRequest, r node.Replica, done func(peercall.LeaderAnswer, error)) {
	done(peercall.LeaderAnswer{Number: r.HighWatermark()}, nil)
}

// answerAdmin answers the calls that wait for a share partition.
func (s *Service) answerAdmin(req peercall.LeaderRequest, r node.Replica, done func(peercall.LeaderAnswer, error)) {
	s.host.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), AdminWait)
		defer cancel()
		if req.Call == peercall.Redrive || req.Call == peercall.Rewind && req.Offset != noState {
			defer s.Retention.hold(replication.GroupID{Topic: req.Key.Topic, Partition: req.Key.Partition}, req.Offset)()
		}
		body, err := s.administer(ctx, req, r)
		done(peercall.LeaderAnswer{Number: r.HighWatermark(), Body: body}, err)
	})
}

func (s *Service) administer(ctx context.Context, req peercall.LeaderRequest, r node.Replica) ([]byte, error) {
	if req.Call == peercall.Rewind {
		err := s.rewindHere(ctx, share.Key(req.Key), r.LeaderEpoch(), req.Offset)
		if err == nil && req.Offset != noState {
			s.loadAfterRewind(ctx, share.Key(req.Key), r)
		}
		return nil, err
	}
	p, err := s.Hub.Partition(share.Key(req.Key), r)
	if err != nil {
		return nil, err
	}
	switch req.Call {
	case peercall.EndTransaction:
		return nil, p.EndTransaction(ctx, parseEnd(req))
	case peercall.Purge:
		if req.Millis == purgeAll {
			return nil, p.Clear(ctx)
		}
		return nil, p.GiveUp(ctx, req.Offset, req.Number)
	case peercall.Redrive:
		err := p.BringBack(ctx, req.Offset, req.Number, units.Millis(req.Millis))
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return peercall.Failure(err), nil // another attempt would not help
		}
		return nil, err
	}
	v, err := p.View(ctx, req.Offset, int(req.Number))
	return queuewire.Encode(v), err
}
