package sharehub

import (
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Purge finishes the records from first to last that are not locked, including delayed ones, and returns when
// that is stored. It counts them in the same step, so publishers and workers cannot falsify the count.
// Locked is the number of locked records in the whole partition.
func (p *Partition) Purge(ctx context.Context, first, last int64) (purged queuewire.Purged, _ error) {
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		now := p.hub.now()
		last = min(last, p.log.HighWatermark()-1)
		// What retention and expiry have removed by now must not count.
		s.LogStarts(p.log.LogStartOffset())
		s.Tick(now)
		before := s.Finished(first, last)
		done = s.Discard(now, first, last, token)
		purged.Jobs = s.Finished(first, last) - before
		purged.Locked = s.Count(share.Acquired)
		return done
	})
	return purged, err
}
