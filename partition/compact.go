package partition

import (
	"context"
	"errors"
	"math"

	"github.com/fanfold/fanfold/log"
)

// Cleanable says what there is to compact in a partition.
type Cleanable struct {
	UpTo       int64 // end offset of the newest segment that may be compacted
	CleanBytes int64 // of segments that were compacted
	DirtyBytes int64 // of segments that were not, and may be
	Due        bool  // some of them waited for longer than max.compaction.lag.ms
	Wanted     bool  // they are due, or more than min.cleanable.dirty.ratio
}

// Ratio is the share of bytes that is dirty, 0 to 1.
func (c Cleanable) Ratio() float64 {
	if c.DirtyBytes == 0 {
		return 0
	}
	return float64(c.DirtyBytes) / float64(c.CleanBytes+c.DirtyBytes)
}

// Cleanable returns what compaction may do: sealed segments of committed records, in which all
// transactions are decided, and none younger than min.compaction.lag.ms. A segment that is partly
// compacted counts as dirty. ok is false if the topic is not compacted, if it has records only in tiered storage, or if the replica is
// offline.
func (p *Partition) Cleanable() (c Cleanable, ok bool) { return p.CleanableBelow(math.MaxInt64) }

// CleanableBelow is Cleanable, but leaves out the segments that have records from an offset on.
func (p *Partition) CleanableBelow(offset int64) (c Cleanable, ok bool) {
	cfg, l := p.config.Load(), p.log.Load()
	if !cfg.Compact || p.LocalStartOffset() > p.logStart.Load() || l == nil || p.Offline() != nil {
		return c, false
	}
	now, stable, cleaned := p.now().UnixMilli(), p.LastStableOffset(), l.CleanedOffset()
	for _, s := range l.Segments() {
		if s.Active || s.EndOffset > min(stable, offset) {
			break
		}
		if s.EndOffset <= cleaned {
			c.CleanBytes += s.Bytes
			continue
		}
		newest := s.MaxTimestamp
		if newest < 0 {
			newest = s.Modified.UnixMilli()
		}
		if cfg.MinCompactionLagMillis > 0 && newest > now-cfg.MinCompactionLagMillis {
			break
		}
		c.UpTo = s.EndOffset
		c.DirtyBytes += s.Bytes
		c.Due = c.Due || s.FirstTimestamp > 0 && s.FirstTimestamp < now-cfg.MaxCompactionLagMillis
	}
	c.Wanted = c.DirtyBytes > 0 && (c.Due || c.Ratio() > cfg.MinCleanableDirtyRatio)
	return c, true
}

// RollAged seals the segment that is appended to, if it is older than the topic's
// segment.ms or max.compaction.lag.ms. It is for logs that nobody appends to.
func (p *Partition) RollAged() error {
	l, g := p.log.Load(), p.group.Load()
	if l == nil || g == nil || p.Offline() != nil {
		return nil
	}
	err := l.RollAged()
	if err != nil {
		(*g).CheckLog()
	}
	return err
}

// Compact makes one pass of compaction over the segments that end at or below upTo
// (Cleanable.UpTo). opts says how. Options that follow from the topic's configs are
// filled in.
func (p *Partition) Compact(ctx context.Context, upTo int64, opts log.CompactOptions) (log.CompactStats, error) {
	cfg, l, g := p.config.Load(), p.log.Load(), p.group.Load()
	if l == nil || g == nil {
		return log.CompactStats{}, errors.New("replica is not there yet")
	}
	stable, aborted := p.decided(p.hw.Load())
	if stable < upTo {
		return log.CompactStats{}, nil // the log is being applied again
	}
	if l.SettledOffset() < upTo {
		if err := (*g).Settle(ctx, upTo); err != nil {
			return log.CompactStats{}, err
		}
	}
	opts.UpTo = upTo
	opts.DeleteRetention = cfg.DeleteRetentionMillis
	opts.MaxDecompressedBytes = cfg.MaxDecompressedBytes
	opts.Aborted = func(producerID, offset int64) bool { return isAborted(aborted, producerID, offset) }
	stats, err := l.Compact(ctx, opts)
	if err != nil {
		(*g).CheckLog()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.transactions.trim(l.CleanedOffset())
	return stats, err
}
