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
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// commitInterval is how often offsets are sent although they have not changed. That shows whether their group has
	// moved, and brings them back if it was deleted here.
	commitInterval = 30 * time.Second
	// groupsTogether is how many groups are read or written at a time.
	groupsTogether = 64
)

// readers has the source's groups and queues after one round, by topic.
type readers struct {
	groups map[string][]mirrorwire.Group
	queues map[string][]mirrorwire.Queue
	topics map[string]bool // for which it has looked
	// failure says why some may be missing. Then those that were known before must not be forgotten.
	failure error
	hidden  []string // groups that the source's user may not describe
}

// syncer is what the loop over groups remembers.
type syncer struct {
	groups map[string]*syncedGroup
	queues map[admin.Queue]queueConfigs
}

// syncedGroup is a consumer group of the source.
type syncedGroup struct {
	mirrorwire.Group
	members bool                // it has some at the source
	offsets map[place]committed // at the source, in mirrored topics
	others  []string            // the topics of its other offsets
	before  map[place]committed // offsets, one round earlier

	sent   map[place]committed // to the target
	sentAt time.Time
	moved  bool
}

// committed is an offset of a group. It has no leader epoch: the source's would be unknown at the target, where Java's
// consumer would wait for it for ever.
type committed struct {
	offset   int64
	metadata string
}

// syncReaders copies the offsets of groups, and looks at queues. With dryRun it writes nothing.
func (m *Mirror) syncReaders(ctx context.Context, dryRun bool) {
	f := m.topics.Load()
	r := &readers{groups: map[string][]mirrorwire.Group{}, queues: map[string][]mirrorwire.Queue{}, topics: map[string]bool{}}
	for _, name := range f.linked() {
		r.topics[name] = true
	}
	// The list comes first: a group that has no members then has no later commits than those that are read.
	listing, cancel := context.WithTimeout(ctx, askWithin)
	listed, failures := admin.ListGroups(listing, m.source.Client, nil, nil)
	cancel()
	if len(failures) > 0 {
		r.failure = fmt.Errorf("%s: %w", m.source.title, failures[0])
	}
	isQueue := func(g admin.ListedGroup) bool { return g.Type == "share" || g.ProtocolType == "share" }
	m.findQueues(ctx, r, slices.DeleteFunc(slices.Clone(listed), func(g admin.ListedGroup) bool { return !isQueue(g) }))
	groups := m.readGroups(ctx, r, slices.DeleteFunc(listed, isQueue))
	if len(groups) > 0 && !dryRun {
		m.writeGroups(ctx, f, groups)
	}
	for _, g := range groups {
		topics := map[string]bool{}
		for p := range g.offsets {
			topics[p.topic] = true
		}
		for topic := range topics {
			r.groups[topic] = append(r.groups[topic], g.Group)
		}
	}
	if len(r.hidden) > 0 {
		m.noteOnce("%s", r.hiddenText())
	}
	m.groups.Store(r)
}

func (r *readers) hiddenText() string {
	return fmt.Sprintf("the source's user may not describe these groups, so they do not come along: %s", SomeOf(r.hidden))
}

// miss notes that a group of the source could not be read.
func (r *readers) miss(group string, err error) {
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		r.hidden = append(r.hidden, group)
	} else if r.failure == nil && !errors.Is(err, kerr.GroupIDNotFound) {
		r.failure = fmt.Errorf("the source: group %q: %s", group, admin.ProtocolText(err, ""))
	}
}

// readGroups returns the groups that have offsets in mirrored topics, in the order of the list.
func (m *Mirror) readGroups(ctx context.Context, r *readers, listed []admin.ListedGroup) (groups []*syncedGroup) {
	known := map[string]*syncedGroup{}
	for some := range slices.Chunk(listed, groupsTogether) {
		names := make([]string, len(some))
		for i := range some {
			names[i] = some[i].Name
		}
		asking, cancel := context.WithTimeout(ctx, askWithin)
		fetched := m.source.Admin.FetchManyOffsets(asking, names...)
		cancel()
		for _, l := range some {
			g := cmp.Or(m.syncer.groups[l.Name], &syncedGroup{Group: mirrorwire.Group{Name: l.Name}})
			g.members = l.State != "Empty" && l.State != "Dead"
			if err := g.read(fetched[l.Name], r.topics); err != nil {
				r.miss(l.Name, err)
			} else if len(g.offsets) > 0 {
				known[l.Name] = g
				groups = append(groups, g)
			}
		}
	}
	m.syncer.groups = known
	return groups
}

