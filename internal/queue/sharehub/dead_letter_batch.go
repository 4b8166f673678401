package sharehub

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// maxDecompressedBytes is the largest size of a decompressed batch.
const maxDecompressedBytes = 64 << 20

// causes has the error texts of dead letters, Kafka's where it has the cause. They are used if the client gave no
// reason.
var causes = map[share.Cause]string{
	share.Rejected:             "Offset rejected by client.",
	share.DeliveryLimitReached: "Offset delivery count exceeded the threshold.",
	share.Expired:              "The job has expired.",
	share.Overflowed:           "The queue was full, and this was its oldest job.",
}

// maxCopyBytes is the largest batch whose records are copied. It leaves room for the other dead
// letters of a batch, and for headers.
const maxCopyBytes = record.MaxBytes - 4*deadLetterBatchBytes

// deadLetterBatch builds a record batch of the first n dead letters, as many as fit.
func (p *Partition) deadLetterBatch(place Place, pr share.Producer, dead []share.DeadLetter) (batch []byte, n int, err error) {
	source := recordReader{giveUp: p.ctx.Done()}
	defer source.close()
	var out *record.Builder
	now := p.hub.timestamp().UnixMilli()
	for n < len(dead) && (out == nil || out.Bytes() < deadLetterBatchBytes) {
		r, err := p.deadLetterRecord(&source, place, dead[n], now)
		if err != nil {
			return nil, 0, err
		}
		if out == nil {
			// Use the codec of the source batch, so that the copy is not much larger than the
			// original.
			if out, err = record.NewBuilder(source.codec, 0); err != nil {
				return nil, 0, err
			}
		}
		out.Append(now, r.Key, r.Value, r.Headers)
		n++
	}
	out.SetProducer(pr.ID, 0, sequenceOf(dead[0].Number))
	batch, err = out.Build(nil)
	return batch, n, err
}

// deadLetterRecord returns the dead letter that is written at the time now. Its bytes are valid until
// source reads again.
func (p *Partition) deadLetterRecord(source *recordReader, place Place, l share.DeadLetter, now int64) (record.Record, error) {
	r, err := source.record(p.log, l.Offset)
	if err != nil {
		p.NoteDamage(err)
		return record.Record{}, err
	}
	if r.unreadable != nil && source.head.NextOffset() != source.reported {
		source.reported = source.head.NextOffset()
		p.hub.cfg.Logger.Warn("a record cannot be copied: its dead letter has no key and no value", "group", p.key.Group,
			"topic", place.Source, "partition", p.key.Partition, "offset", l.Offset, "error", r.unreadable)
	}
	var trail []record.RecordHeader
	if place.Queue || slices.ContainsFunc(r.Headers, func(h record.RecordHeader) bool { return string(h.Key) == queuewire.DeadTopic }) {
		trail = append(trail, record.RecordHeader{Key: []byte(queuewire.DeadTrail), Value: p.trail(place, l, &source.head, &r, now)})
	}
	if !place.Copy {
		r.Record = record.Record{}
	}
	return record.Record{Key: r.Key, Value: r.Value, Headers: append(p.deadLetterHeaders(place, l, &r), trail...)}, nil
}

// deadLetterHeaders returns the headers of a dead letter: those of the record, and those that
// say where it comes from.
func (p *Partition) deadLetterHeaders(place Place, l share.DeadLetter, r *sourceRecord) []record.RecordHeader {
	var all []record.RecordHeader
	for _, h := range r.Headers {
		switch name := string(h.Key); {
		case strings.HasPrefix(name, queuewire.DeadPrefix): // drop the headers of an earlier dead letter
		case place.Queue && queuewire.IsTimeHeader(name): // they must not count a second time
			all = append(all, record.RecordHeader{Key: []byte(queuewire.DeadOriginal + name), Value: h.Value})
		default:
			all = append(all, h)
		}
	}
	add := func(name, value string) {
		all = append(all, record.RecordHeader{Key: []byte(name), Value: []byte(value)})
	}
	add(queuewire.DeadTopic, place.Source)
	add(queuewire.DeadPartition, strconv.Itoa(int(p.key.Partition)))
	add(queuewire.DeadOffset, strconv.FormatInt(l.Offset, 10))
	add(queuewire.DeadGroup, p.key.Group)
	add(queuewire.DeadDeliveries, strconv.Itoa(int(l.Deliveries)))
	add(queuewire.DeadMessage, cmp.Or(l.Reason, causes[l.Cause]))
	add(queuewire.DeadTopicID, queuewire.TopicIDText(p.key.Topic))
	if r.timestamp != NoTimestamp {
		add(queuewire.DeadTimestamp, strconv.FormatInt(r.timestamp, 10))
	}
	if r.unreadable != nil {
		add(queuewire.DeadNoCopy, r.unreadable.Error())
	}
	if l.History != "" {
		all = append(all, record.RecordHeader{Key: []byte(queuewire.DeadHistory), Value: l.History.Header()})
	}
	return all
}

