package sharehub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// In a group with deduplication, a goroutine reads the ids of new records and claims them at the group's limiter,
// without holding mu. A record whose id another record has claimed is finished as a duplicate. The rest of this package
// treats the log as ending at the last checked record (stableEnd). Such a group reads only committed records, so an
// aborted record never claims an id.

// claims is the progress of that goroutine. Partition.mu guards it.
type claims struct {
	to      int64     // the records below have claimed their ids, or need not
	running bool      // claimAll is running
	asked   time.Time // when the request that is under way was sent; zero: none is
	failure string    // why the log could not be read the last time
}

// maxClaims limits the claims in one request.
const maxClaims = 5000

// ClaimOf returns the deduplication claim of a record. ok is false if the record has no valid id.
func (h *Hub) ClaimOf(d limiter.Dedup, at limiter.Place, key []byte, headers []record.RecordHeader, timestamp int64) (_ limiter.Claim, ok bool, err error) {
	id, err := limiter.ReadID(headers)
	if id == nil {
		return limiter.Claim{}, false, err
	}
	return limiter.Claim{ID: d.IDOf(key, id), Place: at, Time: h.onClock(time.UnixMilli(timestamp)).UnixMilli()}, true, nil
}

// unclaimed reports whether there are records that have not claimed their ids. The caller holds mu.
func (p *Partition) unclaimed() bool {
	return p.mu.config.Dedup.Window > 0 && p.mu.claims.to < p.committedEnd()
}

// startClaims starts claimAll if it has work. The caller holds mu.
func (p *Partition) startClaims() {
	if !p.mu.claims.running && p.unclaimed() && !p.mu.share.Full() {
		p.mu.claims.running = true
		p.hub.wg.Go(p.claimAll)
	}
}

// claimAll claims ids up to the end of the log.
func (p *Partition) claimAll() {
	var part claimPart
	for p.nextClaims(&part) {
		err := p.readClaims(&part)
		p.withShare(func(s *share.Partition) {
			if p.mu.claims.failure = ""; errors.Is(err, kerr.OffsetOutOfRange) && part.from < p.log.LogStartOffset() {
				s.LogStarts(p.log.LogStartOffset())
				err = nil
			} else if err != nil {
				p.mu.claims.failure = err.Error()
			}
			if part.warning != "" {
				p.warn(part.warned, part.warning)
			}
			part.claims = slices.DeleteFunc(part.claims, func(c limiter.Claim) bool { return !s.MayBeDuplicate(c.Offset) })
			p.mu.claims.asked = p.hub.now()
		})
		if err == nil {
			err = p.sendClaims(&part)
		}
		if err != nil {
			part.to = part.from
			wait.For(p.ctx, time.Second)
		}
	}
}

// claimPart is the part of the log that claimAll is processing.
type claimPart struct {
	dedup      limiter.Dedup
	from, to   int64
	raw        []byte
	claims     []limiter.Claim
	duplicates []int64
	warning    string // about the record at the offset warned
	warned     int64
}

// nextClaims applies the result of a part, and reports whether there is a next one.
func (p *Partition) nextClaims(part *claimPart) bool {
	p.mu.Lock()
	defer p.unlock()
	c := &p.mu.claims
	c.running, c.asked = false, time.Time{}
	p.decided()
	if p.usable() != nil {
		return false
	}
	if part.dedup == p.mu.config.Dedup && part.from == c.to {
		p.mu.share.DropDuplicates(p.hub.now(), part.duplicates)
		c.to = part.to
	}
	c.to = p.mu.share.NextClaim(c.to)
	*part = claimPart{dedup: p.mu.config.Dedup, from: c.to, to: c.to, raw: part.raw, claims: part.claims[:0], duplicates: part.duplicates[:0]}
	c.running = p.unclaimed() && !p.mu.share.Full()
	return c.running
}

