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
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// commitInterval is how often unchanged offsets are committed again. The response reveals whether the group has
// moved to the target.
const commitInterval = 30 * time.Second

// groupRound holds the target's state for one round. A group's state is derived from its current offsets at the target,
// not from earlier commits, because the group or a topic may have been deleted since.
type groupRound struct {
	*Mirror
	followed *topicSet
	dryRun   bool
	// ends holds the current end offsets of the copies.
	ends map[string]topicOffsets
	// last holds the end offsets that the copies are expected to reach.
	last map[string]topicOffsets
	// states holds the state of each group that has joined at the target.
	states map[string]string
	// internal lists the mirrors that are internal topics of Kafka Streams applications.
	internal []string
}

// writeGroups commits the offsets at the target, and gives each group its state.
func (m *Mirror) writeGroups(ctx context.Context, f *topicSet, groups []*syncedGroup, dryRun bool) {
	r := &groupRound{Mirror: m, followed: f, dryRun: dryRun, states: map[string]string{}}
	r.ends = m.target.offsets(ctx, highWatermark, f.linked())
	r.last = m.source.offsets(ctx, highWatermark, f.linked())
	linked := map[string]bool{}
	for _, name := range f.linked() {
		linked[name] = true
		state := f.mirrors[name]
		if state.Promoted() { // offsets after the promotion refer to different records in the two clusters
			m.comparePromoted(ctx, state)
			r.ends[name] = m.matchingEnds(state, state.PromotedAt)
			r.last[name] = topicOffsets{at: state.PromotedAt}
			continue
		}
		r.ends[name] = m.matchingEnds(state, r.ends[name].at)
		if isStreamsInternal(name) {
			r.internal = append(r.internal, name)
		}
	}
	listing, cancel := context.WithTimeout(ctx, requestTimeout)
	here, _ := admin.ListGroups(listing, m.target.Client, nil, nil) // the list is only an optimization, because the coordinator checks each commit
	cancel()
	for _, g := range here {
		if g.ProtocolType != "" {
			r.states[g.Name] = g.State
		}
	}
	for some := range slices.Chunk(groups, groupsPerBatch) {
		names := make([]string, len(some))
		for i := range some {
			names[i] = some[i].Name
		}
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		fetched := m.target.Admin.FetchManyOffsets(asking, names...)
		cancel()
		wait.Each(some, len(some), func(g *syncedGroup) error {
			r.write(ctx, g, fetched[g.Name], linked)
			return nil
		})
	}
}

func isStreamsInternal(topic string) bool {
	return strings.HasSuffix(topic, "-changelog") || strings.HasSuffix(topic, "-repartition")
}

func (r *groupRound) write(ctx context.Context, g *syncedGroup, fetched kadm.FetchOffsetsResponse, linked map[string]bool) {
	want := r.clamp(g)
	var others []string
	var err error
	if g.targetOffsets, others, err = offsetsIn(fetched, linked); errors.Is(err, kerr.GroupIDNotFound) {
		g.targetOffsets = map[topicPartition]committed{}
		err = nil
	}
	switch code := admin.CodeOf(err); {
	case code != nil:
		err = r.target.responseError(code.Code, nil, "read group "+g.Name)
	case err != nil:
		err = r.target.explain(ctx, err)
	case r.dryRun:
		g.moved = r.states[g.Name] != "" && (r.states[g.Name] != "Empty" || len(g.targetOffsets)+len(others) > 0)
	case (r.states[g.Name] == "Empty" || r.states[g.Name] == "" && g.moved) && len(g.targetOffsets)+len(others) == 0:
		err = r.replace(ctx, g, want)
	default:
		err = r.copy(ctx, g, want)
	}
	was := g.Group
	r.setState(g, want, err)
	if g.State == mirrorwire.Failing && was.State != g.State && !r.dryRun && ctx.Err() == nil {
		r.cfg.Note("group %s: %s", g.Name, g.Why)
	}
}

// clampedOffsets holds a group's offsets, each limited to the end of its copy. A group that moves too early therefore
// repeats records instead of skipping them.
type clampedOffsets struct {
	offsets map[topicPartition]committed
	// behind is true if the group has read records that have not been copied yet.
	behind bool
	// beyond is true if the group has read records that will never be copied.
	beyond bool
}

func (r *groupRound) clamp(g *syncedGroup) clampedOffsets {
	w := clampedOffsets{offsets: make(map[topicPartition]committed, len(g.offsets))}
	for p, c := range g.offsets {
		end := r.ends[p.topic].of(int(p.partition))
		if last := r.last[p.topic].of(int(p.partition)); c.offset > end && last >= 0 && last <= end {
			w.beyond = true
		} else if c.offset > end {
			w.behind = true
		}
		if end >= 0 {
			w.offsets[p] = committed{min(c.offset, end), c.metadata}
		}
	}
	return w
}

// replace deletes and recreates a group that has neither members nor offsets at the target. Deleting a group's
// topics leaves such a group behind, and it would reject copied offsets.
func (r *groupRound) replace(ctx context.Context, g *syncedGroup, want clampedOffsets) error {
	deleting, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, _ = r.target.Admin.DeleteGroup(deleting, g.Name) // if that fails, the copy finds that the group has moved
	g.sentAt = time.Time{}
	return r.copy(ctx, g, want)
}