func (g *syncedGroup) read(fetched kadm.FetchOffsetsResponse, mirrored map[string]bool) error {
	if err := cmp.Or(fetched.Err, fetched.Fetched.Error()); err != nil {
		return err
	}
	g.before = g.offsets
	g.offsets = map[place]committed{}
	g.others = nil
	for _, o := range fetched.Fetched.Sorted() {
		switch {
		case o.At < 0:
		case mirrored[o.Topic]:
			g.offsets[place{o.Topic, o.Partition}] = committed{o.At, o.Metadata}
		case !slices.Contains(g.others, o.Topic):
			g.others = append(g.others, o.Topic)
		}
	}
	return nil
}

// writeGroups commits the offsets at the target, and gives each group its state.
func (m *Mirror) writeGroups(ctx context.Context, f *followed, groups []*syncedGroup) {
	ends := m.target.offsets(ctx, highWatermark, f.linked())
	for name, state := range f.mirrors {
		if state.Promoted() { // later offsets are those of other records
			ends[name] = topicOffsets{at: state.PromotedAt}
		} else if m.copier.healthOf(name, false).diverged {
			delete(ends, name)
		}
	}
	listing, cancel := context.WithTimeout(ctx, askWithin)
	here, _ := admin.ListGroups(listing, m.target.Client, nil, nil) // it only saves time: the coordinator decides
	cancel()
	joined := map[string]bool{}
	for _, g := range here {
		joined[g.Name] = g.ProtocolType != ""
	}
	wait.Each(groups, groupsTogether, func(g *syncedGroup) error {
		wanted, exact := g.clamped(ends)
		var err error
		if !maps.Equal(wanted, g.sent) || time.Since(g.sentAt) >= commitInterval || joined[g.Name] != g.moved {
			err = m.commit(ctx, f, g, wanted)
		}
		g.judge(f, exact, err)
		return nil
	})
}

// clamped returns the offsets, each at most the end of its copy. So a group that moves too early repeats records, and
// skips none. exact says that none had to be changed or left out.
func (g *syncedGroup) clamped(ends map[string]topicOffsets) (offsets map[place]committed, exact bool) {
	offsets = make(map[place]committed, len(g.offsets))
	exact = true
	for p, c := range g.offsets {
		end := ends[p.topic].of(int(p.partition))
		exact = exact && c.offset <= end
		if end >= 0 {
			offsets[p] = committed{min(c.offset, end), c.metadata}
		}
	}
	return offsets, exact
}

func (m *Mirror) commit(ctx context.Context, f *followed, g *syncedGroup, offsets map[place]committed) error {
	if len(offsets) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = g.Name
	mirrorwire.SetCopy(&req.UnknownTags)
	byTopic := map[string][]kmsg.OffsetCommitRequestTopicPartition{}
	for p, c := range offsets {
		byTopic[p.topic] = append(byTopic[p.topic], kmsg.OffsetCommitRequestTopicPartition{Partition: p.partition, Offset: c.offset, LeaderEpoch: -1, Metadata: &c.metadata})
	}
	for topic, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: topic, TopicID: f.mirrors[topic].ID, Partitions: partitions})
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	g.sent = nil
	resp, err := req.RequestWith(ctx, m.target)
	if err != nil {
		return m.target.explain(ctx, err)
	}
	code := int16(0)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	moved := code == mirrorwire.ErrMoved.Code
	if code != 0 && !moved {
		return m.target.refusal(code, nil, "read group "+g.Name+" and its topics")
	}
	if moved && !g.moved {
		m.cfg.Note("group %s: has joined or committed here, so its offsets are no longer copied", g.Name)
	}
	g.moved = moved
	g.sent = offsets
	g.sentAt = time.Now()
	return nil
}

// judge says whether the group's consumers can move. err is that of the commit.
func (g *syncedGroup) judge(f *followed, exact bool, err error) {
	active := g.members || !maps.Equal(g.offsets, g.before)
	missing := slices.IndexFunc(g.others, func(topic string) bool { return f.left[topic] != nil || f.stopped[topic] })
	g.Why = ""
	switch {
	case g.moved && (g.members || active && g.before != nil):
		g.State = mirrorwire.Both
	case g.moved:
		g.State = mirrorwire.Moved
	case err != nil:
		g.State = mirrorwire.Failing
		g.Why = err.Error()
	case missing >= 0:
		g.State = mirrorwire.Failing
		g.Why = fmt.Sprintf("it reads topic %s, which cannot be mirrored", g.others[missing])
	case active:
		g.State = mirrorwire.Active
	case !exact:
		g.State = mirrorwire.Behind
	default:
		g.State = mirrorwire.Ready
	}
	if g.Why == "" && !g.moved && len(g.others) > 0 {
		g.Why = "it also has offsets in topics that this mirror does not copy: " + SomeOf(g.others)
	}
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
