package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

const (
	// groupsPerBatch is how many groups are read or written at a time.
	groupsPerBatch = 64
	// maxCommitGap is the longest time without a commit for which a group without members still counts as active.
	maxCommitGap = 2 * time.Minute
)

// readers has the source's groups and queues after one round, by topic.
type readers struct {
	groups map[string][]mirrorwire.Group
	queues map[string][]mirrorwire.Queue
	// topics holds the topics that this round covered.
	topics map[string]bool
	// failure is set if some groups or queues could not be read. Those from earlier rounds must then be kept.
	failure error
	// hidden lists the groups that the source's user may not describe.
	hidden []string

	// sourceStarts holds the start offsets of each queue, as the source reported them in this round.
	sourceStarts map[admin.Queue][]int64
	// stateFailures maps a topic to the reason why the state of one of its queues is not being copied.
	stateFailures map[string]error
	// startsWarnings holds the result of startsWarning for the queues for which it is known in this round.
	startsWarnings map[admin.Queue]string
}

// syncer holds the state that the group loop keeps between rounds.
type syncer struct {
	groups map[string]*syncedGroup
	queues map[admin.Queue]queueConfigs
	// clusters holds the source and target cluster ids. If either changes, copies and unmirrored are discarded.
	clusters   [2]string
	copies     map[queueID]*queueCopy
	unmirrored map[string]*unmirroredTopic
	// compared has the partitions that the copier does not compare, because they are promoted or about to be.
	compared map[copyPartition]comparison
}

// syncedGroup is a consumer group of the source.
type syncedGroup struct {
	mirrorwire.Group
	// members is true if the group has members at the source.
	members bool
	// offsets holds the group's committed offsets at the source, for mirrored topics only.
	offsets map[topicPartition]committed
	// others lists the topics in which the group has offsets, but which are not mirrored.
	others []string
	// busy is true if the group has members at the source, or has committed there since the last round.
	busy bool
	// isNew is true in the first round that sees the group.
	isNew bool

	// neverJoins is true for consumers that assign partitions themselves, as Flink does. Only their commits show that
	// they are running, and those may be minutes apart.
	neverJoins bool
	changedAt  time.Time
	// pause is the longest observed interval between two commits while the group had no members.
	pause time.Duration

	// targetOffsets holds the group's committed offsets at the target.
	targetOffsets map[topicPartition]committed
	sentAt        time.Time
	moved         bool
}

// committed is a group's committed offset. It omits the leader epoch, because the target does not know the source's
// epochs and the Java consumer would wait for that epoch forever.
type committed struct {
	offset   int64
	metadata string
}

// syncReaders copies the offsets of groups, and the states of queues. With dryRun it writes nothing.
func (m *Mirror) syncReaders(ctx context.Context, dryRun bool) {
	f := m.topics.Load()
	r := &readers{groups: map[string][]mirrorwire.Group{}, queues: map[string][]mirrorwire.Queue{}, topics: map[string]bool{}}
	r.sourceStarts = map[admin.Queue][]int64{}
	r.stateFailures = map[string]error{}
	r.startsWarnings = map[admin.Queue]string{}
	for _, name := range f.linked() {
		r.topics[name] = true
	}
	// List the groups before reading their offsets, so that the offsets of a group without members are final.
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	listed, failures := admin.ListGroups(listing, m.source.Client, nil, nil)
	cancel()
	if len(failures) > 0 {
		r.failure = fmt.Errorf("%s: %w", m.source.title, failures[0])
	}
	if len(failures) == 0 && len(listed) == 0 {
		m.logOnce("the source shows no group; if it has some, its user needs permission to describe them")
	}
	if len(failures) == 0 {
		listed = withReported(listed, f)
	}
	isQueue := func(g admin.ListedGroup) bool { return g.Type == "share" || g.ProtocolType == "share" }
	// Groups come first, because some brokers block the connection while they wait for a queue's missing leader.
	groups := m.readGroups(ctx, r, slices.DeleteFunc(slices.Clone(listed), isQueue))
	if len(groups) > 0 {
		m.writeGroups(ctx, f, groups, dryRun)
	}
	m.findQueues(ctx, r, slices.DeleteFunc(listed, func(g admin.ListedGroup) bool { return !isQueue(g) }))
	for name := range r.topics {
		if mirror := f.mirrors[name]; r.failure != nil || !m.allMatch(mirror) { // a restored source may have lost queues
			r.queues[name] = withEarlier(r.queues[name], mirror.Progress.Queues)
		}
	}
	m.addQueueConfigs(ctx, f, r)
	for _, g := range groups {
		topics := map[string]bool{}
		for p := range g.offsets {
			topics[p.topic] = true
		}
		for topic := range topics {
			r.groups[topic] = append(r.groups[topic], g.Group)
		}
	}
	r.keepHidden(f)
	if len(r.hidden) > 0 {
		m.logOnce("%s", r.hiddenText())
	}
	switch err := m.checkRestored(f); {
	case dryRun && !m.promoting: // `mirror check` has no copies
	case err != nil:
		r.keepQueues(f, err)
	default:
		m.copyStates(ctx, f, r, dryRun)
	}
	m.groups.Store(r)
}

