package sharehub

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// mostSeen is the most records that are decoded for one share.Reading, however large the batches
// are. It limits how long mu is held.
const mostSeen = 10_000

// readContents decodes the unseen batches of k.reading, and fills in what the group needs to know
// of their records. It shortens the reading if it has more than mostSeen such records. The caller holds mu.
func (p *Partition) readContents(k *logScan, r log.Range) error {
	k.decoded = 0
	left := int64(mostSeen)
	var have []byte // of r, from the position at on
	at := 0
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
		if k.ends[i] > at+len(have) { // small batches are read together
			var err error
			at = k.begins[i]
			if have, err = k.readBytes(r, at, max(k.ends[i], min(k.ends[len(k.ends)-1], at+partBytes))); err != nil {
				return err
			}
		}
		raw := have[k.begins[i]-at : k.ends[i]-at]
		if err := p.checkBatch(raw); err != nil {
			return err
		}
		if err := p.decode(k, b, raw, from); err != nil {
			b.Reuse(b.First, b.Last)
			b.Unreadable = fmt.Sprintf("The broker cannot decode the record's batch to read its key and delay: %v.", err)
			if !p.mu.config.DeadLetters {
				p.warn(from, "its batch cannot be decoded, so its key and its delay are ignored: "+err.Error())
			}
		}
	}
	p.checkRetention(&k.reading)
	return nil
}

// endWith cuts the reading off after batch i.
func (k *logScan) endWith(i int) {
	k.reading.Batches, k.begins, k.ends = k.reading.Batches[:i+1], k.begins[:i+1], k.ends[:i+1]
	k.reading.To = k.reading.Batches[i].Last + 1
}

// readBatch returns the bytes of batch i. They are valid until the next call.
func (k *logScan) readBatch(r log.Range, i int) ([]byte, error) {
	return k.readBytes(r, k.begins[i], k.ends[i])
}

func (k *logScan) readBytes(r log.Range, begin, end int) ([]byte, error) {
	raw := k.batch(end - begin)
	if _, err := r.ReadAt(raw, int64(begin)); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read a record batch: %w", err)
	}
	return raw, nil
}

// decode calls note for the records of raw, from the offset from on. The caller holds mu.
func (p *Partition) decode(k *logScan, b *share.Read, raw []byte, from int64) error {
	h, err := record.ParseHeader(raw)
	if err != nil || !decodesAll(&p.mu.config) && !mayHaveHeaders(&h, raw) {
		return err
	}
	from, err = p.noteRecords(k, b, &h, raw, from, largeBatchBytes)
	if e, ok := errors.AsType[*record.Error](err); ok && e.Kind == record.TooLarge {
		p.hub.largeBatch.Lock()
		defer p.hub.largeBatch.Unlock()
		_, err = p.noteRecords(k, b, &h, raw, from, maxDecompressedBytes)
	}
	return err
}

// largeBatchBytes is the decompressed size above which the partitions of a node decode one batch at a time. All
// queues of a topic get to the same batch at the same moment.
const largeBatchBytes = 4 << 20

// noteRecords is decode for a batch that decompresses to at most limit bytes. It returns the offset at which
// to continue after an error.
func (p *Partition) noteRecords(k *logScan, b *share.Read, h *record.Header, raw []byte, from int64, limit int) (next int64, _ error) {
	for r, err := range record.Records(raw, record.Limits{MaxDecompressedBytes: limit}) {
		if err != nil {
			return from, err
		}
		offset := h.RecordOffset(r)
		if offset > b.Last {
			break
		}
		if offset >= from { // a producer's offsets may be out of order
			p.note(b, offset, h, r)
			from = offset + 1
			k.decoded++
		}
	}
	return from, nil
}

// decodesAll reports whether a group needs to know something of records that have none of Fanfold's
// headers.
func decodesAll(cfg *share.Config) bool {
	return cfg.ReadsKeys() || cfg.Expiry.TTL > 0 || cfg.Length.CountsBytes() || cfg.Length.DropOldest
}

// mayHaveHeaders is a cheap test that avoids decoding most batches: an uncompressed batch has none of
// Fanfold's headers unless it contains the start of their names.
func mayHaveHeaders(h *record.Header, raw []byte) bool {
	return h.Codec() != record.None || bytes.Contains(raw, []byte("fanfold."))
}