// readClaims reads the ids of a part of the log, and sets where the part ends.
func (p *Partition) readClaims(part *claimPart) error {
	r := readWaiting(p.log, partition.FetchRequest{
		Offset: part.from, MaxBytes: fewBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, Committed: true,
	}, p.ctx.Done())
	if r.Err != nil {
		return r.Err
	}
	defer r.Records.Release()
	part.raw = slices.Grow(part.raw[:0], r.Records.Len())[:r.Records.Len()]
	if _, err := r.Records.ReadAt(part.raw, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	for raw := part.raw; len(raw) > 0 && len(part.claims) < maxClaims; {
		h, err := record.ParseHeader(raw)
		if err != nil || h.Bytes() > len(raw) {
			return errors.Join(io.ErrUnexpectedEOF, err)
		}
		if !h.IsControl() && !isAborted(&h, r.Aborted) {
			p.decodeClaims(part, &h, raw[:h.Bytes()])
		}
		raw, part.to = raw[h.Bytes():], h.NextOffset()
	}
	if part.to <= part.from {
		return fmt.Errorf("the log has no records from offset %d on", part.from)
	}
	return nil
}

func (p *Partition) decodeClaims(part *claimPart, h *record.Header, batch []byte) {
	next := part.from
	for r, err := range record.Records(batch, record.Limits{MaxDecompressedBytes: maxDecompressedBytes}) {
		if err != nil {
			part.warned, part.warning = max(next, h.BaseOffset), "its batch cannot be decoded, so its id is ignored: "+err.Error()
			return
		}
		offset := h.RecordOffset(r)
		if offset < max(next, h.BaseOffset) || offset > h.LastOffset() { // a producer's offsets may be out of order
			continue
		}
		next = offset + 1
		c, ok, err := p.hub.ClaimOf(part.dedup, limiter.Place{Partition: p.key.Partition, Offset: offset}, r.Key, r.Headers, h.RecordTimestamp(r))
		if ok {
			part.claims = append(part.claims, c)
		} else if err != nil {
			part.warned, part.warning = offset, "it is not checked for duplicates: "+err.Error()
		}
	}
}

// sendClaims finds out which records of a part are duplicates.
func (p *Partition) sendClaims(part *claimPart) error {
	for some := range slices.Chunk(part.claims, maxClaims) {
		// A retry may still read the request after this call returns, so the request gets a copy of the claims.
		r := &limiter.Claims{Group: p.key.Group, Topic: p.key.Topic, Window: part.dedup.Window, Claims: slices.Clone(some)}
		firsts, err := p.hub.cfg.Limiter.Claim(p.ctx, r)
		if err != nil {
			return err
		}
		for i, first := range firsts {
			if first != some[i].Place {
				part.duplicates = append(part.duplicates, some[i].Offset)
			}
		}
	}
	return nil
}

// freeLostIDs frees the ids of the records that a restored log may have lost from an offset on.
// Otherwise a job that is published again would be the duplicate of one that does not exist. The
// records that are there now have not been delivered, and will claim their ids again.
func (p *Partition) freeLostIDs(from int64) error { return p.freeIDs(from, p.epoch) }

// freeIDs frees the ids of the records from an offset on. A second call with the same number does nothing.
func (p *Partition) freeIDs(from int64, number int32) error {
	window := p.hub.cfg.Rules(p.key).Dedup.Window
	if window == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(p.ctx, limiterSlow)
	defer cancel()
	lost := limiter.Lost(limiter.Place{Partition: p.key.Partition, Offset: from}, number)
	_, err := p.hub.cfg.Limiter.Claim(ctx, &limiter.Claims{Group: p.key.Group, Topic: p.key.Topic, Window: window, Claims: []limiter.Claim{lost}})
	return err
}

// endAtClaims cuts a reading off where the claims end. The caller holds mu.
func (p *Partition) endAtClaims(k *logScan) {
	r, end := &k.reading, max(p.mu.claims.to, k.reading.From)
	if p.mu.config.Dedup.Window == 0 || r.To <= end {
		return
	}
	n := len(r.Batches)
	for n > 0 && max(r.Batches[n-1].First, r.From) >= end {
		n--
	}
	if r.Batches, k.begins, k.ends, r.To = r.Batches[:n], k.begins[:n], k.ends[:n], end; n > 0 {
		r.Batches[n-1].Last = min(r.Batches[n-1].Last, end-1)
	}
}

// awaitClaims waits until the records below an offset have claimed their ids.
func (p *Partition) awaitClaims(ctx context.Context, below func() int64) error {
	end := int64(-1)
	return p.awaitLimiter(ctx, func() bool {
		if end < 0 {
			end = below()
		}
		return p.mu.config.Dedup.Window == 0 || p.mu.claims.to >= end
	})
}

// ClaimAll waits until all records in the log have claimed their ids, and the duplicates among them are stored as
// finished.
func (p *Partition) ClaimAll(ctx context.Context) error {
	if err := p.await(ctx); err != nil {
		return err
	}
	if err := p.awaitClaims(ctx, p.log.HighWatermark); err != nil {
		return err
	}
	return p.changeDurably(ctx, (*share.Partition).Stored)
}
