package partition

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// DeleteRecords moves the log start up to offset; −1 means the high watermark. A topic
// that is only compacted refuses it, as in Kafka. done gets the new log start or the
// error, from any goroutine, and must not block.
func (p *Partition) DeleteRecords(offset int64, done func(lowWatermark int64, err error)) {
	if p.config.Load().KeepRecords {
		done(-1, protocol.Errorf(kerr.PolicyViolation, "records cannot be deleted: cleanup.policy does not include delete"))
		return
	}
	if p.isMirror() {
		done(-1, errMirror)
		return
	}
	p.moveStart(offset, done)
}

func (p *Partition) moveStart(offset int64, done func(lowWatermark int64, err error)) {
	if _, err := p.writable(); err != nil { // its high watermark may be behind
		done(-1, err)
		return
	}
	hw := p.hw.Load()
	if offset == -1 {
		offset = hw
	}
	if offset < 0 || offset > hw {
		done(-1, protocol.Errorf(kerr.OffsetOutOfRange, "offset %d is outside of %d–%d", offset, p.logStart.Load(), hw))
		return
	}
	// This is also proposed if the log starts behind offset already. Otherwise a leader that was
	// followed by another one, and does not know it, would answer with an outdated log start.
	if err := p.proposeStart(offset, &pendingStart{done: done}); err != nil {
		done(-1, err)
	}
}

func (p *Partition) proposeStart(offset int64, ps *pendingStart) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proposeStartLocked(offset, ps)
}

// proposeStartLocked is proposeStart for callers that hold mu.
func (p *Partition) proposeStartLocked(offset int64, ps *pendingStart) error {
	term, err := p.writable()
	if err != nil {
		return err
	}
	payload := binary.BigEndian.AppendUint64(nil, uint64(offset))
	if err := (*p.group.Load()).Propose(KindLogStart, payload, term, ps); err != nil {
		return protocol.Errorf(kerr.NotLeaderForPartition, "%v", err)
	}
	return nil
}

// Retain moves the log start up as retention.ms and retention.bytes say. It works segment
// by segment, and may remove the newest one too.
func (p *Partition) Retain() error {
	_, err := p.RetainFrom(math.MaxInt64)
	return err
}

// RetainFrom is Retain, but keeps everything from an offset on. It returns how many bytes of whole
// segments were kept only for that reason.
func (p *Partition) RetainFrom(offset int64) (kept int64, err error) {
	l := p.log.Load()
	if l == nil || p.writing.Load() == 0 {
		return 0, nil
	}
	segments := l.Segments()
	start := p.retained(segments)
	for _, s := range p.withRemote(segments) {
		if s.EndOffset > offset && s.EndOffset <= start {
			kept += s.Bytes
		}
	}
	return kept, p.retain(segments, min(start, offset))
}

// SealedSegments returns the segments that have records, and to which nothing is appended any more. It is
// empty if the topic's cleanup.policy does not allow the deletion of records.
func (p *Partition) SealedSegments() []log.SegmentInfo {
	l := p.log.Load()
	if l == nil || p.config.Load().KeepRecords {
		return nil
	}
	return slices.DeleteFunc(l.Segments(), func(s log.SegmentInfo) bool { return s.Active || !p.hasRecords(&s) })
}

// BeyondRetention returns the segments that Retain would delete.
func (p *Partition) BeyondRetention() []log.SegmentInfo {
	l := p.log.Load()
	if l == nil {
		return nil
	}
	segments := l.Segments()
	start := p.retained(segments)
	return slices.DeleteFunc(segments, func(s log.SegmentInfo) bool { return s.EndOffset > start || !p.hasRecords(&s) })
}

// hasRecords reports whether a segment has records that are not deleted.
func (p *Partition) hasRecords(s *log.SegmentInfo) bool {
	return s.Bytes > 0 && s.EndOffset > p.logStart.Load() && !p.freed.Load().cover(s)
}

func (p *Partition) retain(segments []log.SegmentInfo, start int64) error {
	if logStart := p.logStart.Load(); start <= logStart {
		// Files below the log start may still be there: after a restart, or if the snapshot that
		// their removal needs could not be written.
		if g := p.group.Load(); g != nil && !isEmpty(&segments[0]) && segments[0].EndOffset <= logStart {
			(*g).DropBefore(logStart)
		}
		return nil
	}
	return p.proposeStart(start, &pendingStart{})
}

// retained returns the first offset of the log that stays.
func (p *Partition) retained(local []log.SegmentInfo) int64 {
	if p.isMirror() {
		return 0
	}
	cfg := p.config.Load()
	return p.RetainedBy(p.withRemote(local), cfg.RetentionMillis, cfg.RetentionBytes)
}

// RetainedUnder returns the first offset that would stay if the topic had these values of retention.ms and retention.bytes.
func (p *Partition) RetainedUnder(millis, bytes int64) int64 {
	l := p.log.Load()
	if l == nil {
		return 0
	}
	return p.RetainedBy(p.withRemote(l.Segments()), millis, bytes)
}

// RetainedBy returns the first offset of some segments that stays under limits such as retention.ms and retention.bytes.
// As in Kafka, the age of a segment is that of its
// newest record. If no record has a timestamp, it is the age of the file.
func (p *Partition) RetainedBy(segments []log.SegmentInfo, millis, bytes int64) int64 {
	hw, oldest := p.hw.Load(), p.now().UnixMilli()-millis
	var total int64
	for _, s := range segments {
		total += s.Bytes
	}
	start := int64(0)
	for _, s := range segments {
		newest := s.MaxTimestamp
		if newest < 0 {
			newest = s.Modified.UnixMilli()
		}
		byTime := millis >= 0 && newest < oldest
		byBytes := bytes >= 0 && total-s.Bytes >= bytes
		if isEmpty(&s) || s.EndOffset > hw || (!byTime && !byBytes) {
			break
		}
		start = s.EndOffset
		total -= s.Bytes
	}
	return start
}

// isEmpty says whether nothing was written to a segment yet. One that compaction
// emptied still stands for its offsets.
func isEmpty(s *log.SegmentInfo) bool { return s.Active && s.Bytes == 0 }
