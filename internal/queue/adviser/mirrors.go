package adviser

import (
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// The values of advice.Reading.AtSource.
const (
	queueOnMirror = "the queue's topic is a mirror, so its jobs run in the source cluster until you run: fanfold mirror promote"
	groupAtSource = "the group reads a mirrored topic and has not moved from the source cluster, so records would be processed twice; " +
		"see when it can move with: fanfold mirror status"
	groupAtBoth = "the group also reads in the mirror's source cluster, so records would be processed twice; stop its consumers there"
)

// sourceReaders lists the groups and queues that read at the sources of this cluster's mirrors, as last reported.
// A report stays valid when the mirror stops, because that does not stop the consumers at the source.
type sourceReaders struct {
	image  *cluster.Image
	groups map[string]mirrorwire.GroupState // the consumer groups that have not finished moving
	queues map[string]bool                  // by group
}

// readersAtSource reads the mirrors' reports in an image. It leaves out promoted topics.
func (a *Adviser) readersAtSource(image *cluster.Image) *sourceReaders {
	if cached := a.readers.Load(); cached != nil && cached.image == image {
		return cached
	}
	s := &sourceReaders{image: image, groups: map[string]mirrorwire.GroupState{}, queues: map[string]bool{}}
	for key := range image.Definitions(mirrorwire.StatePrefix) {
		topic := strings.TrimPrefix(key, mirrorwire.StatePrefix)
		if !image.IsMirror(topic) {
			continue
		}
		state, _ := catalog.MirrorState(image, topic)
		for _, g := range state.Progress.Groups {
			if g.State != mirrorwire.Moved && s.groups[g.Name] != mirrorwire.Both {
				s.groups[g.Name] = g.State
			}
		}
		for _, q := range state.Progress.Queues {
			s.queues[q.Group] = true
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
	case state != "" && u.Members == 0: // a member shows that the group has moved, even if no mirror runs to report that
		return groupAtSource
	}
	return ""
}
