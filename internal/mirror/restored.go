package mirror

import (
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// A source that was restored from a backup has a new cluster id, and its settings, definitions and job states are as
// old as the backup. If it also lacks records, the operator may prefer the newer copy. These are therefore not copied
// until every mirror matches the source, or has been promoted or deleted. The mirrors then record the new cluster id.

// findRestored returns the chosen mirrors whose recorded source cluster id predates a restore.
func (m *Mirror) findRestored(f *topicSet, source *layout, states []mirrorwire.Mirror) (names []string) {
	var earlier []string
	for _, state := range f.mirrors {
		if id := state.Source.Cluster; id != source.id && !state.Promoted() && !slices.Contains(earlier, id) {
			earlier = append(earlier, id)
		}
	}
	for i := range states {
		state := &states[i]
		if slices.Contains(earlier, state.Source.Cluster) && m.cfg.Topics.Has(state.Topic) && !state.Promoted() && !state.Temporary {
			names = append(names, state.Topic)
		}
	}
	return names
}

// checkRestored returns an error while a restored source may be older than the copies.
func (m *Mirror) checkRestored(f *topicSet) error {
	differing := slices.DeleteFunc(slices.Clone(f.restored), func(name string) bool {
		return f.mirrors[name] != nil && m.allMatch(f.mirrors[name])
	})
	if f.sourceID != m.source.layout.Load().id {
		return fmt.Errorf("the source's cluster id has just changed from %s", f.sourceID)
	}
	if len(differing) > 0 {
		return fmt.Errorf("the source was restored from a backup, and does not match the copies of %s; promote those with --force, or delete them here", SomeOf(differing))
	}
	return nil
}

// isRestored reports whether a topic's copy was made before its source was restored.
func (m *Mirror) isRestored(topic string) bool {
	state := m.topics.Load().mirrors[topic]
	return state != nil && state.Source.Cluster != m.source.layout.Load().id
}

// keepQueues replaces the source's queues with the last reported ones. A queue that was never reported starts at its
// oldest record.
func (r *readers) keepQueues(f *topicSet, why error) {
	for name := range r.topics {
		for i := range r.queues[name] {
			r.queues[name][i].Starts = nil
		}
		r.queues[name] = withEarlier(slices.Clone(f.mirrors[name].Progress.Queues), r.queues[name])
		r.stateFailures[name] = fmt.Errorf("its settings and queues are not being copied: %w", why)
	}
}
