package simtest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// spot is an offset of a partition.
type spot struct {
	place
	offset int64
}

// groupPlace is where a group has an offset.
type groupPlace struct {
	place
	group uint32
}

// sighting is when a reader first got a record at the target, and where its batch ends.
type sighting struct {
	at       time.Time
	batchEnd int64
}

// copyLog has what the histories do not tell about a copy. A copy deletes what its source deletes, so in the end
// nobody can see there which records it once had.
type copyLog struct {
	kills atomic.Int64

	mu        sync.Mutex
	topics    map[mirrorwire.ID]*Topic
	senders   map[spot][]machine // of each record that was sent to the target
	reporters map[spot][]machine // of each loss, by its end
	read      map[spot]sighting
	batchEnds map[spot]bool // of the batches that a reader got at the target
	latest    []uint32      // the groups of the source's commits, in their order
	committed map[groupPlace][]int64

	// copied has what the target has told of these groups. It belongs to watchGroups until that ends.
	copied map[groupPlace][]int64
}

func newCopyLog() *copyLog {
	return &copyLog{
		topics: map[mirrorwire.ID]*Topic{}, senders: map[spot][]machine{}, reporters: map[spot][]machine{},
		read: map[spot]sighting{}, batchEnds: map[spot]bool{},
		committed: map[groupPlace][]int64{}, copied: map[groupPlace][]int64{},
	}
}

// recordsOf returns where the records of a batch are. No topic is compacted, so a batch has no holes.
func recordsOf(at place, h *record.Header) (all []spot) {
	for i := int64(0); i < int64(h.Records) && !h.IsControl(); i++ {
		all = append(all, spot{at, h.BaseOffset + i})
	}
	return all
}

// noteSent notes the records and the losses in a mirror's request.
func (m *mirroring) noteSent(by machine, req kmsg.Request) {
	m.seen.mu.Lock()
	defer m.seen.mu.Unlock()
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				h, _ := record.ParseHeader(p.Records) // the target refuses a wrong one
				for _, one := range recordsOf(place{m.copyOf(t.TopicID), p.Partition}, &h) {
					m.seen.senders[one] = append(m.seen.senders[one], by)
				}
			}
		}
	case *kmsg.DescribeClusterRequest:
		call, _ := mirrorwire.CallOf(&req.UnknownTags) // likewise
		for _, report := range cmp.Or(call, &mirrorwire.Call{}).Report {
			for _, loss := range report.Losses {
				end := spot{place{m.copyOf(report.ID), loss.Partition}, loss.To}
				m.seen.reporters[end] = append(m.seen.reporters[end], by)
			}
		}
	}
}

// copyOf returns the topic that has an id at the target. It is nil if no node has known the id yet, and then none
// takes a request for it. The caller holds the copyLog's mu.
func (m *mirroring) copyOf(id mirrorwire.ID) *Topic {
	if t := m.seen.topics[id]; t != nil {
		return t
	}
	for _, n := range m.target.cluster.nodes {
		local := n.Local()
		if local == nil {
			continue
		}
		for _, t := range m.target.topics {
			if known := local.Image().TopicByID(id); known != nil && known.Name == t.Name {
				m.seen.topics[id] = t
			}
		}
	}
	return m.seen.topics[id]
}

// noteRead notes a batch that a reader got at the target.
func (l *copyLog) noteRead(at place, h *record.Header) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.batchEnds[spot{at, h.NextOffset()}] = true
	for _, one := range recordsOf(at, h) {
		l.read[one] = cmp.Or(l.read[one], sighting{time.Now(), h.NextOffset()})
	}
}

// noteCommit notes an offset that a group has sent to the source, whatever became of it.
func (l *copyLog) noteCommit(at groupPlace, offset int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.committed[at] = append(l.committed[at], offset)
	l.latest = append(l.latest, at.group)
}

// recentGroup returns a group that has committed at the source of late, or 0.
func (l *copyLog) recentGroup(c *committer) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	recent := l.latest[max(0, len(l.latest)-200):]
	if len(recent) == 0 {
		return 0
	}
	return recent[c.rng.IntN(len(recent))]
}

// watchGroups asks the target for copied offsets until ctx ends. None may be beyond the copy's end.
func (m *mirroring) watchGroups(ctx context.Context, c *committer) {
	defer c.client.Close()
	w := m.target
	for wait.For(ctx, 50*time.Millisecond) {
		c.group = m.seen.recentGroup(c)
		topic := w.topics[c.rng.IntN(len(w.topics))]
		offsets, _ := c.fetch(ctx, topic)
		for number, offset := range offsets {
			at := groupPlace{place{topic, number}, c.group}
			if offset < 0 || slices.Contains(m.seen.copied[at], offset) {
				continue
			}
			m.seen.copied[at] = append(m.seen.copied[at], offset)
			if end, err := w.listOffset(ctx, c.client, at.place, latest); err == nil && offset > end {
				w.complain("%s has the offset %d in %v, which ends at %d", c.name(), offset, listOf(at.place), end)
			}
		}
	}
}

// checkOffsets checks that each copied offset was committed at the source, or else is an end that the copy once had,
// below one that was committed. Which ends it had is not known for what was deleted.
func (m *mirroring) checkOffsets() {
	for at, offsets := range m.seen.copied {
		committed := m.seen.committed[at]
		for _, offset := range offsets {
			m.figures.Offsets++
			wasEnd := m.seen.batchEnds[spot{at.place, offset}] || offset <= m.source.mu.deletions[at.place]
			clamped := wasEnd && slices.ContainsFunc(committed, func(c int64) bool { return c > offset })
			if !clamped && !slices.Contains(committed, offset) {
				m.target.complain("group %d had the offset %d in %v, which it has never committed at the source", at.group, offset, listOf(at.place))
			}
		}
	}
}

