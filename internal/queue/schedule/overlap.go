package schedule

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// holder is an unfinished job of a schedule, for which its ticks are skipped.
type holder struct {
	Offset int64  `json:"offset"`
	Group  string `json:"group"`
	// Usual says that a worker of the topic's only queue has the job. That is what the rule for overlap is for.
	Usual bool `json:"usual,omitempty"`
}

func (h *holder) text(def *Stored, withGroup bool) string {
	queue := "a queue that you may not describe"
	if withGroup {
		queue = queuewire.Queue{Topic: def.Topic, Group: h.Group}.String()
	}
	job := queuewire.JobName{Topic: def.Topic, Partition: def.Partition, Offset: h.Offset}
	return fmt.Sprintf("its ticks are skipped until job %s is finished in %s; process or cancel the job there, or allow overlap", job, queue)
}

// holder returns the job for which a tick must be skipped, or nil.
func (f *firing) holder(ctx context.Context) (*holder, error) {
	if f.def.Overlap != queuewire.OverlapSkip {
		return nil, nil
	}
	var latest []int64
	for _, producer := range []int64{f.def.Producer, f.def.manualProducer()} {
		if tick, offset := f.replica.LastTick(producer); tick != 0 {
			latest = append(latest, offset)
		}
	}
	if h, err := f.firstUnfinished(ctx, latest); h != nil || err != nil || latest == nil && f.copiedEnd() == 0 {
		return h, err
	}
	return f.olderHolder(ctx)
}

// copiedEnd returns the offset below which the schedule's jobs came from a mirror's source, and so lack its producer id.
// It returns 0 unless the schedule predates the promotion of its topic.
func (f *firing) copiedEnd() int64 {
	mirror, _ := catalog.MirrorState(f.cfg.Queues.Image(), f.def.Topic)
	if f.def.SinceMillis > mirror.PromotedMillis || int(f.def.Partition) >= len(mirror.PromotedAt) {
		return 0
	}
	return mirror.PromotedAt[f.def.Partition]
}

func (f *firing) key() share.Key { return share.Key{Topic: f.def.TopicID, Partition: f.def.Partition} }

func (f *firing) firstUnfinished(ctx context.Context, offsets []int64) (*holder, error) {
	for _, offset := range offsets {
		state, err := f.cfg.Unfinished(ctx, f.key(), offset)
		if err != nil {
			return nil, err
		}
		if state != nil {
			alone := len(slices.Collect(f.cfg.Queues.Image().QueuesOfTopic(f.def.Topic))) == 1
			return &holder{Offset: offset, Group: state.Group, Usual: alone && state.State == queuewire.Locked}, nil
		}
	}
	return nil, nil
}

// logWaiting says once for each job that the schedule waits for it.
func (f *firing) logWaiting(h *holder) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if e := f.mu.entries[f.def.Name]; e != nil && !h.Usual && (e.logged == nil || *e.logged != *h) {
		e.logged = h
		f.cfg.Host.Log.Warn("a schedule skips its ticks until a job is finished", "schedule", f.def.Name, "group", h.Group, "offset", h.Offset)
	}
}
