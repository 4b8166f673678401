package mirror

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// The copy of an auto-delete or expiring queue is removed with its source. The target stores which copies these are,
// because the source no longer knows once the queue is gone. An exclusive queue has no topic, and so no copy.

// lifetimesPerRequest limits the topics per call, so that the call fits its size limit even with the longest names.
const lifetimesPerRequest = 200

// askLifetimes asks the source for the lifetimes of new topics, and of temporary topics that seem to be gone. It also
// rechecks all topics periodically, because a policy can add an expiry to a queue. A topic that is missing from the
// result has an unknown lifetime.
func (m *Mirror) askLifetimes(ctx context.Context, source *layout, f *topicSet, names []string) map[string]apply.Lifetime {
	all := time.Since(m.follower.lifetimesAt) >= configsInterval
	if all {
		m.follower.lifetimesAt = time.Now()
	}
	wanted := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !all && f.mirrors[name] != nil })
	for name := range f.stopped {
		if state := f.mirrors[name]; state.Temporary && !state.Promoted() {
			wanted = append(wanted, name)
		}
	}
	if len(wanted) == 0 || m.follower.noMirrors || m.promoting {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if features, err := m.target.features(ctx); err != nil || !features.KeepsExports { // after an error, a later round asks again
		return nil
	}
	known := map[string]apply.Lifetime{}
	for some := range slices.Chunk(wanted, lifetimesPerRequest) {
		found, err := apply.LifetimesOf(ctx, m.source.Client, some)
		if err != nil || found.Cluster != source.id {
			break
		}
		maps.Copy(known, found.Topics)
	}
	return known
}

// removeTemporary deletes the copies of temporary queues that the source has confirmed to be gone. f.stopped has only
// mirrors of this very cluster, so an empty or restored source removes nothing.
func (m *Mirror) removeTemporary(ctx context.Context, f *topicSet) {
	for name := range f.stopped {
		state := f.mirrors[name]
		now, known := f.lifetimes[name]
		if !known || now.ID == state.Source.Topic || !state.Temporary || state.Promoted() {
			continue
		}
		if _, err := m.target.CallMirrors(ctx, mirrorwire.Call{Remove: &state.ID}); err != nil {
			m.logOnce("%s: its temporary queue is gone at the source, but the copy cannot be removed: %v", name, err)
			continue
		}
		m.cfg.Note("%s: is removed, because its temporary queue is gone at the source", name)
		delete(f.mirrors, name)
		delete(f.stopped, name)
	}
}