// awaitSame waits until both clusters have the same starts, ends and offsets of groups.
func (m *mirroring) awaitSame(ctx context.Context) error {
	return m.eventually(ctx, "compare the clusters", func(source, target *admin.Client) error {
		for _, t := range m.source.topics {
			if err := sameBounds(ctx, source, target, t); err != nil {
				return err
			}
		}
		return sameOffsets(ctx, source, target)
	})
}

// boundsOf returns the start and the end of each partition.
func boundsOf(ctx context.Context, c *admin.Client, t *Topic) (bounds [][2]int64, _ error) {
	starts, startErr := c.Admin.ListStartOffsets(ctx, t.Name)
	ends, endErr := c.Admin.ListEndOffsets(ctx, t.Name)
	for number := range t.Partitions {
		bounds = append(bounds, [2]int64{starts[t.Name][number].Offset, ends[t.Name][number].Offset})
	}
	return bounds, cmp.Or(startErr, endErr, starts.Error(), ends.Error())
}

func sameBounds(ctx context.Context, source, target *admin.Client, t *Topic) error {
	want, sourceErr := boundsOf(ctx, source, t)
	got, targetErr := boundsOf(ctx, target, t)
	if err := cmp.Or(sourceErr, targetErr); err != nil {
		return err
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("the partitions of %s have the bounds %v, and %v at the source", t.Name, got, want)
	}
	return nil
}

func sameOffsets(ctx context.Context, source, target *admin.Client) error {
	groups, groupsErr := source.Admin.ListGroups(ctx)
	ends, endsErr := target.Admin.ListEndOffsets(ctx)
	if err := cmp.Or(groupsErr, endsErr, ends.Error()); err != nil {
		return err
	}
	copied := target.Admin.FetchManyOffsets(ctx, groups.Groups()...)
	for group, committed := range source.Admin.FetchManyOffsets(ctx, groups.Groups()...) {
		if err := cmp.Or(committed.Err, committed.Fetched.Error()); err != nil {
			return err
		}
		for _, want := range committed.Fetched.Sorted() {
			end := ends[want.Topic][want.Partition].Offset
			if got, ok := copied[group].Fetched.Lookup(want.Topic, want.Partition); !ok || got.At != min(want.At, end) {
				return fmt.Errorf("%s has the offset %d in %s-%d, which ends at %d, and %d at the source", group, got.At, want.Topic, want.Partition, end, want.At)
			}
		}
	}
	return nil
}

// checkLosses compares the losses that the target has stored with what it was sent, and what was read there.
func (m *mirroring) checkLosses(ctx context.Context) error {
	return m.eventually(ctx, "ask for losses", func(_, target *admin.Client) error {
		for _, t := range m.target.topics {
			mirrors, _, listErr := admin.ListMirrors(ctx, target, t.Name)
			bounds, boundsErr := boundsOf(ctx, target, t)
			if err := cmp.Or(listErr, boundsErr); err != nil {
				return err
			}
			if len(mirrors) != 1 {
				return fmt.Errorf("%s is no mirror", t.Name)
			}
			m.checkLossesOf(t, &mirrors[0].State, bounds)
		}
		return nil
	})
}

func (m *mirroring) checkLossesOf(t *Topic, state *mirrorwire.State, bounds [][2]int64) {
	if !t.Trimmed {
		if state.Lost > 0 {
			m.target.complain("a loss is made up: %s reports %v", t.Name, state.Losses)
		}
		return
	}
	m.figures.Lost = state.Lost
	m.seen.mu.Lock()
	defer m.seen.mu.Unlock()
	var unsent int64
	for number := range t.Partitions {
		unsent += m.seen.unsent(place{t, number}, bounds[number][1])
	}
	if state.Lost < unsent {
		m.target.complain("a loss is not reported: %s never got %d records, and reports %d: %v", t.Name, unsent, state.Lost, state.Losses)
	}
	for _, loss := range state.Losses {
		if offset, madeUp := m.seen.madeUp(t, loss); madeUp {
			m.target.complain("a loss is made up: %s reports that %v, and a reader got offset %d", t.Name, loss, offset)
		}
	}
}

// unsent counts the offsets that no mirror has sent, from the first one that was sent on. Earlier ones may have been
// deleted before the mirror began. The caller holds mu.
func (l *copyLog) unsent(at place, end int64) (count int64) {
	begun := false
	for offset := range end {
		sent := len(l.senders[spot{at, offset}]) > 0
		begun = begun || sent
		if begun && !sent {
			count++
		}
	}
	return count
}

// madeUp returns a record of a loss that a reader got, and that the reporter should have known of. It cannot know what
// another mirror writes meanwhile. And the batch at the source's new start is copied whole. The caller holds mu.
func (l *copyLog) madeUp(t *Topic, loss mirrorwire.Loss) (offset int64, _ bool) {
	at := place{t, loss.Partition}
	for offset := loss.From; offset < loss.To; offset++ {
		seen, read := l.read[spot{at, offset}]
		couldNotKnow := func(reporter machine) bool {
			return seen.at.After(reporter.started) && slices.ContainsFunc(l.senders[spot{at, offset}], func(sender machine) bool { return sender != reporter })
		}
		if read && seen.batchEnd <= loss.To && !slices.ContainsFunc(l.reporters[spot{at, loss.To}], couldNotKnow) {
			return offset, true
		}
	}
	return 0, false
}
