package queueapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

const (
	// memoBytes limits the total memory of a node's memos. memoBase is the overhead that is added for each memo.
	memoBytes = 16 << 20
	memoBase  = 1 << 10
	// memoLife is how long a memo stays valid. It is limited because compaction may remove records that the memo has counted.
	memoLife = 10 * time.Minute
)

// deadMemos caches what this node has read from dead-letter topics, so that the next count need not read it again.
type deadMemos struct {
	mu    sync.Mutex
	of    map[memoKey]*deadMemo
	bytes int
}

// memoKey identifies a memo. It includes the user, so that a count that is throttled by one user's quota does not
// block another user.
type memoKey struct {
	user  principal.Principal
	topic [16]byte
}

type deadMemo struct {
	jobs.DeadMemo
	inUse  chan struct{} // a lock held during a count, so that the next count can reuse its reads
	made   time.Time
	epochs []int32 // the partitions' leader epochs; after a recovery, an offset may hold a different record
	bytes  int     // deadMemos.mu guards it
}

// get returns the memo for k. It creates a new one if the memo is missing or outdated.
func (all *deadMemos) get(k memoKey, epochs []int32) *deadMemo {
	all.mu.Lock()
	defer all.mu.Unlock()
	m := all.of[k]
	if m == nil || time.Since(m.made) > memoLife || !slices.Equal(m.epochs, epochs) {
		if m != nil {
			all.bytes -= m.bytes
		}
		m = &deadMemo{inUse: make(chan struct{}, 1), made: time.Now(), epochs: epochs}
		all.of[k] = m
	}
	return m
}

// resize records the size of m, and evicts other memos while the total exceeds memoBytes. It evicts m only if m
// alone is too large.
func (all *deadMemos) resize(k memoKey, m *deadMemo, bytes int) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.of[k] != m {
		return
	}
	all.bytes += bytes - m.bytes
	m.bytes = bytes
	for key, other := range all.of {
		if all.bytes <= memoBytes {
			return
		}
		if other != m || bytes > memoBytes {
			all.bytes -= other.bytes
			delete(all.of, key)
		}
	}
}

// countDead counts the dead letters in the queue holder by their source. It returns empty counts if the caller
// gets no turn (see Service.Turn) in time.
func (s *Service) countDead(ctx context.Context, c Caller, holder Entry, most queuewire.Amount) *queuewire.DeadCounts {
	k := memoKey{c.Principal, holder.Log.ID}
	m := s.memos.get(k, s.queues.LeaderEpochs(holder.Log))
	select {
	case m.inUse <- struct{}{}:
	case <-ctx.Done():
		return &queuewire.DeadCounts{}
	}
	defer func() {
		s.memos.resize(k, m, memoBase+m.Bytes())
		<-m.inUse
	}()
	ctx, end, err := s.Turn(ctx, c, holder.Topic)
	if err != nil {
		return &queuewire.DeadCounts{}
	}
	defer end()
	most = queuewire.Amount{Records: min(most.Records, jobs.MostCounted.Records), Bytes: min(most.Bytes, jobs.MostCounted.Bytes)}
	return new(m.Count(ctx, s.Cluster(ctx, c), holder.Topic, most))
}
