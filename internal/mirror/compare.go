package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// After a restore or an unclean election, the source may have different records at the copy's offsets. Copying its
// group and queue positions would then skip unprocessed records in the copy. A position is therefore copied only from a
// partition that is known to match the copy. Otherwise the previous position is kept.

var errNothingToCompare = errors.New("the source has deleted the records that the copy ends with")

// sourceLog identifies a version of a partition's log at the source. Records are replaced only under another leader
// epoch, or in a restored cluster, which has a new id.
type sourceLog struct {
	cluster string
	leader  leader
}

// comparison is the remembered result of compare.
type comparison struct {
	with    sourceLog
	matches bool
}

// copyPartition identifies a partition of the target.
type copyPartition struct {
	topic  mirrorwire.ID
	number int32
}

func (m *Mirror) sourceLogOf(state *mirrorwire.Mirror, number int32) sourceLog {
	source := m.source.layout.Load()
	return sourceLog{source.id, source.leaderOf(state.Topic, state.Source.Topic, number)}
}

// matches reports whether a partition of the source is known to have the records of its copy.
func (m *Mirror) matches(state *mirrorwire.Mirror, number int32) bool {
	if !m.promoting && !state.Promoted() {
		return m.copier.matches(topicPartition{state.Topic, number})
	}
	last := m.syncer.compared[copyPartition{state.ID, number}]
	return last.matches && last.with == m.sourceLogOf(state, number)
}

// remember stores the result of compare, unless a request has failed.
func (m *Mirror) remember(state *mirrorwire.Mirror, number int32, result error) {
	c := comparison{with: m.sourceLogOf(state, number)}
	switch {
	case result == nil:
		c.matches = true
	case errors.Is(result, errNothingToCompare):
		c.matches = c.with.cluster == state.Source.Cluster // the source was not restored
	case !errors.Is(result, errDiverged):
		return
	}
	m.syncer.compared[copyPartition{state.ID, number}] = c
}

// comparePromoted compares the copied part of a promoted topic with the source, which the copier no longer does.
func (m *Mirror) comparePromoted(ctx context.Context, state *mirrorwire.Mirror) {
	var due []int32
	for number := range int32(len(state.PromotedAt)) {
		last, found := m.syncer.compared[copyPartition{state.ID, number}]
		if !found || last.with != m.sourceLogOf(state, number) {
			due = append(due, number)
		}
	}
	if len(due) == 0 {
		return
	}
	starts := m.target.offsets(ctx, logStart, []string{state.Topic})[state.Topic]
	results := wait.Each(due, anchorsInParallel, func(number int32) error {
		return m.compare(ctx, state, number, starts.of(int(number)), state.PromotedAt[number])
	})
	for i, result := range results {
		m.remember(state, due[i], result)
	}
}

// compare checks that the source also has the copy's last batch between start and end. If not, it returns errDiverged
// or errNothingToCompare.
func (m *Mirror) compare(ctx context.Context, state *mirrorwire.Mirror, number int32, start, end int64) error {
	at := topicPartition{state.Topic, number}
	from := m.sourceLogOf(state, number).leader.node
	to := m.target.layout.Load().leaderOf(state.Topic, state.ID, number).node
	if from < 0 || to < 0 {
		return errors.New("it has no leader in one of the clusters")
	}
	anchor, err := m.target.anchorOf(ctx, to, at, start, end)
	sourceEnd := m.source.offsetsAt(ctx, from, highWatermark, []topicPartition{at})[at]
	if err := cmp.Or(err, sourceEnd.err); err != nil {
		return err
	}
	c := cursorAt(start, end, anchor)
	if state.Promoted() {
		c.floor = 0 // the topic has its own retention now, so it may start after the source
	}
	if sourceEnd.at < end {
		return c.rolledBackError(sourceEnd.at)
	}
	for last := int64(-1); (!c.verified() || last < 0 && c.floor > 0) && c.next > last; {
		last = c.next
		answer, err := m.source.fetchOne(ctx, from, at, c.next)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return errNothingToCompare
		}
		if err == nil {
			_, err = c.convert(answer)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// matchingEnds returns the ends of a copy, with −1 for the partitions that are not known to match the source.
func (m *Mirror) matchingEnds(state *mirrorwire.Mirror, ends []int64) topicOffsets {
	ends = slices.Clone(ends)
	for number := range ends {
		if !m.matches(state, int32(number)) {
			ends[number] = -1
		}
	}
	return topicOffsets{at: ends}
}

// allMatch reports whether all partitions of a topic are known to match the source.
func (m *Mirror) allMatch(state *mirrorwire.Mirror) bool {
	for number := range int32(state.Partitions) {
		if !m.matches(state, number) {
			return false
		}
	}
	return true
}
