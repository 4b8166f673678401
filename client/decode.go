package client

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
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

// Positions in a record batch of format 2, and the only one of them in older formats.
const (
	atLength      = 8
	atMagic       = 16
	atCRC         = 17
	atAttributes  = 21
	atLastDelta   = 23
	atFirstTime   = 27
	atMaxTime     = 35
	atRecordCount = 57
	atRecords     = 61

	attributeCodec      = 7
	attributeAppendTime = 8 // all records have the largest timestamp
	attributeControl    = 32
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errShort = errors.New("it ends early")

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
	if len(b) <= atMagic {
		return d.next, 0, errShort
	}
	first = int64(binary.BigEndian.Uint64(b))
	n := int64(int32(binary.BigEndian.Uint32(b[atLength:]))) + atLength + 4
	if n <= atMagic || n > int64(len(b)) {
		return first, 0, errShort
	}
	b = b[:n:n]
	switch magic := b[atMagic]; {
	case magic < 2:
		err = d.old(b)
	case magic > 2 || n < atRecords:
		err = fmt.Errorf("its format %d is not known", magic)
	case first+int64(int32(binary.BigEndian.Uint32(b[atLastDelta:]))) >= d.next: // some of it was acquired
		err = d.current(first, b)
	}
	return first, int(n), err
}

// current takes the messages of a batch of format 2, which is all of b.
func (d *decoder) current(first int64, b []byte) error {
	if want, got := binary.BigEndian.Uint32(b[atCRC:]), crc32.Checksum(b[atAttributes:], castagnoli); got != want {
		return fmt.Errorf("its checksum is %08x, and should be %08x", got, want)
	}
	attributes := binary.BigEndian.Uint16(b[atAttributes:])
	if attributes&attributeControl != 0 {
		return nil
	}
	count := int32(binary.BigEndian.Uint32(b[atRecordCount:]))
	times := stamps{base: int64(binary.BigEndian.Uint64(b[atFirstTime:])), all: attributes&attributeAppendTime != 0}
	if times.all {
		times.base = int64(binary.BigEndian.Uint64(b[atMaxTime:]))
	}
	if count < 0 {
		return fmt.Errorf("it has %d records", count)
	}
	records := b[atRecords:]
	if codec := attributes & attributeCodec; codec != 0 {
		var err error
		if records, err = d.decompressor.Decompress(records, kgo.CompressionCodecType(codec)); err != nil {
			return fmt.Errorf("decompress: %w", err)
		}
	}
	return d.records(first, times, int(count), records)
}

// stamps are the timestamps of a batch, in milliseconds.
type stamps struct {
	base int64
	all  bool // it is that of all records
}

// records takes the messages among the records of a batch.
func (d *decoder) records(first int64, times stamps, count int, b []byte) error {
	in := fields{b: b}
	for range count {
		size := in.varint()
		if in.bad || size <= 0 || size > int64(len(in.b)) {
			return errShort
		}
		r := fields{b: in.b[1:size:size]} // without its attributes, which have no meaning
		in.b = in.b[size:]
		later, delta := r.varint(), r.varint()
		offset := first + delta
		if r.bad || delta != int64(int32(delta)) {
			return errShort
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
		if times.all {
			later = 0
		}
		if !d.message(&r, offset, times.base+later) {
			return errShort
		}
	}
	return nil
}

// message takes a message. It returns false if its record is damaged.
func (d *decoder) message(r *fields, offset, at int64) bool {
	key, value := r.bytes(), r.bytes()
	count := r.varint()
	if r.bad || count > int64(len(r.b)/2) {
		return false
	}
	var headers []Header
	if count > 0 {
		if headers = d.readHeaders(r, int(count)); r.bad {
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
func (d *decoder) readHeaders(r *fields, count int) []Header {
	if count > len(d.headers) {
		d.headers = make([]Header, max(count, min(count*perDelivery, 256)))
	}
	headers := d.headers[:count:count]
	d.headers = d.headers[count:]
	for i := range headers {
		name := r.bytes()
		headers[i] = Header{Key: d.name(i, name), Value: r.bytes()}
	}
	return headers
}

// name returns the name of a header. Most messages have the same ones, which are made once.
func (d *decoder) name(i int, name []byte) string {
	if i < len(d.names) && d.names[i] == string(name) {
		return d.names[i]
	}
	made := string(name)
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

// fields takes fields off the front of b. bad says that one was not there.
type fields struct {
	b   []byte
	bad bool
}

func (f *fields) varint() int64 {
	if len(f.b) > 0 && f.b[0] < 0x80 {
		v := int64(f.b[0]>>1) ^ -int64(f.b[0]&1)
		f.b = f.b[1:]
		return v
	}
	return f.longVarint()
}

func (f *fields) longVarint() int64 {
	v, n := binary.Varint(f.b)
	if n <= 0 {
		f.bad, f.b = true, nil
		return 0
	}
	f.b = f.b[n:]
	return v
}

// bytes returns nil for null.
func (f *fields) bytes() []byte {
	n := f.varint()
	if n < 0 {
		return nil
	}
	if n > int64(len(f.b)) {
		f.bad, f.b = true, nil
		return nil
	}
	v := f.b[:n:n]
	f.b = f.b[n:]
	return v
}

// delivered makes a message of a record.
func delivered(r *kgo.Record, in *incoming) Message {
	m := Message{
		Topic: r.Topic, Key: r.Key, Value: r.Value, Headers: r.Headers, Partition: r.Partition, Offset: r.Offset, Time: r.Timestamp, in: in,
	}
	if len(r.Headers) > 0 {
		m.noteHeaders()
	}
	return m
}
