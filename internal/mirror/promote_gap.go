package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// A job is named by its offset, and workers store job names to skip work that they have already done. The source may
// have finished jobs that were never copied. A forced promotion therefore leaves a gap in the offsets, so that new jobs
// do not reuse those names.

const (
	// gapOffsets must exceed the number of records that a partition of the source has beyond its copy.
	gapOffsets = mirrorwire.GapOffsets
	// gapTries limits the attempts to write a gap to a 0.5 broker. An attempt fails if a running mirror writes at that
	// offset first.
	gapTries = 100
	// gapsInParallel is how many topics get their gaps at a time.
	gapsInParallel = 16
)

// needsGap reports whether jobs are published to a topic. Elsewhere a gap would only inflate the lag of consumer groups.
func (p *promotion) needsGap(name string) bool {
	return p.Force && len(p.queuesOf(name)) > 0 && p.mirrors[name].Configs[setting.TakesDeadLetters] != "true"
}

// leaveGaps writes the gaps while the topics are still mirrors, so that no producer comes first. p.ends then has the
// offsets at which the gaps begin. A topic without its gaps is not promoted.
func (p *promotion) leaveGaps(ctx context.Context) error {
	names := p.names
	errs := wait.Each(names, gapsInParallel, func(name string) error {
		if !p.needsGap(name) {
			return nil
		}
		result := p.results[name]
		result.Notes = append(result.Notes, fmt.Sprintf("new jobs skip %s offsets, so that none gets the name of a job at the source", units.FormatCount(gapOffsets)))
		if p.DryRun {
			return nil
		}
		for number := range p.ends[name].at {
			begin, err := p.leaveGap(ctx, topicPartition{name, int32(number)})
			if err != nil {
				return fmt.Errorf("leave a gap in partition %d: %w; stop fanfold mirror run, and promote it again", number, err)
			}
			p.ends[name].at[number] = begin
		}
		return nil
	})
	for i, err := range errs {
		if err != nil {
			_ = p.skipOrAbort(names[i], err) // with Force, this never returns an error
		}
	}
	return nil
}

// leaveGap returns the offset at which a partition's gap begins. Repeating is safe, because writeGap
// recognizes a gap that is already written.
func (p *promotion) leaveGap(ctx context.Context, at topicPartition) (begin int64, err error) {
	refreshErr := p.target.followLeaders(ctx, func() bool {
		node := p.target.layout.Load().leaderOf(at.topic, p.mirrors[at.topic].ID, at.partition).node
		begin, err = p.writeGap(ctx, at, node)
		return err != nil && (node < 0 || leaderHasMoved(err))
	})
	return begin, cmp.Or(refreshErr, err)
}

// writeGap is one attempt of leaveGap, at the node that is believed to lead the partition.
func (p *promotion) writeGap(ctx context.Context, at topicPartition, node int32) (int64, error) {
	id := p.mirrors[at.topic].ID
	w := &writer{copier: p.copier, node: node}
	for try := 1; ; try++ {
		end := p.target.offsetsAt(ctx, node, highWatermark, []topicPartition{at})[at]
		found, err := p.endsWithGap(ctx, node, at, end.at)
		if err := cmp.Or(end.err, err); err != nil {
			return 0, err
		}
		if found {
			return end.at - gapOffsets, nil
		}
		base := int64(-1) // append at the copy's current end
		if try > 1 {
			base = end.at // a 0.5 broker needs the exact offset
		}
		gap := &pendingWrite{
			partition: &partition{pair: pair{name: at.topic, target: id}, number: at.partition},
			batches:   [][]byte{record.AppendGapMarker(nil, base, gapOffsets, -1)},
		}
		w.produce(ctx, []*pendingWrite{gap})
		if gap.err == nil {
			return gap.storedAt, nil
		}
		if try == gapTries || !errors.Is(gap.err, kerr.OutOfOrderSequenceNumber) {
			return 0, gap.err
		}
	}
}

// endsWithGap reports whether an interrupted promotion has already written the gap. A gap that was copied from the
// source does not count.
func (p *promotion) endsWithGap(ctx context.Context, node int32, at topicPartition, end int64) (bool, error) {
	sourceEnd := topicOffsets{at: p.mirrors[at.topic].Progress.Ends}.of(int(at.partition))
	if end < gapOffsets || end <= max(sourceEnd, p.starts[at.topic].at[at.partition]) {
		return false, nil
	}
	answer, err := p.target.fetchOne(ctx, node, at, end-1)
	if err != nil {
		return false, err
	}
	h, _ := record.ParseHeader(answer.RecordBatches) // the header is zero if there is no batch
	return h.IsControl() && h.BaseOffset == end-gapOffsets, nil
}

// finishGaps marks the gaps of promoted topics as finished in their queues. Otherwise the queues would count each
// unread offset of a gap as a ready job.
func (p *promotion) finishGaps(ctx context.Context, names []string) {
	errs := wait.Each(names, gapsInParallel, func(name string) error {
		if !p.needsGap(name) {
			return nil
		}
		var spans []jobs.Span
		for number, begin := range p.ends[name].at {
			spans = append(spans, jobs.Span{Partition: int32(number), First: begin, Last: begin + gapOffsets - 1})
		}
		ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
		defer cancel()
		queues, err := admin.FindQueues(ctx, p.target.Client, queuewire.List{Topic: name})
		for i := range queues {
			err = cmp.Or(err, jobs.ChangeSpans(ctx, p.target.Cluster(), queues[i].Key(), spans, queuewire.GiveUp))
		}
		return err
	})
	for i, err := range errs {
		if err != nil {
			result := p.results[names[i]]
			result.Notes = append(result.Notes, "its queues count the skipped offsets as ready jobs until their workers get there: "+err.Error())
		}
	}
}
