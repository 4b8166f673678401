package mirrorwire

import "slices"

const (
	// AncestryLevel is the feature level from which a State has a SourceAncestry.
	AncestryLevel = 13
	// MaxAncestors is how many of its source's ancestors a mirror remembers.
	MaxAncestors = 8
)

// Ancestry lists the topics from which a topic's records were copied, nearest source first. Each copy has a new topic
// id, so ids derived from a record's position use the ancestry to remain stable.
type Ancestry []Ancestor

// Ancestor is a topic that was mirrored.
type Ancestor struct {
	Topic ID `json:"topic"`
	// Ends has the offset of each partition at which the copy was promoted. It is nil until then.
	Ends []int64 `json:"ends"`
}

// Ancestry returns the topics from which this mirror's records were copied. It is empty for the zero State, and if the
// source has no topic ids.
func (s *State) Ancestry() Ancestry {
	if s.Source.Topic == (ID{}) {
		return nil
	}
	return append(Ancestry{{s.Source.Topic, s.PromotedAt}}, s.SourceAncestry...)
}

// Of returns the ancestors that had the record at an offset.
func (a Ancestry) Of(partition int32, offset int64) Ancestry {
	for i, ancestor := range a {
		ends := ancestor.Ends
		if ends != nil && (partition < 0 || int(partition) >= len(ends) || offset >= ends[partition]) {
			return a[:i]
		}
	}
	return a
}

// PublishedTo returns the id of the topic to which a record was first published. own is the id of the topic that holds
// the record now.
func (a Ancestry) PublishedTo(own ID, partition int32, offset int64) ID {
	if had := a.Of(partition, offset); len(had) > 0 {
		return had[len(had)-1].Topic
	}
	return own
}

// Recent returns the ancestors that a mirror of the topic remembers.
func (a Ancestry) Recent() Ancestry { return slices.Clip(a[:min(len(a), MaxAncestors)]) }
