package cluster

import (
	"iter"
	"strings"
)

// MirrorPrefix begins the keys of all definitions about mirrors. They belong to a topic, and to none of its queues.
const MirrorPrefix = "mirror/"

// mirrorPrefix begins the key of an empty definition, which a topic has until it is promoted. It is apart from the
// mirror's state, which changes every few seconds.
const mirrorPrefix = MirrorPrefix + "topic/"

// IsMirror reports whether a topic is a copy of one in another cluster, and takes only that topic's records.
func (i *Image) IsMirror(topic string) bool {
	_, found := i.Definition(mirrorPrefix + topic)
	return found
}

// MirrorsChangedSince yields the names of the topics that have become mirrors after an earlier image, or have ceased
// to be. earlier may be nil.
func (i *Image) MirrorsChangedSince(earlier *Image) iter.Seq[string] {
	return func(yield func(string) bool) {
		for key := range i.DefinitionsChangedSince(earlier) {
			if topic, ok := strings.CutPrefix(key, mirrorPrefix); ok && !yield(topic) {
				return
			}
		}
	}
}

// MirrorChange returns the change of definitions that makes a topic a mirror, or promotes it.
func MirrorChange(t *Topic, isMirror bool) DefinitionChange {
	return DefinitionChange{Key: mirrorPrefix + t.Name, Owners: []Owner{TopicOwner(t.ID)}, Remove: !isMirror}
}
