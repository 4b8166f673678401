package schedule

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// openJobs knows which unfinished records of a partition are jobs of schedules. A redrive brings an old record back, or
// publishes a copy, so only the headers say that. A record is read once, for all schedules together, and again if it comes back.
type openJobs struct {
	turn  chan struct{} // a mutex whose waiters can give up
	ticks map[int64]sharehub.Tick
	// unread has what is left to do in each queue. A queue that is loaded anew is another key, and so begins anew.
	unread map[*sharehub.Partition]*unread
}

// unread is the offsets that have not been looked at.
type unread struct {
	reopened *sharehub.Span
	from     int64 // all from here on
}

// readTogether is how many runs, and how many records, one step looks at. What is done stays done if the time is over.
const readTogether = 5000

// olderHolder is holder for the jobs before the latest.
func (f *firing) olderHolder(ctx context.Context) (*holder, error) {
	o := f.openJobs()
	select {
	case o.turn <- struct{}{}:
		defer func() { <-o.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := f.follow(ctx, o); err != nil {
		return nil, fmt.Errorf("look for unfinished jobs of the schedule: %w", err)
	}
	copiedEnd := f.copiedEnd()
	for _, offset := range slices.Sorted(maps.Keys(o.ticks)) {
		t := o.ticks[offset]
		if t.Schedule != f.def.Name {
			continue
		}
		if t.Redriven || offset < copiedEnd || t.Producer == f.def.Producer || t.Producer == f.def.manualProducer() {
			if h, err := f.firstUnfinished(ctx, []int64{offset}); h != nil || err != nil {
				return h, err
			}
		}
		delete(o.ticks, offset)
	}
	return nil, nil
}

func (f *firing) openJobs() *openJobs {
	fresh := &openJobs{turn: make(chan struct{}, 1), ticks: map[int64]sharehub.Tick{}}
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.mu.partitions[f.def.partitionID()]
	if t == nil || t.epoch != f.epoch { // follow has not seen it yet
		return fresh
	}
	t.open = cmp.Or(t.open, fresh)
	return t.open
}

// follow reads what is new in the partition's queues.
func (f *firing) follow(ctx context.Context, o *openJobs) error {
	queues, err := f.cfg.Open(ctx, f.key())
	if err != nil {
		return err
	}
	before := o.unread
	o.unread = map[*sharehub.Partition]*unread{}
	for _, p := range queues {
		o.unread[p] = cmp.Or(before[p], &unread{})
	}
	skips := f.skipping()
	maps.DeleteFunc(o.ticks, func(_ int64, t sharehub.Tick) bool { return !skips(t.Schedule) })
	note := func(t sharehub.Tick) {
		if skips(t.Schedule) {
			o.ticks[t.Offset] = t
		}
	}
	for p, u := range o.unread {
		if r := p.Reopened(); r != nil {
			old := cmp.Or(u.reopened, r)
			u.reopened = &sharehub.Span{First: min(r.First, old.First), Last: max(r.Last, old.Last)}
		}
		if u.reopened != nil {
			if err := f.readOpen(ctx, p, &u.reopened.First, min(u.reopened.Last, u.from-1), note); err != nil {
				return err
			}
			u.reopened = nil
		}
		if err := f.readOpen(ctx, p, &u.from, f.replica.HighWatermark()-1, note); err != nil {
			return err
		}
	}
	return nil
}

// skipping returns a function that tells whether a schedule of this partition skips overlapping ticks. The jobs of others would never be forgotten.
func (f *firing) skipping() func(name string) bool {
	image, known := f.cfg.Queues.Image(), map[string]bool{}
	return func(name string) bool {
		if skips, ok := known[name]; ok {
			return skips
		}
		def, err := Find(image, name)
		if err != nil { // any client can write any name
			return false
		}
		known[name] = def.Overlap == queuewire.OverlapSkip && def.partitionID() == f.def.partitionID()
		return known[name]
	}
}

// readOpen reads the unfinished records of a queue from next to last, and moves next on.
func (f *firing) readOpen(ctx context.Context, p *sharehub.Partition, next *int64, last int64, found func(sharehub.Tick)) error {
	for *next <= last {
		v, err := p.View(ctx, *next, readTogether)
		if err != nil {
			return err
		}
		for _, s := range joined(v.Runs) {
			for end := min(s.Last, last); *next <= end && s.First <= end; {
				first := max(*next, s.First)
				to := min(end, first+readTogether-1)
				if err := f.cfg.Hub.FindTicks(ctx, f.replica, first, to, found); err != nil {
					return err
				}
				*next = to + 1
			}
		}
		if n := len(v.Runs); n < readTogether || v.Runs[n-1].Last >= last {
			*next = last + 1
		}
	}
	return nil
}

// joined returns the offsets of ascending runs.
func joined(runs []queuewire.Run) (spans []sharehub.Span) {
	for _, r := range runs {
		if n := len(spans) - 1; n >= 0 && spans[n].Last+1 == r.First {
			spans[n].Last = r.Last
		} else {
			spans = append(spans, sharehub.Span{First: r.First, Last: r.Last})
		}
	}
	return spans
}
