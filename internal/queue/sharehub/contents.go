package sharehub

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// mostSeen is the most records that are decoded for one share.Reading, however large the batches
// are. It limits how long mu is held.
const mostSeen = 10_000

// readContents decodes the unseen batches of k.reading, and fills in the delays and keys of their
// records. It shortens the reading if it has more than mostSeen such records. The caller holds mu.
func (p *Partition) readContents(k *logScan, r log.Range) error {
	k.later, k.keys = k.later[:0], k.keys[:0]
	left := int64(mostSeen)
	for i := 0; i < len(k.reading.Batches); i++ {
		b := &k.reading.Batches[i]
		from, unseen := p.mu.share.Unseen(max(b.First, k.reading.From), b.Last)
		if !unseen {
			continue
		}
		if b.Last-from+1 >= left {
			b.Last = from + left - 1
			k.endWith(i)
		}
		left -= b.Last - from + 1
		raw, err := k.readBatch(r, i)
		if err != nil {
			return err
		}
		if err := p.decode(k, b, raw, from); err != nil {
			b.Later, b.Keys, b.Unreadable = nil, nil, fmt.Sprintf("The broker cannot decode the record's batch to read its key and delay: %v.", err)
			if !p.mu.config.DeadLetters {
				p.warn(from, "its batch cannot be decoded, so its key and its delay do not count: "+err.Error())
			}
		}
	}
	return nil
}

// endWith cuts the reading off after batch i.
func (k *logScan) endWith(i int) {
	k.reading.Batches, k.begins, k.ends = k.reading.Batches[:i+1], k.begins[:i+1], k.ends[:i+1]
	k.reading.To = k.reading.Batches[i].Last + 1
}

// readBatch returns the bytes of batch i. They are valid until the next call.
func (k *logScan) readBatch(r log.Range, i int) ([]byte, error) {
	raw := k.batch(k.ends[i] - k.begins[i])
	if _, err := r.ReadAt(raw, int64(k.begins[i])); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read a record batch: %w", err)
	}
	return raw, nil
}

// decode fills b.Later and b.Keys from the records of raw, from the offset from on. The caller
// holds mu.
func (p *Partition) decode(k *logScan, b *share.Read, raw []byte, from int64) error {
	cfg := &p.mu.config
	h, err := record.ParseHeader(raw)
	if err != nil || !cfg.Ordered && !mayHaveDelays(&h, raw) {
		return err
	}
	later, keys := len(k.later), len(k.keys)
	for r, err := range record.Records(raw, record.Limits{MaxDecompressedBytes: maxDecompressedBytes}) {
		if err != nil {
			return err
		}
		offset := h.RecordOffset(r)
		if offset > b.Last {
			break
		}
		if offset < from || offset <= k.last(later, keys) { // a producer's offsets may be out of order
			continue
		}
		if cfg.Ordered && r.Key != nil {
			k.keys = append(k.keys, share.Keyed{Offset: offset, Key: maphash.Bytes(p.hub.seed, r.Key)})
		}
		if cfg.Later && len(r.Headers) > 0 {
			p.readDelay(k, offset, r.Headers, time.UnixMilli(h.RecordTimestamp(r)))
		}
	}
	b.Later, b.Keys = k.later[later:], k.keys[keys:]
	return nil
}

// last returns the highest offset in k.later[later:] and k.keys[keys:], or -1.
func (k *logScan) last(later, keys int) int64 {
	offset := int64(-1)
	if n := len(k.later); n > later {
		offset = k.later[n-1].Offset
	}
	if n := len(k.keys); n > keys {
		offset = max(offset, k.keys[n-1].Offset)
	}
	return offset
}

// mayHaveDelays is a cheap test that avoids decoding most batches: an uncompressed batch has no
// delay unless it contains the header's name.
func mayHaveDelays(h *record.Header, raw []byte) bool {
	return h.Codec() != record.None || bytes.Contains(raw, []byte(deliver))
}

// readDelay notes when a record is to be delivered. The caller holds mu.
func (p *Partition) readDelay(k *logScan, offset int64, headers []record.RecordHeader, published time.Time) {
	at, err := deliveryTime(headers, p.hub.onClock(published))
	switch {
	case err == nil:
	case errors.Is(err, errTooLate):
		p.warn(offset, err.Error())
	case p.mu.config.StrictDelays && p.mu.config.DeadLetters:
		k.later = append(k.later, share.Later{Offset: offset, Invalid: "The delay cannot be read: " + err.Error()})
	default:
		p.warn(offset, "its delay cannot be read, so it is not held back: "+err.Error())
	}
	if !at.IsZero() {
		k.later = append(k.later, share.Later{Offset: offset, NotBefore: at})
	}
}

// A group with delays turned off does not decode the records that it delivers. To warn users whose
// delays are ignored, it samples a few batches: on average one per samplePause, and no more than
// sampleBytesPerSecond.
const (
	samplePause          = 100 * time.Millisecond
	sampleBytesPerSecond = 256 << 10
)

// sample warns if the first batch of a delivery has a delay that the group ignores. It does nothing
// if the budget for sampling is used up. The caller holds mu.
func (p *Partition) sample(now time.Time, k *logScan, r log.Range, d share.Delivery) {
	if p.mu.config.Later || now.Before(p.mu.sampled) {
		return
	}
	i := 0
	for k.reading.Batches[i].Last < d.First {
		i++
	}
	cost := max(samplePause, time.Second*time.Duration(k.ends[i]-k.begins[i])/sampleBytesPerSecond)
	if earliest := now.Add(-time.Second); p.mu.sampled.Before(earliest) {
		p.mu.sampled = earliest
	}
	p.mu.sampled = p.mu.sampled.Add(cost)
	raw, err := k.readBatch(r, i)
	if err != nil {
		return // the fetch reports the error
	}
	h, err := record.ParseHeader(raw)
	if err != nil || !mayHaveDelays(&h, raw) {
		return
	}
	for r, err := range record.Records(raw, record.Limits{MaxDecompressedBytes: fewBytes}) {
		if err != nil {
			return
		}
		if at, err := deliveryTime(r.Headers, time.UnixMilli(h.RecordTimestamp(r))); err != nil || at.After(now) {
			p.warn(h.RecordOffset(r), "it has a delay, which the group ignores: set the group's config fanfold.delivery.delays to true")
			return
		}
	}
}

// warnAgain is the shortest time between two warnings of one partition in the node's log.
const warnAgain = time.Minute

// warn reports, in View and in the node's log, that a record's delay or key is not honoured. The
// caller holds mu.
func (p *Partition) warn(offset int64, why string) {
	p.mu.warning = fmt.Sprintf("the job at offset %d is not delivered as its producer asked: %s", offset, why)
	if now := p.hub.now(); now.Sub(p.mu.warned) >= warnAgain {
		p.mu.warned = now
		p.hub.cfg.Logger.Warn("a job is not delivered as its producer asked",
			"group", p.key.Group, "topic", p.hub.topicName(p.key), "partition", p.key.Partition, "offset", offset, "cause", why)
	}
}
