package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// Status describes a cluster's mirrors as of their last reports.
type Status struct {
	Topics []*admin.MirrorStatus `json:"topics"`
	Groups []GroupStatus         `json:"groups"`
	Left   []mirrorwire.Left     `json:"not_mirrored"`
}

// GroupStatus is a group of the source.
type GroupStatus struct {
	Group  string                `json:"group"`
	State  mirrorwire.GroupState `json:"state"`
	Topics []string              `json:"topics"`
	Why    string                `json:"why,omitempty"`
}

// Further states of a GroupStatus.
const (
	// Unknown means that no mirror is running, or that it has only just started.
	Unknown mirrorwire.GroupState = "unknown"
	// IsQueue marks a share group, which moves when its topic is promoted.
	IsQueue mirrorwire.GroupState = "queue"
)

// groupOrder ranks the states. If a group's state differs between its topics, the earliest state in this list is
// shown.
var groupOrder = []mirrorwire.GroupState{
	mirrorwire.Both, mirrorwire.Failing, Unknown, mirrorwire.Active, mirrorwire.Behind, mirrorwire.Moved, mirrorwire.Writes, mirrorwire.Ready, IsQueue,
}

// StatusOf asks the target about the chosen mirrors. It needs no source.
func StatusOf(ctx context.Context, target *admin.Client, choice Choice) (*Status, error) {
	mirrors, now, err := admin.ListMirrors(ctx, target, "")
	if err != nil {
		return nil, err
	}
	s := &Status{Topics: []*admin.MirrorStatus{}, Groups: []GroupStatus{}, Left: []mirrorwire.Left{}}
	groups := map[string]*GroupStatus{}
	shown := map[string]bool{}
	for i := range mirrors {
		m := &mirrors[i]
		status := admin.StatusOfMirror(m, now)
		if choice.Has(m.Topic) {
			s.Topics = append(s.Topics, status)
		}
		for _, l := range m.Progress.Left {
			if status.Running && choice.Has(l.Topic) {
				s.Left = append(s.Left, l)
			}
		}
		for _, g := range groupsOf(m, status.Running) { // include unchosen topics, because a group moves with all its topics
			addGroup(groups, g, m.Topic)
			shown[g.Name] = shown[g.Name] || choice.Has(m.Topic)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if shown[name] {
			s.Groups = append(s.Groups, *groups[name])
		}
	}
	return s, nil
}

func groupsOf(m *mirrorwire.Mirror, running bool) (groups []mirrorwire.Group) {
	if m.Promoted() && !running { // the move is over
		return nil
	}
	for _, g := range m.Progress.Groups {
		if !running && g.State != mirrorwire.Moved && g.State != IsQueue {
			g = mirrorwire.Group{Name: g.Name, State: Unknown}
		}
		groups = append(groups, g)
	}
	for _, q := range m.Progress.Queues {
		if q.Group != "" && !m.Promoted() {
			groups = append(groups, mirrorwire.Group{Name: q.Group, State: IsQueue})
		}
	}
	return groups
}

func addGroup(groups map[string]*GroupStatus, g mirrorwire.Group, topic string) {
	status := cmp.Or(groups[g.Name], &GroupStatus{Group: g.Name, State: g.State, Why: g.Why})
	groups[g.Name] = status
	if !slices.Contains(status.Topics, topic) {
		status.Topics = append(status.Topics, topic)
	}
	if slices.Index(groupOrder, g.State) < slices.Index(groupOrder, status.State) {
		status.State = g.State
		status.Why = g.Why
	}
}

// HasProblem reports whether anything needs an operator's attention.
func (s *Status) HasProblem() bool {
	return len(s.Left) > 0 ||
		slices.ContainsFunc(s.Topics, func(t *admin.MirrorStatus) bool { return len(t.Problems) > 0 }) ||
		slices.ContainsFunc(s.Groups, func(g GroupStatus) bool { return g.State == mirrorwire.Failing || g.State == mirrorwire.Both })
}
