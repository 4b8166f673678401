package adviser

import (
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// The values of advice.Reading.AtSource.
const (
	queueOnMirror = "the queue's topic is a mirror, so it delivers nothing until you run: fanfold mirror promote"
	groupAtSource = "the group reads a mirrored topic and has not moved from the source cluster, so records would be processed twice; " +
		"see when it can move with: fanfold mirror status"
	groupIsReady = "the group reads a mirrored topic and has stopped at the source; to move it, start its first consumer here yourself, or promote all of its topics"
	groupAtBoth  = "the group also reads in the mirror's source cluster, so records would be processed twice; stop its consumers there"
)

// sourceReaders lists the groups and queues that read at the sources of this cluster's mirrors, as last reported.
// A report stays valid when the mirror stops, because that does not stop the consumers at the source.
type sourceReaders struct {
	image  *cluster.Image
	readAt time.Time
	groups map[string]mirrorwire.GroupState // the consumer groups that have not finished moving
	queues map[string]bool                  // by group
	// copiedUntil has, by topic, the latest time at which a mirror can have copied an offset.
	copiedUntil map[string]time.Time
}

// readersAtSource reads the mirrors' reports in an image.
func (a *Adviser) readersAtSource(image *cluster.Image) *sourceReaders {
	if cached := a.readers.Load(); cached != nil && cached.image == image && time.Since(cached.readAt) < mirrorwire.ReportInterval {
		return cached
	}
	s := &sourceReaders{image: image, readAt: time.Now(), groups: map[string]mirrorwire.GroupState{}, queues: map[string]bool{}}
	s.copiedUntil = map[string]time.Time{}
	for key := range image.Definitions(mirrorwire.StatePrefix) {
		topic := strings.TrimPrefix(key, mirrorwire.StatePrefix)
		state, _ := catalog.MirrorState(image, topic)
		s.copiedUntil[topic] = time.UnixMilli(state.ReportedMillis)
		if !state.Progress.Stopped { // it may have run on after its last report
			s.copiedUntil[topic] = s.copiedUntil[topic].Add(3 * mirrorwire.ReportInterval)
		}
		_, running := state.Silence(a.host.Now().UnixMilli())
		for _, g := range state.Progress.Groups {
			// After a promotion the source may be lost, so only a group that is known to read there still counts.
			readsThere := running && (g.State == mirrorwire.Active || g.State == mirrorwire.Both)
			if state.Promoted() && !readsThere {
				continue
			}
			if g.State != mirrorwire.Moved && s.groups[g.Name] != mirrorwire.Both {
				s.groups[g.Name] = g.State
			}
		}
		for _, q := range state.Progress.Queues {
			s.queues[q.Group] = s.queues[q.Group] || !state.Promoted()
		}
	}
	a.readers.Store(s)
	return s
}

// kind returns the type that a group of the source gets in this cluster, or "" if the source has no such group.
func (s *sourceReaders) kind(id string) string {
	switch {
	case s.queues[id]:
		return kindShare
	case s.groups[id] != "":
		return "classic" // the type of a group that has only copied offsets
	}
	return ""
}

// reason explains why a group must get no further consumers in this cluster. It is empty if the group may get some.
func (s *sourceReaders) reason(u *group.Usage) string {
	switch state := s.groups[u.ID]; {
	case len(u.Begun) > 0: // after leaveOutPaused, a queue on a mirror is listed only if no queue of the group delivers
		if s.image.IsMirror(u.Begun[0].Name) {
			return queueOnMirror
		}
	case u.Kind == kindShare:
		if s.queues[u.ID] {
			return queueOnMirror
		}
	case state == mirrorwire.Both:
		return groupAtBoth
	case u.Members > 0, state == mirrorwire.Ready && slices.ContainsFunc(u.Offsets, s.isOwnCommit): // it has moved, even if no mirror runs to report that
	case state == mirrorwire.Ready:
		return groupIsReady
	case state != "":
		return groupAtSource
	}
	return ""
}

// isOwnCommit reports whether an offset in a mirrored topic was committed after the mirror had stopped.
func (s *sourceReaders) isOwnCommit(o group.OffsetInfo) bool {
	return s.image.IsMirror(o.Topic) && o.Committed.After(s.copiedUntil[o.Topic])
}
