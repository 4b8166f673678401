package client

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/protocol/record"
)

// perDelivery is how many messages are in a delivery. It is also what stays in memory, with the
// records that came in the same answer, if a program keeps one of them.
const perDelivery = 64

// decoder makes messages of the record batches that a broker has sent of a partition. It makes
// those that were acquired, and passes over the rest: a broker sends whole batches, also if a worker
// takes a few messages of them. Keys and values are not copied.
type decoder struct {
	topic        string
	partition    int32
	decompressor kgo.Decompressor
	open         func(messages int) *delivery // returns an empty one with room for so many

	ranges  []acquired // that are not finished
	next    int64      // the next offset of the first one
	all     []*delivery
	names   []string // of the headers of the last message
	headers []Header // free ones, for messages to come
}

// acquired is a range of offsets whose messages are this member's.
type acquired = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// decode returns the messages. Offsets without one are in the gaps of the first delivery. An error
// says why some messages cannot be read. Those are given back.
func (d *decoder) decode(records []byte, ranges []acquired) ([]*delivery, error) {
	if d.ranges = disjoint(ranges); len(d.ranges) == 0 {
		return nil, nil
	}
	d.next = d.ranges[0].FirstOffset
	d.all = append(d.all, d.open(d.expected()))
	for len(d.ranges) > 0 && len(records) > 0 {
		first, n, err := d.batch(records)
		if err == nil {
			records = records[n:]
			continue
		}
		if d.pass(first, gap); len(d.ranges) == 0 {
			return d.all, nil // brokers may cut off what nobody asked for
		}
		d.finish(release)
		return d.all, fmt.Errorf("read the batch of records at offset %d: %w", first, err)
	}
	d.finish(gap)
	return d.all, nil
}

