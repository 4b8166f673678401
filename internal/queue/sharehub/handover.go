package sharehub

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// handoverWait is how long a change of the leader waits for locks to be stored.
const handoverWait = time.Second

// HandOver prepares the share partitions of a partition for another leader. They deliver nothing
// more, and store all locks, so that workers keep their records. Call resume when the attempt is over.
func (h *Hub) HandOver(ctx context.Context, topic [16]byte, partition int32) (resume func()) {
	h.mu.Lock()
	var some []*Partition
	for k, p := range h.mu.partitions {
		if k.Topic == topic && k.Partition == partition {
			some = append(some, p)
		}
	}
	h.mu.Unlock()
	for _, p := range some {
		p.leaving.Add(1)
	}
	h.keepLocks(ctx, some)
	return func() {
		for _, p := range some {
			p.leaving.Add(-1)
			p.turn()
		}
	}
}

// Stop is a permanent HandOver of all partitions, for a node that is about to stop.
// Acknowledgements are still accepted.
func (h *Hub) Stop(ctx context.Context) {
	if h.stopping.Swap(true) {
		return
	}
	h.mu.Lock()
	all := h.all()
	h.mu.Unlock()
	h.keepLocks(ctx, all)
}

// keepLocks stores the locks of the partitions, and waits up to handoverWait for that.
func (h *Hub) keepLocks(ctx context.Context, of []*Partition) {
	ctx, cancel := context.WithTimeout(ctx, handoverWait)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range of {
		locked, limited := false, false
		if p.withShare(func(s *share.Partition) { locked, limited = s.Count(share.Acquired) > 0, p.mu.permits != nil }); !locked && !limited {
			continue
		}
		wg.Go(func() {
			err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) { return s.KeepLocks(h.now(), token) })
			if err != nil {
				h.cfg.Logger.Warn("locks were not stored before the leader changes: jobs that have just begun may run again",
					"group", p.key.Group, "topic", h.topicName(p.key), "partition", p.key.Partition, "error", err)
			} else if limited {
				_ = p.report(ctx, true) // after an error its slots stay taken for a while, as after a crash
			}
		})
	}
	wg.Wait()
}
