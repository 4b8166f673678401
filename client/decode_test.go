package client

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/protocol/record"
)

// Parts of a batch's header.
const (
	atCRC = 17

	attributeCodec      = 7
	attributeAppendTime = 8
	attributeControl    = 32
)

// appendBytes appends a field of a record; nil is null.
func appendBytes(b, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(b, -1)
	}
	return append(binary.AppendVarint(b, int64(len(field))), field...)
}

// encodeRecord returns a record with a header, at an offset of its batch.
func encodeRecord(delta int64, value string) []byte {
	b := []byte{0}
	b = binary.AppendVarint(b, 7*delta) // milliseconds
	b = binary.AppendVarint(b, delta)
	b = appendBytes(appendBytes(b, nil), []byte(value))
	b = binary.AppendVarint(b, 1)
	b = appendBytes(appendBytes(b, []byte(headerID)), []byte("id-"+value))
	return append(binary.AppendVarint(nil, int64(len(b))), b...)
}

// batch returns a record batch.
func batch(first int64, attributes int16, last, count int32, records []byte) []byte {
	b := kmsg.RecordBatch{
		FirstOffset: first, Length: int32(len(records)) + record.HeaderBytes - 12, Magic: 2, Attributes: attributes, LastOffsetDelta: last,
		FirstTimestamp: 1_790_000_000_000, MaxTimestamp: 1_790_000_099_000, ProducerID: -1, NumRecords: count, Records: records,
	}
	out := b.AppendTo(nil)
	binary.BigEndian.PutUint32(out[atCRC:], record.ComputeCRC(out))
	return out
}

// numbered returns a batch with a record for each of some offsets.
func numbered(attributes int16, offsets ...int64) []byte {
	var records []byte
	for _, o := range offsets {
		records = append(records, encodeRecord(o-offsets[0], fmt.Sprint(o))...)
	}
	if codec := attributes & attributeCodec; codec != 0 {
		compressor, err := kgo.DefaultCompressor(kgo.GzipCompression())
		if err != nil {
			panic(err)
		}
		records, _ = compressor.Compress(new(bytes.Buffer), records)
	}
	return batch(offsets[0], attributes, int32(offsets[len(offsets)-1]-offsets[0]), int32(len(offsets)), records)
}

func decodeAll(records []byte, ranges ...acquired) (messages []Message, gaps []answer, err error) {
	d := decoder{topic: "jobs", partition: 3, decompressor: kgo.DefaultDecompressor(), open: func(n int) *delivery {
		return &delivery{messages: make([]Message, 0, n), states: make([]incoming, 0, n)}
	}}
	all, err := d.decode(records, ranges)
	for _, one := range all {
		messages = append(messages, one.messages...)
		gaps = append(gaps, one.gaps...)
	}
	return messages, gaps, err
}

func TestDecode(t *testing.T) {
	t.Parallel()
	damaged := numbered(0, 20, 21)
	damaged[len(damaged)-1]++
	for name, c := range map[string]struct {
		records []byte
		ranges  []acquired
		want    string // offsets of messages, gaps, and what is given back
		fails   bool
	}{
		"everything":                   {numbered(0, 10, 11, 12), []acquired{{FirstOffset: 10, LastOffset: 12}}, "[10 11 12] [] []", false},
		"a part of a batch":            {numbered(0, 10, 11, 12, 13), []acquired{{FirstOffset: 11, LastOffset: 12}}, "[11 12] [] []", false},
		"several parts":                {numbered(0, 10, 11, 12, 13), []acquired{{FirstOffset: 13, LastOffset: 13}, {FirstOffset: 10, LastOffset: 11}}, "[10 11 13] [] []", false},
		"ranges that overlap":          {numbered(0, 10, 11, 12, 13), []acquired{{FirstOffset: 10, LastOffset: 12}, {FirstOffset: 11, LastOffset: 13}, {FirstOffset: 12, LastOffset: 5}}, "[10 11 12 13] [] []", false},
		"compressed":                   {numbered(1, 10, 11, 12), []acquired{{FirstOffset: 11, LastOffset: 12}}, "[11 12] [] []", false},
		"a compacted batch":            {numbered(0, 10, 12, 15), []acquired{{FirstOffset: 10, LastOffset: 15}}, "[10 12 15] [11-11 13-14] []", false},
		"compacted batches":            {slices.Concat(numbered(0, 10), numbered(0, 20)), []acquired{{FirstOffset: 10, LastOffset: 22}}, "[10 20] [11-19 21-22] []", false},
		"a marker of a transaction":    {slices.Concat(numbered(attributeControl, 10), numbered(0, 11)), []acquired{{FirstOffset: 10, LastOffset: 11}}, "[11] [10-10] []", false},
		"a damaged batch":              {slices.Concat(numbered(0, 10, 12), damaged), []acquired{{FirstOffset: 10, LastOffset: 30}}, "[10 12] [11-11 13-19] [20-30]", true},
		"a damaged batch of others":    {slices.Concat(numbered(0, 10), damaged), []acquired{{FirstOffset: 10, LastOffset: 15}}, "[10] [11-15] []", false},
		"a batch that ends early":      {slices.Concat(numbered(0, 10), damaged[:70]), []acquired{{FirstOffset: 10, LastOffset: 21}}, "[10] [11-19] [20-21]", true},
		"a header that ends early":     {slices.Concat(numbered(0, 10), damaged[:9]), []acquired{{FirstOffset: 10, LastOffset: 11}}, "[10] [] [11-11]", true},
		"fewer records than there are": {batch(10, 0, 1, 2, encodeRecord(0, "10")), []acquired{{FirstOffset: 10, LastOffset: 11}}, "[10] [] [11-11]", true},
		"no records":                   {nil, []acquired{{FirstOffset: 10, LastOffset: 11}}, "[] [10-11] []", false},
		"an old format":                {oldBatch(10), []acquired{{FirstOffset: 10, LastOffset: 11}}, "[10] [11-11] []", false},
	} {
		messages, gaps, err := decodeAll(c.records, c.ranges...)
		offsets, missing, back := []int64{}, []string{}, []string{}
		for _, m := range messages {
			offsets = append(offsets, m.Offset)
			if string(m.Value) != fmt.Sprint(m.Offset) || m.in.at != m.Offset || m.Topic != "jobs" || m.Partition != 3 {
				t.Errorf("%s: a wrong message: %+v", name, m)
			}
		}
		for _, a := range gaps {
			if text := fmt.Sprintf("%d-%d", a.first, a.last); a.kind == release {
				back = append(back, text)
			} else {
				missing = append(missing, text)
			}
		}
		if got := fmt.Sprint(offsets, missing, back); got != c.want || (err != nil) != c.fails {
			t.Errorf("%s: %s, %v; want %s", name, got, err, c.want)
		}
	}
}

