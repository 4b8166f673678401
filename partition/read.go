package partition

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// Isolation levels as requests say them.
const (
	ReadUncommitted int8 = 0
	ReadCommitted   int8 = 1
)

// Read returns committed records from an offset on, as a range of a file. An error is in
// the result.
func (p *Partition) Read(req FetchRequest) FetchResult {
	r := p.read(req)
	// KafkaJS stands still at an answer that has only an empty batch, and kafka-go begins the log again.
	for r.Err == nil && r.Records.Len() == record.HeaderBytes && r.Records.EndOffset() > req.Offset {
		next := r.Records.EndOffset()
		if next >= r.end(&req) && !p.awaitsRecords(next) {
			break // compaction keeps this one, so that readers come to the end of the log
		}
		r.Records.Release()
		req.Offset = next
		req.LastFetchedEpoch = -1
		r = p.read(req)
	}
	return r
}

func (p *Partition) read(req FetchRequest) FetchResult {
	r := FetchResult{
		LogStartOffset: p.logStart.Load(),
		HighWatermark:  p.hw.Load(),
		LeaderEpoch:    p.epoch.Load(),
		DivergingEpoch: -1, DivergingOffset: -1,
	}
	var aborted []abortedTransaction
	if req.Committed && p.transactional.Load() {
		r.LastStableOffset, aborted = p.decided(r.HighWatermark)
	} else {
		r.LastStableOffset = p.stableBelow(r.HighWatermark)
	}
	l := p.log.Load()
	if l == nil {
		_, r.Err = p.writable()
		return r
	}
	if r.Err = p.checkEpoch(req.CurrentLeaderEpoch); r.Err != nil {
		return r
	}
	if req.LastFetchedEpoch >= 0 && p.diverges(req, &r) {
		return r
	}
	switch end := l.EndOffset(); {
	case req.Offset >= r.LogStartOffset && req.Offset > max(end, r.HighWatermark) && !p.Serving():
		r.Err = p.unconfirmed()
	case req.Offset < r.LogStartOffset, req.Offset > max(end, r.HighWatermark):
		r.Err = protocol.Errorf(kerr.OffsetOutOfRange, "offset %d is outside of %d–%d", req.Offset, r.LogStartOffset, end)
	case req.Offset < r.end(&req) && (req.MaxBytes > 0 || req.AtLeastOne):
		if m := p.Manifest(); req.Offset < m.LocalStart { // after aborted was taken, which a new manifest shortens
			var done bool
			if req.Offset, done = p.readRemote(m, req, &r); done {
				break
			}
		}
		if n := len(aborted); n > 0 && aborted[n-1].marker >= req.Offset {
			p.readBeside(aborted, l, req, &r)
		} else {
			p.readLog(l, req, &r)
		}
	}
	return r
}

// end is the offset below which the request gets records.
func (r *FetchResult) end(req *FetchRequest) int64 {
	if req.Committed {
		return r.LastStableOffset
	}
	return r.HighWatermark
}

// readBeside is readLog for records that may belong to aborted transactions. Below the cleaned
// offset there were no such records any more before this read. A transaction whose marker the read has
// skipped is left out, or the reader would take the producer's later records for aborted.
func (p *Partition) readBeside(aborted []abortedTransaction, l *log.Log, req FetchRequest, r *FetchResult) {
	cleaned := l.CleanedOffset()
	p.readLog(l, req, r)
	if r.Records.Len() == 0 {
		return
	}
	abortedWithin(aborted, max(r.Records.FromOffset(), cleaned), r.Records.EndOffset(), func(a *abortedTransaction) {
		r.Aborted = append(r.Aborted, protocol.AbortedTransaction{ProducerID: a.producerID, FirstOffset: a.first, LastOffset: a.marker})
	})
}

func (p *Partition) readLog(l *log.Log, req FetchRequest, r *FetchResult) {
	from, end := p.freed.Load().around(req.Offset, r.end(&req))
	read := func(l *log.Log, end int64) (log.Range, error) {
		if req.Again {
			return l.ReadAgain(from, end, clampInt(req.MaxBytes), req.AtLeastOne)
		}
		return l.Read(from, end, clampInt(req.MaxBytes), req.AtLeastOne)
	}
	var err error
	r.Records, err = read(l, end)
	if now := p.log.Load(); errors.Is(err, log.ErrClosed) && now != l {
		// The replica was started again meanwhile.
		r.Records, err = read(now, min(end, p.hw.Load()))
	}
	if errors.Is(err, log.ErrOffsetOutOfRange) && p.tiered() && req.Offset >= p.logStart.Load() {
		r.Err = protocol.Errorf(kerr.OffsetNotAvailable, "offset %d has just moved to tiered storage", req.Offset)
	} else if errors.Is(err, log.ErrOffsetOutOfRange) {
		// Retention deleted the offset during the read.
		r.LogStartOffset = p.logStart.Load()
		r.Err = protocol.Errorf(kerr.OffsetOutOfRange, "offset %d is below the log start %d", req.Offset, r.LogStartOffset)
	} else if err != nil {
		r.Err = storageError(err)
	}
}