// disjoint puts ranges into their order, and leaves out what makes no sense.
func disjoint(ranges []acquired) []acquired {
	slices.SortStableFunc(ranges, func(a, b acquired) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	kept, last := ranges[:0], int64(-1)
	for _, a := range ranges {
		if a.FirstOffset = max(a.FirstOffset, last+1); a.FirstOffset <= a.LastOffset && a.LastOffset < math.MaxInt64 {
			kept, last = append(kept, a), a.LastOffset
		}
	}
	return kept
}

// expected returns how many messages the next delivery can have.
func (d *decoder) expected() int {
	n, first := int64(0), d.next
	for _, a := range d.ranges {
		first = max(first, a.FirstOffset)
		if n += min(a.LastOffset-first, perDelivery) + 1; n >= perDelivery {
			return perDelivery
		}
	}
	return int(n)
}

// pass notes that there is no message at the acquired offsets below an offset.
func (d *decoder) pass(offset int64, as kind) {
	for len(d.ranges) > 0 && d.next < offset {
		d.lack(min(d.ranges[0].LastOffset, offset-1), as)
	}
}

// finish is pass for all that is left.
func (d *decoder) finish(as kind) {
	for len(d.ranges) > 0 {
		d.lack(d.ranges[0].LastOffset, as)
	}
}

// lack notes that there is no message from the next offset to another one in the same range.
func (d *decoder) lack(last int64, as kind) {
	d.all[0].gaps = append(d.all[0].gaps, answer{verdict: verdict{kind: as}, first: d.next, last: last})
	d.advance(last + 1)
}

// advance goes on with an offset, or with the next range.
func (d *decoder) advance(next int64) {
	if d.next = next; next > d.ranges[0].LastOffset {
		if d.ranges = d.ranges[1:]; len(d.ranges) > 0 {
			d.next = d.ranges[0].FirstOffset
		}
	}
}

// batch takes the messages of the first batch of b, and returns its first offset and its length.
func (d *decoder) batch(b []byte) (first int64, length int, err error) {
	// All formats begin with the offset, the length, four more bytes, and the format's number.
	const beforeLength, leastLength = 8 + 4, 4 + 1
	r := binread.Reader{Rest: b}
	first, length = int64(r.Uint64()), int(int32(r.Uint32()))
	if len(r.Rest) < leastLength {
		return d.next, 0, binread.ErrShort
	}
	if length < leastLength || length > len(r.Rest) {
		return first, 0, binread.ErrShort
	}
	length += beforeLength
	if b = b[:length:length]; r.Rest[leastLength-1] < record.Magic {
		return first, length, d.old(b)
	}
	h, err := record.ParseHeader(b)
	if err == nil && h.LastOffset() >= d.next { // some of it was acquired
		err = d.current(&h, b)
	}
	return first, length, err
}

// current takes the messages of a batch of format 2, which is all of b.
func (d *decoder) current(h *record.Header, b []byte) (err error) {
	if err := record.CheckCRC(b); err != nil || h.IsControl() {
		return err
	}
	records := b[record.HeaderBytes:]
	if h.Codec() != record.None {
		if records, err = d.decompressor.Decompress(records, kgo.CompressionCodecType(h.Codec())); err != nil {
			return fmt.Errorf("decompress: %w", err)
		}
	}
	return d.records(h, records)
}

// records takes the messages among the records of a batch. It does not use record.Records, which
// parses every record and reuses its buffer. Here a record that was not acquired is skipped by
// its length, and keys and values stay valid without a copy.
func (d *decoder) records(h *record.Header, b []byte) error {
	in := binread.Reader{Rest: b}
	for range h.Records {
		r := binread.Reader{Rest: in.Take(in.Bound(uint64(in.Varint()), 1))}
		r.Take(1) // its attributes have no meaning
		later, delta := r.Varint(), r.Varint()
		offset := h.BaseOffset + delta
		if r.Err != nil || delta != int64(int32(delta)) {
			return binread.ErrShort
		}
		if offset < d.next {
			continue
		}
		if d.pass(offset, gap); len(d.ranges) == 0 {
			return nil
		}
		if offset < d.next {
			continue
		}
		if !d.message(&r, offset, h.RecordTimestamp(&record.Record{TimestampDelta: later})) {
			return binread.ErrShort
		}
	}
	return nil
}

// message takes a message. It returns false if its record is damaged.
func (d *decoder) message(r *binread.Reader, offset, at int64) bool {
	key, value := nullableBytes(r), nullableBytes(r)
	count := r.Varint()
	if r.Err != nil || count > int64(len(r.Rest)/2) {
		return false
	}
	var headers []Header
	if count > 0 {
		if headers = d.readHeaders(r, int(count)); r.Err != nil {
			return false
		}
	}
	m := d.place(offset)
	m.Topic, m.Partition, m.Offset, m.Time = d.topic, d.partition, offset, time.UnixMilli(at)
	m.Key, m.Value, m.Headers = key, value, headers
	if count > 0 {
		m.noteHeaders()
	}
	return true
}

// place returns the place of the message at the next acquired offset, with its state.
func (d *decoder) place(offset int64) *Message {
	to := d.all[len(d.all)-1]
	if len(to.messages) == cap(to.messages) {
		to = d.open(d.expected())
		d.all = append(d.all, to)
	}
	n := len(to.messages)
	to.messages, to.states = to.messages[:n+1], to.states[:n+1]
	m, in := &to.messages[n], &to.states[n]
	in.source, in.at, in.tries = to, offset, max(int32(d.ranges[0].DeliveryCount), 1)
	m.in = in
	d.advance(offset + 1)
	return m
}

// readHeaders returns the headers of a message.
func (d *decoder) readHeaders(r *binread.Reader, count int) []Header {
	if count > len(d.headers) {
		d.headers = make([]Header, max(count, min(count*perDelivery, 256)))
	}
	headers := d.headers[:count:count]
	d.headers = d.headers[count:]
	for i := range headers {
		name := nullableBytes(r)
		headers[i] = Header{Key: d.name(i, name), Value: nullableBytes(r)}
	}
	return headers
}

// name returns the name of a header. Most messages have the same ones, which are made once.
func (d *decoder) name(i int, name []byte) string {
	if i < len(d.names) && d.names[i] == string(name) {
		return d.names[i]
	}
	made := deliveredName(string(name))
	if i < len(d.names) {
		d.names[i] = made
	} else if i == len(d.names) {
		d.names = append(d.names, made)
	}
	return made
}

// old takes the messages of a batch that was stored before Kafka 0.11.
func (d *decoder) old(b []byte) error {
	raw := kmsg.NewFetchResponseTopicPartition()
	raw.Partition, raw.RecordBatches = d.partition, b
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: d.topic, Partition: d.partition}, &raw, d.decompressor, nil)
	for _, r := range fetched.Records {
		if d.pass(r.Offset, gap); len(d.ranges) == 0 {
			return nil
		}
		if r.Offset >= d.next {
			m := d.place(r.Offset)
			*m = delivered(r, m.in)
		}
	}
	return fetched.Err
}

// nullableBytes reads a key or a value. It returns nil for null.
func nullableBytes(r *binread.Reader) []byte {
	if n := r.Varint(); n >= 0 {
		return r.Take(r.Bound(uint64(n), 1))
	}
	return nil
}

// delivered makes a message of a record.
func delivered(r *kgo.Record, in *incoming) Message {
	m := Message{
		Topic: r.Topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Partition: r.Partition, Offset: r.Offset, Time: r.Timestamp, in: in,
	}
	for i := range m.Headers {
		m.Headers[i].Key = deliveredName(m.Headers[i].Key)
	}
	if len(r.Headers) > 0 {
		m.noteHeaders()
	}
	return m
}