// oldBatch returns a message of the format before Kafka 0.11.
func oldBatch(offset int64) []byte {
	m := kmsg.MessageV1{Offset: offset, Magic: 1, Timestamp: 1_790_000_000_000, Value: fmt.Append(nil, offset)}
	m.MessageSize = int32(len(m.AppendTo(nil)) - 12)
	out := m.AppendTo(nil)
	binary.BigEndian.PutUint32(out[12:], crc32.ChecksumIEEE(out[16:]))
	return out
}

// A program may append to what it has got, without changing its neighbours.
func TestMessagesShareNoBytes(t *testing.T) {
	t.Parallel()
	messages, _, err := decodeAll(numbered(0, 10, 11), acquired{FirstOffset: 10, LastOffset: 11})
	if err != nil {
		t.Fatal(err)
	}
	_ = append(messages[0].Value, "more and more"...)
	_ = append(messages[0].Headers, Header{Key: "another"})
	if string(messages[1].Value) != "11" || messages[1].Headers[0].Key != headerID || messages[1].ID != "id-11" {
		t.Errorf("the next message became %+v", messages[1])
	}
}

// FuzzDecode compares the messages with what franz-go reads, and makes sure that each acquired offset
// gets an answer.
func FuzzDecode(f *testing.F) {
	f.Add(slices.Concat(encodeRecord(0, "a"), encodeRecord(1, "b"), encodeRecord(5, "c")), int16(0), int32(3), int64(0), int64(9))
	f.Add(slices.Concat(encodeRecord(0, "a"), encodeRecord(1, "b")), int16(attributeAppendTime), int32(2), int64(1), int64(1))
	f.Add([]byte("$00\x00111000000000000$00\x021\x020100000000000"), int16(0), int32(2), int64(1), int64(1)) // fewer than no headers
	f.Add(encodeRecord(0, "a")[:5], int16(0), int32(1), int64(0), int64(3))
	f.Fuzz(func(t *testing.T, records []byte, attributes int16, count int32, first, last int64) {
		attributes &= attributeAppendTime | attributeControl // the decompressors are franz-go's
		b := batch(0, attributes, math.MaxInt32, count, records)
		messages, gaps, err := decodeAll(b, acquired{FirstOffset: first, LastOffset: last, DeliveryCount: 1})
		answered := int64(0)
		for _, a := range gaps {
			answered += a.last - a.first + 1
		}
		if all := disjoint([]acquired{{FirstOffset: first, LastOffset: last}}); len(all) > 0 && answered+int64(len(messages)) != all[0].LastOffset-all[0].FirstOffset+1 {
			t.Fatalf("%d messages and %d gaps for the offsets from %d to %d", len(messages), answered, first, last)
		}
		raw := kmsg.NewFetchResponseTopicPartition()
		raw.Partition, raw.RecordBatches = 3, b
		want, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: "jobs", Partition: 3}, &raw, kgo.DefaultDecompressor(), nil)
		for i, r := range want.Records {
			if i > 0 && r.Offset <= want.Records[i-1].Offset {
				return // franz-go takes them in the wrong order
			}
		}
		if int(count) != len(want.Records) {
			return // there are damaged ones, or it is a marker
		}
		if err != nil {
			t.Fatalf("franz-go reads all %d records: %v", count, err)
		}
		for _, r := range want.Records {
			if r.Offset < first || r.Offset > last {
				continue
			}
			if len(messages) == 0 {
				t.Fatalf("the message at offset %d is missing", r.Offset)
			}
			expected := delivered(r, messages[0].in)
			if far := messages[0].Time.UnixMilli() / 1e12; far < -9 || far >= 9 {
				expected.Time = messages[0].Time // too far for franz-go
			}
			if !reflect.DeepEqual(messages[0], expected) {
				t.Fatalf("%+v\nwant %+v", messages[0], expected)
			}
			messages = messages[1:]
		}
		if len(messages) > 0 {
			t.Fatalf("there is no record for %+v", messages[0])
		}
	})
}

func BenchmarkDecode(b *testing.B) {
	const count = 8000
	var records []byte
	value := string(make([]byte, 100))
	for i := range int64(count) {
		records = append(records, encodeRecord(i, value)...)
	}
	records = batch(0, 0, count-1, count, records)
	b.ReportAllocs()
	for b.Loop() {
		if messages, _, err := decodeAll(records, acquired{LastOffset: count - 1}); err != nil || len(messages) != count {
			b.Fatal(errors.Join(err, fmt.Errorf("%d messages", len(messages))))
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(time.Nanosecond)/float64(b.N)/count, "ns/message")
}