// copy commits a group's offsets at the target, and learns from the response whether the group has moved there. A
// group that has moved is still offered the offsets that it lacks or that are ahead at the source, because the
// consumers of some topics may move later. It may accept them only once, so they are sent only when they are
// final.
func (r *groupRound) copy(ctx context.Context, g *syncedGroup, want clampedOffsets) error {
	joined := r.states[g.Name] != ""
	known := g.moved && joined || !g.moved && !joined && maps.Equal(want.offsets, g.targetOffsets)
	if len(want.offsets) > 0 && (!known || time.Since(g.sentAt) >= commitInterval) {
		moved, err := r.commit(ctx, g, want.offsets, mirrorwire.SetCopy)
		if err != nil {
			return err
		}
		if moved && !g.moved {
			r.cfg.Note("group %s: has joined or committed here, so its offsets are no longer copied", g.Name)
		}
		g.moved = moved
		g.sentAt = time.Now()
	}
	lacking := maps.Clone(want.offsets)
	maps.DeleteFunc(lacking, func(p topicPartition, c committed) bool {
		here, has := g.targetOffsets[p]
		return has && here.offset >= c.offset
	})
	if !g.moved || len(lacking) == 0 || want.behind || g.members || g.active() && !r.promoting {
		return nil
	}
	_, err := r.commit(ctx, g, lacking, mirrorwire.SetFill)
	return err
}

// commit commits a group's offsets at the target. moved is true if the target rejects them because the group is already
// in use there.
func (r *groupRound) commit(ctx context.Context, g *syncedGroup, offsets map[topicPartition]committed, mark func(*kmsg.Tags)) (moved bool, _ error) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = g.Name
	mark(&req.UnknownTags)
	byTopic := map[string][]kmsg.OffsetCommitRequestTopicPartition{}
	for p, c := range offsets {
		byTopic[p.topic] = append(byTopic[p.topic], kmsg.OffsetCommitRequestTopicPartition{Partition: p.partition, Offset: c.offset, LeaderEpoch: -1, Metadata: &c.metadata})
	}
	for topic, partitions := range byTopic {
		req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: topic, TopicID: r.followed.mirrors[topic].ID, Partitions: partitions})
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, r.target)
	if err != nil {
		return false, r.target.explain(ctx, err)
	}
	code := int16(0)
	for i, t := range resp.Topics[:min(len(resp.Topics), len(req.Topics))] { // in the order of the request
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
			if at := (topicPartition{req.Topics[i].Topic, p.Partition}); p.ErrorCode == 0 {
				g.targetOffsets[at] = offsets[at]
			}
		}
	}
	if code == mirrorwire.ErrMoved.Code {
		return true, nil
	}
	return false, r.target.responseError(code, nil, "read group "+g.Name+" and its topics")
}

// setState sets the group's State and Why, which say whether its consumers can move. err is the error from reading or
// writing its offsets at the target.
func (r *groupRound) setState(g *syncedGroup, want clampedOffsets, err error) {
	ownsIt := func(topic string) bool { return isStreamsInternal(topic) && strings.HasPrefix(topic, g.Name+"-") }
	missing := slices.IndexFunc(g.others, func(topic string) bool { return r.followed.rejected[topic] != nil || r.followed.stopped[topic] })
	leftOut := slices.IndexFunc(g.others, func(topic string) bool { return ownsIt(topic) && (!r.promoting || !r.followed.notChosen[topic]) })
	g.Why = ""
	switch {
	case err != nil:
		g.State = mirrorwire.Failing
		g.Why = err.Error()
	case g.moved:
		r.setMovedState(g, want)
		return
	case missing >= 0:
		g.State = mirrorwire.Failing
		g.Why = fmt.Sprintf("it reads topic %s, which cannot be mirrored", g.others[missing])
	case leftOut >= 0:
		g.State = mirrorwire.Failing
		g.Why = fmt.Sprintf("the records that wait in its topic %s would be lost; mirror that too", g.others[leftOut])
	case g.active():
		g.State = mirrorwire.Active
	case want.behind:
		g.State = mirrorwire.Behind
	case slices.ContainsFunc(r.internal, ownsIt):
		g.State = mirrorwire.Writes
	default:
		g.State = mirrorwire.Ready
	}
	switch {
	case g.Why != "":
	case want.beyond:
		g.Why = "its offset at the source is beyond what the copy will get, so it resumes at the copy's end"
	case len(g.others) > 0:
		g.Why = "it also has offsets in topics that this mirror does not copy: " + SomeOf(g.others)
	case g.neverJoins:
		g.Why = "it commits without joining, so only its commits show whether it runs: be sure that its consumers have stopped"
	}
}

// setMovedState sets the state of a group that has already joined or committed at the target.
func (r *groupRound) setMovedState(g *syncedGroup, want clampedOffsets) {
	var again int64
	var lacks, further bool
	for p := range g.offsets {
		here, has := g.targetOffsets[p]
		lacks = lacks || !has
		if copied, ok := want.offsets[p]; has && ok {
			again += max(0, copied.offset-here.offset)
			further = further || here.offset > copied.offset
		}
	}
	switch {
	case g.members || g.busy && !g.isNew:
		g.State = mirrorwire.Both
	case again > 0:
		g.State = mirrorwire.Failing
	case lacks && !r.dryRun:
		g.State = mirrorwire.Behind
	default:
		g.State = mirrorwire.Moved
	}
	remedy := "run: fanfold group delete " + g.Name
	if further { // deleting the group would rewind its other partitions
		remedy = "set these partitions with: fanfold group reset-offsets " + g.Name
	}
	switch {
	case again > 0:
		g.Why = fmt.Sprintf("it has joined or committed here, and is %s further at the source; to resume from there, stop its consumers and %s",
			units.Plural(again, "record"), remedy)
	case lacks:
		g.Why = "it has joined or committed here, and lacks some of its offsets; they are copied when it has stopped at the source"
	}
}
