package mirror

import (
	"errors"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// This file has the messages about topics that a failover has left in both clusters.

var errReplacedAtSource = errors.New("it was promoted here, and the source now has another topic with this name, which is not being copied; " +
	"once the source has all of this topic's records, delete the topic here to copy it again, or leave it out with --exclude")

var errSuperseded = errors.New("it is not being copied, because the source has a promoted copy of it; " +
	"if your applications have left this cluster, save the uncopied records and replace the topic with: fanfold mirror reverse")

// Applications delete and redeclare their queues. If the lost source returns while the mirror still runs, such an empty topic
// must not become a mirror, which would refuse its publishers.
var errInUseAfterFailover = errors.New("it exists here, and may be in use since the failover from this source: stop the mirror, or delete the topic here")

// hasFailedOver reports whether a topic of a source was promoted although its copy was not known to be complete.
func hasFailedOver(states []mirrorwire.Mirror, source string) bool {
	return slices.ContainsFunc(states, func(m mirrorwire.Mirror) bool {
		return m.Source.Cluster == source && m.Promoted() && m.CompleteMillis != m.PromotedMillis
	})
}

// stopReversed stops following promoted topics that were mirrored back to the source and promoted there. An empty
// source topic keeps its id through that process, so only its ancestry reveals the reversal.
func (m *Mirror) stopReversed(f *topicSet, source *layout) {
	for name, state := range f.mirrors {
		t := source.topics[name]
		isWayBack := len(state.SourceAncestry) > 0 && state.SourceAncestry[0].Topic == state.ID
		if t == nil || !state.Promoted() || isWayBack {
			continue
		}
		if ancestry := m.follower.ancestries[t.id]; len(ancestry) > 0 && ancestry[0].Topic == state.ID && ancestry[0].Ends != nil {
			f.stopped[name] = true
			f.refuse(name, errSuperseded)
		}
	}
}

// explainOriginal replaces a refusal with errSuperseded if the source's topic was copied from the target's.
func (m *Mirror) explainOriginal(change *mirrorwire.Follow, refusal error) error {
	original := m.target.layout.Load().topics[change.Topic]
	ancestry := m.follower.ancestries[change.Source.Topic]
	if original == nil || len(ancestry) == 0 || ancestry[0].Topic != original.id {
		return refusal
	}
	return errSuperseded
}