// diverges tells a reader if its last epoch ended here before the offset at which it goes on
// (KIP-595). Only a leader that has applied everything committed before knows that.
func (p *Partition) diverges(req FetchRequest, r *FetchResult) bool {
	epoch, end := p.epochEnd(req.LastFetchedEpoch)
	if epoch == req.LastFetchedEpoch && end >= req.Offset {
		return false
	}
	if !p.Serving() {
		r.Err = p.unconfirmed()
		return true
	}
	if epoch < 0 {
		r.Err = protocol.Errorf(kerr.OffsetOutOfRange, "the last epoch fetched, %d, has not begun here", req.LastFetchedEpoch)
		return true
	}
	r.DivergingEpoch, r.DivergingOffset = epoch, end
	return true
}

// confirmed returns an error as long as a new leader does not know yet what is committed
// (KIP-207).
func (p *Partition) confirmed(current int32) error {
	if err := p.checkEpoch(current); err != nil {
		return err
	}
	if p.writing.Load() != 0 {
		return nil
	}
	if p.Offline() != nil && p.caughtUp.Load() {
		// The last high watermark holds: nothing is written meanwhile.
		return nil
	}
	return p.unconfirmed()
}

// unconfirmed is the error for a client that asks for something that this leader only knows after
// it has committed an entry. The client asks again.
func (p *Partition) unconfirmed() error {
	if err := p.Offline(); err != nil {
		return protocol.Errorf(kerr.KafkaStorageError, "replica is offline: %v", err)
	}
	return protocol.Errorf(kerr.OffsetNotAvailable, "the leader of this term has not committed an entry yet")
}

// EarliestOffset returns the log start, and the leader epoch there.
func (p *Partition) EarliestOffset(currentLeaderEpoch int32) (offset int64, epoch int32, err error) {
	if err := p.confirmed(currentLeaderEpoch); err != nil {
		return -1, -1, err
	}
	offset = p.logStart.Load()
	return offset, p.epochAt(offset), nil
}

// LatestOffset returns the end of the log for a reader of the isolation level, and the
// leader epoch.
func (p *Partition) LatestOffset(currentLeaderEpoch int32, isolation int8) (offset int64, epoch int32, err error) {
	if err := p.confirmed(currentLeaderEpoch); err != nil {
		return -1, -1, err
	}
	if isolation == ReadCommitted {
		return p.LastStableOffset(), p.epoch.Load(), nil
	}
	return p.hw.Load(), p.epoch.Load(), nil
}

// OffsetForTimestamp returns the first record with a timestamp of ts (milliseconds) or
// later.
func (p *Partition) OffsetForTimestamp(ctx context.Context, currentLeaderEpoch int32, ts int64) (TimestampOffset, error) {
	return p.lookUp(ctx, currentLeaderEpoch, func(m *manifest.Manifest, start, end int64) (log.TimestampOffset, bool, error) {
		if start < m.LocalStart {
			if found, ok, err := p.remote.OffsetForTimestamp(ctx, m, ts, start, m.LocalStart); ok || err != nil {
				return found, ok, err
			}
		}
		return p.log.Load().OffsetForTimestamp(ctx, ts, max(start, m.LocalStart), end)
	})
}

// MaxTimestamp returns the record with the largest timestamp (KIP-734).
func (p *Partition) MaxTimestamp(ctx context.Context, currentLeaderEpoch int32) (TimestampOffset, error) {
	return p.lookUp(ctx, currentLeaderEpoch, func(m *manifest.Manifest, start, end int64) (log.TimestampOffset, bool, error) {
		local, ok, err := p.log.Load().MaxTimestamp(ctx, max(start, m.LocalStart), end)
		if err != nil || start >= m.LocalStart || ok && local.Timestamp > m.Essential("", start).Roots.Sum().MaxTime {
			return local, ok, err
		}
		remote, found, err := p.remote.MaxTimestamp(ctx, m, start, end)
		if found && (!ok || remote.Timestamp >= local.Timestamp) {
			return remote, true, err
		}
		return local, ok, err
	})
}

func (p *Partition) lookUp(ctx context.Context, currentLeaderEpoch int32, find func(m *manifest.Manifest, start, end int64) (log.TimestampOffset, bool, error)) (TimestampOffset, error) {
	none := TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}
	if err := p.confirmed(currentLeaderEpoch); err != nil {
		return none, err
	}
	start, end := p.logStart.Load(), p.hw.Load()
	if start >= end {
		return none, nil
	}
	m := p.Manifest()
	if start < m.LocalStart && p.remote == nil {
		return none, remoteError(errNoRemote)
	}
	found, ok, err := find(m, start, end)
	switch {
	case err == nil && p.Manifest().LocalStart > m.LocalStart: // files may have gone during the search
		return p.lookUp(ctx, currentLeaderEpoch, find)
	case err != nil && ctx.Err() != nil:
		return none, ctx.Err()
	case err != nil:
		return none, storageError(err)
	case !ok:
		return none, nil
	}
	return TimestampOffset(found), nil
}