// sourceRecord is what the log has at an offset.
type sourceRecord struct {
	record.Record
	timestamp  int64 // NoTimestamp: there is no record, or it is unreadable
	unreadable error // why the record's batch cannot be decoded
	producer   int64
}

// recordReader reads single records from the log. It keeps its position in the current batch,
// because dead letters often have consecutive offsets.
type recordReader struct {
	giveUp <-chan struct{} // see readWaiting

	codec record.Codec
	next  func() (*record.Record, error, bool)
	stop  func()
	head  record.Header
	ahead *record.Record // the next record, which is decoded already

	// broken says why the batch cannot be decoded from the offset brokenAt on. Its producer sent it
	// that way, so a retry would not help.
	broken   error
	brokenAt int64
	reported int64 // the end of the last such batch that was logged
}

func (s *recordReader) close() {
	if s.stop != nil {
		s.stop()
	}
	s.stop, s.next, s.ahead, s.broken = nil, nil, nil, nil
}

// record returns the record at an offset, or an empty one if the log no longer has it or it cannot
// be decoded. An error means that the log cannot be read now.
func (s *recordReader) record(from Log, offset int64) (sourceRecord, error) {
	comes := s.ahead != nil && offset >= s.head.RecordOffset(s.ahead) || s.broken != nil && offset >= s.brokenAt
	if !comes || offset > s.head.LastOffset() {
		s.close()
		if err := s.open(from, offset); err != nil {
			return sourceRecord{}, err
		}
	}
	for s.ahead != nil && s.head.RecordOffset(s.ahead) < offset {
		s.step()
	}
	switch {
	case s.broken != nil && offset >= s.brokenAt:
		return sourceRecord{timestamp: NoTimestamp, unreadable: s.broken}, nil
	case s.ahead == nil || s.head.RecordOffset(s.ahead) > offset:
		return sourceRecord{timestamp: NoTimestamp}, nil
	}
	return sourceRecord{Record: *s.ahead, timestamp: s.head.RecordTimestamp(s.ahead), producer: s.head.ProducerID}, nil
}

// step decodes the next record of the batch into ahead.
func (s *recordReader) step() {
	if s.ahead != nil {
		s.brokenAt = s.head.RecordOffset(s.ahead) + 1
	}
	r, err, ok := s.next()
	if s.ahead, s.broken = r, err; !ok || err != nil {
		s.ahead = nil
	}
}

// open reads the batch that has an offset, if there is one.
func (s *recordReader) open(from Log, offset int64) error {
	r := readWaiting(from, partition.FetchRequest{Offset: offset, AtLeastOne: true, MaxBytes: 1, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1}, s.giveUp)
	defer r.Records.Release()
	if errors.Is(r.Err, kerr.OffsetOutOfRange) && offset < r.LogStartOffset || r.Err == nil && r.Records.Len() == 0 {
		return nil
	}
	if r.Err != nil {
		return r.Err
	}
	b := make([]byte, r.Records.Len())
	if _, err := r.Records.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the record of a dead letter: %w", err)
	}
	head, err := record.Verify(b)
	if err != nil {
		return fmt.Errorf("read the record of a dead letter: %w", err)
	}
	s.head, s.brokenAt = head, head.BaseOffset
	if len(b) > maxCopyBytes {
		s.broken = fmt.Errorf("its batch has %d bytes, too many for a copy", len(b))
		return nil
	}
	s.next, s.stop = iter.Pull2(record.Records(b, record.Limits{MaxDecompressedBytes: maxDecompressedBytes}))
	if s.step(); s.broken == nil {
		s.codec = head.Codec()
	}
	return nil
}
