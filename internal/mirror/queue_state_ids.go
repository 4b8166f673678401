package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/limiter"
)

// idsPerRound is how long a round copies deduplication ids before the states have their turn again.
const idsPerRound = time.Second

// copyIDs copies the deduplication ids that are new since the last round. A promotion copies all of them.
func (s *stateRound) copyIDs(ctx context.Context) {
	var due []*queueCopy
	for _, q := range s.queues {
		q.idsErr = nil
		if q.report.Configs == nil || setting.Of(setting.DedupWindow).On(q.report.Configs) {
			due = append(due, q)
		}
	}
	for began := time.Now(); len(due) > 0 && (s.promoting || time.Since(began) < idsPerRound); {
		due = s.copySomeIDs(ctx, due)
	}
}

// copySomeIDs copies a page of each queue's ids, and returns the queues that have more.
func (s *stateRound) copySomeIDs(ctx context.Context, queues []*queueCopy) (more []*queueCopy) {
	type page struct {
		of   *queueCopy
		next mirrorwire.ReadIDs
		more bool
	}
	var reads, writes []mirrorwire.QueueOp
	var pages []page
	for _, q := range queues {
		reads = append(reads, mirrorwire.QueueOp{Topic: q.mirror.Source.Topic, Group: q.Group, ReadIDs: &q.nextID})
	}
	for i, result := range s.source.runOps(ctx, reads) {
		q := queues[i]
		var claims []limiter.Claim
		if len(result.Claims) > 0 {
			claims, result.err = limiter.UnpackClaims(result.Claims)
		}
		q.idsErr = unlessOnlyStarts(result.err)
		n := s.countCopied(q, claims)
		if result.err != nil || n == 0 {
			continue
		}
		next := mirrorwire.ReadIDs{Next: result.First + int64(n), Last: claims[n-1].ID}
		pages = append(pages, page{q, next, result.More && n == len(claims)})
		claims = slices.DeleteFunc(claims[:n], func(c limiter.Claim) bool { return c.Freed() })
		writes = append(writes, mirrorwire.QueueOp{Topic: q.mirror.ID, Group: q.Group, WriteIDs: &mirrorwire.WriteIDs{Claims: limiter.PackClaims(claims)}})
	}
	for i, result := range s.target.runOps(ctx, writes) {
		p := pages[i]
		p.of.idsErr = unlessOnlyStarts(result.err)
		if result.err != nil {
			continue
		}
		p.of.nextID = p.next
		if p.more {
			more = append(more, p.of)
		}
	}
	return more
}

// countCopied returns how many leading claims have their records in the copy. If a deduplication id were copied without
// its job, the target would drop the producer's retry as a duplicate.
func (s *stateRound) countCopied(q *queueCopy, claims []limiter.Claim) int {
	ends := make([]int64, len(q.partitions))
	for number := range ends {
		if s.checkUsable(topicPartition{q.Topic, int32(number)}) == nil {
			ends[number] = s.copiedEnds[q.Topic].of(number)
		}
	}
	for i, c := range claims {
		freesIDs := c.Partition < 0 // see limiter.Lost
		if !freesIDs && c.Offset >= (topicOffsets{at: ends}).of(int(c.Partition)) {
			return i
		}
	}
	return len(claims)
}