// withReported adds the previously reported groups and queues that the source no longer lists. Only a request by name
// reveals whether they were deleted or are hidden by an ACL.
func withReported(listed []admin.ListedGroup, f *topicSet) []admin.ListedGroup {
	has := map[string]bool{"": true} // the target reports a hidden group with an empty name
	for _, g := range listed {
		has[g.Name] = true
	}
	add := func(name, kind string) {
		if !has[name] {
			has[name] = true
			listed = append(listed, admin.ListedGroup{Name: name, Type: kind, State: "Dead"})
		}
	}
	for _, name := range f.linked() {
		for _, q := range f.mirrors[name].Progress.Queues {
			add(q.Group, "share")
		}
		for _, g := range f.mirrors[name].Progress.Groups {
			if g.State != mirrorwire.Moved {
				add(g.Name, "")
			}
		}
	}
	return listed
}

// keepHidden keeps the groups and queues of the last reports that the source's user may no longer describe.
func (r *readers) keepHidden(f *topicSet) {
	for _, name := range r.hidden {
		for topic := range r.topics {
			last := &f.mirrors[topic].Progress
			queue := slices.IndexFunc(last.Queues, func(q mirrorwire.Queue) bool { return q.Group == name })
			if queue >= 0 {
				r.queues[topic] = withEarlier(r.queues[topic], last.Queues[queue:queue+1])
			}
			if queue >= 0 || slices.ContainsFunc(last.Groups, func(g mirrorwire.Group) bool { return g.Name == name }) {
				r.groups[topic] = append(r.groups[topic], mirrorwire.Group{Name: name, State: mirrorwire.Failing, Why: "the source's user may no longer describe it"})
			}
		}
	}
}

func (r *readers) hiddenText() string {
	return fmt.Sprintf("the source's user may not describe these groups, so their offsets are not copied: %s", SomeOf(r.hidden))
}

// recordReadError records that a group could not be read at the source.
func (r *readers) recordReadError(group string, err error) {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		r.hidden = append(r.hidden, group)
	} else if r.failure == nil && !errors.Is(err, kerr.GroupIDNotFound) {
		r.failure = fmt.Errorf("the source: group %q: %s", group, admin.ProtocolText(err, ""))
	}
}

// readGroups returns the groups that have offsets in mirrored topics, in the order of the list.
func (m *Mirror) readGroups(ctx context.Context, r *readers, listed []admin.ListedGroup) (groups []*syncedGroup) {
	known := map[string]*syncedGroup{}
	for some := range slices.Chunk(listed, groupsPerBatch) {
		names := make([]string, len(some))
		for i := range some {
			names[i] = some[i].Name
		}
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		fetched := m.source.Admin.FetchManyOffsets(asking, names...)
		cancel()
		for _, l := range some {
			g := cmp.Or(m.syncer.groups[l.Name], &syncedGroup{Group: mirrorwire.Group{Name: l.Name}})
			offsets, others, err := offsetsIn(fetched[l.Name], r.topics)
			if err != nil {
				r.recordReadError(l.Name, err)
			} else if len(offsets) > 0 {
				g.neverJoins = l.ProtocolType == ""
				g.observe(offsets, l.State != "Empty" && l.State != "Dead")
				g.others = others
				known[l.Name] = g
				groups = append(groups, g)
			}
		}
	}
	m.syncer.groups = known
	return groups
}

// offsetsIn returns a group's offsets in mirrored topics, and the names of the other topics in which it has offsets.
func offsetsIn(fetched kadm.FetchOffsetsResponse, mirrored map[string]bool) (offsets map[topicPartition]committed, others []string, _ error) {
	if err := cmp.Or(fetched.Err, fetched.Fetched.Error()); err != nil {
		return nil, nil, err
	}
	offsets = map[topicPartition]committed{}
	for _, o := range fetched.Fetched.Sorted() {
		switch {
		case o.At < 0:
		case mirrored[o.Topic]:
			offsets[topicPartition{o.Topic, o.Partition}] = committed{o.At, o.Metadata}
		case !slices.Contains(others, o.Topic):
			others = append(others, o.Topic)
		}
	}
	return offsets, others, nil
}

// observe updates the group with the offsets and membership that this round found at the source.
func (g *syncedGroup) observe(offsets map[topicPartition]committed, members bool) {
	changed := !maps.Equal(offsets, g.offsets)
	g.isNew = g.offsets == nil
	switch {
	case members:
		g.pause = 0
	case changed && !g.isNew && g.neverJoins:
		g.pause = max(g.pause, time.Since(g.changedAt))
	}
	if changed || members {
		g.changedAt = time.Now()
	}
	g.offsets = offsets
	g.members = members
	g.busy = members || changed
}

// active reports whether the group's consumers may still be running at the source.
func (g *syncedGroup) active() bool {
	return g.busy || time.Since(g.changedAt) < min(2*g.pause, maxCommitGap)
}

// maxListed is how many names or problems a message lists.
const maxListed = 10

// SomeOf lists the first names, and counts the others.
func SomeOf(names []string) string {
	if len(names) > maxListed {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), len(names)-maxListed)
	}
	return strings.Join(names, ", ")
}