// note adds what the group needs to know of a record to b. The caller holds mu.
func (p *Partition) note(b *share.Read, offset int64, h *record.Header, r *record.Record) {
	cfg := &p.mu.config
	if cfg.ReadsKeys() && r.Key != nil {
		b.Keys = append(b.Keys, share.Keyed{Offset: offset, Key: share.KeyOf(r.Key)})
		if cfg.Ordered && len(r.Headers) > 0 {
			readOriginal(b, offset, r.Headers)
		}
	}
	if cfg.Length.CountsBytes() {
		b.Sizes = append(b.Sizes, share.Sized{Offset: offset, Bytes: int64(len(r.Value))})
	}
	if cfg.DeadLetters && len(r.Headers) > 0 {
		p.readTrail(b, offset, h, r)
	}
	if cfg.Expiry.On() {
		p.readExpiry(b, offset, h, r)
	}
	if cfg.Later && len(r.Headers) > 0 {
		p.readDelay(b, offset, r.Headers, time.UnixMilli(h.RecordTimestamp(r)))
	}
	if cfg.ReplaceFor > 0 {
		readUpdate(b, h, r)
	}
	if cfg.Priorities {
		p.readPriority(b, offset, r.Headers)
	}
}

// readOriginal notes of which record a redriven job is the copy. If the header is repeated, the last one
// counts. A value that is no offset, such as "true", says that the original is not known.
func readOriginal(b *share.Read, offset int64, headers []record.RecordHeader) {
	for i := len(headers) - 1; i >= 0; i-- {
		if string(headers[i].Key) != queuewire.HeaderRedriven {
			continue
		}
		if value := headers[i].Value; len(value) <= offsetDigits {
			if original, err := strconv.ParseInt(string(value), 10, 64); err == nil {
				b.Copies = append(b.Copies, share.Copy{Offset: offset, Original: original})
			}
		}
		return
	}
}

// offsetDigits is the length of the largest offset in decimal.
const offsetDigits = 19

// readDelay notes when a record is to be delivered. The caller holds mu.
func (p *Partition) readDelay(b *share.Read, offset int64, headers []record.RecordHeader, published time.Time) {
	at, err := deliveryTime(headers, p.hub.onClock(published))
	switch {
	case err == nil:
	case errors.Is(err, errTooLate):
		p.warn(offset, err.Error())
	case p.mu.config.StrictDelays && p.mu.config.DeadLetters:
		b.Later = append(b.Later, share.Later{Offset: offset, Invalid: "The delay cannot be read: " + err.Error()})
	default:
		p.warn(offset, "its delay cannot be read, so it is not held back: "+err.Error())
	}
	if !at.IsZero() {
		b.Later = append(b.Later, share.Later{Offset: offset, NotBefore: at})
	}
}

// A group does not read the headers of features that are turned off. To warn users whose headers
// are ignored, it samples a few batches: on average one per samplePause, and no more than
// sampleBytesPerSecond.
const (
	samplePause          = 100 * time.Millisecond
	sampleBytesPerSecond = 256 << 10
)

// sample warns if the first batch of a delivery has a header that the group ignores. It does nothing
// if the budget for sampling is used up. The caller holds mu.
func (p *Partition) sample(now time.Time, k *logScan, r log.Range, d share.Delivery) {
	if now.Before(p.mu.sampled) {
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
	if err != nil || !mayHaveHeaders(&h, raw) {
		return
	}
	for r, err := range record.Records(raw, record.Limits{MaxDecompressedBytes: fewBytes}) {
		if err != nil {
			return
		}
		if why := ignored(&p.mu.config, r.Headers, time.UnixMilli(h.RecordTimestamp(r)), p.hub.Wall()); why != "" {
			p.warn(h.RecordOffset(r), why)
			return
		}
	}
}

// ignored says which header of a record the group ignores. It is empty if there is none.
func ignored(cfg *share.Config, headers []record.RecordHeader, published, now time.Time) string {
	if priority, err := priorityOf(headers); !cfg.Priorities && (err != nil || priority > 0) {
		return "it has a priority, which the group ignores: set the group's config fanfold.delivery.priorities to true"
	}
	if _, has, _ := TTLOf(headers); has && !cfg.Expiry.Headers {
		return ttlIgnored
	}
	if !cfg.Later {
		if at, err := deliveryTime(headers, published); err != nil || at.After(now) {
			return "it has a delay, which the group ignores: set the group's config fanfold.delivery.delays to true"
		}
	}
	if cfg.Dedup.Window == 0 && slices.ContainsFunc(headers, func(h record.RecordHeader) bool { return string(h.Key) == queuewire.HeaderID }) {
		return "it has an id, which the group ignores: set the group's config fanfold.dedup.window.ms"
	}
	return ""
}

// warnAgain is the shortest time between two warnings of one partition in the node's log.
const warnAgain = time.Minute

// warn reports, in View and in the node's log, that a record's header or key is not honoured. The
// caller holds mu.
func (p *Partition) warn(offset int64, why string) {
	p.mu.warning = fmt.Sprintf("the job at offset %d is not delivered as its producer asked: %s", offset, why)
	if now := p.hub.now(); now.Sub(p.mu.warned) >= warnAgain {
		p.mu.warned = now
		p.hub.cfg.Logger.Warn("a job is not delivered as its producer asked",
			"group", p.key.Group, "topic", p.hub.topicName(p.key), "partition", p.key.Partition, "offset", offset, "cause", why)
	}
}
