package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/protocol/record"
)

// data returns a batch of a transaction of a producer, or of none if that is 0.
func data(t testing.TB, base, producer int64, values ...string) []byte {
	t.Helper()
	b, err := record.NewBuilder(record.None, 0)
	if err != nil {
		t.Fatal(err)
	}
	b.SetBaseOffset(base)
	if producer != 0 {
		b.SetProducer(producer, 0, 0)
		b.SetTransactional()
	}
	for _, value := range values {
		b.Append(1000, nil, []byte(value), nil)
	}
	batch, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

func marker(offset, producer int64, commit bool) []byte {
	b := record.AppendMarker(nil, record.Marker{ProducerID: producer, Commit: commit}, 1000)
	record.SetBaseOffset(b, offset)
	return b
}

// message returns one in the format of Kafka 0.10.
func message(offset int64, value string) []byte {
	m := kmsg.MessageV1{Offset: offset, Magic: 1, Timestamp: 1000, Value: []byte(value)}
	b := m.AppendTo(nil)
	m.MessageSize = int32(len(b) - lengthEnd)
	m.CRC = int32(crc32.ChecksumIEEE(b[formatAt:]))
	return m.AppendTo(nil)
}

func answerOf(end int64, batches ...[]byte) *kmsg.FetchResponseTopicPartition {
	return &kmsg.FetchResponseTopicPartition{HighWatermark: end, RecordBatches: slices.Concat(batches...)}
}

// show names batches by kind and offsets. It fails for one that the target would refuse.
func show(t *testing.T, from int64, batches [][]byte) string {
	t.Helper()
	var words []string
	for _, b := range batches {
		h, err := record.ValidateCopy(b)
		if err != nil || h.BaseOffset != from {
			t.Fatalf("after %q comes a batch at %d, not %d: %v", words, h.BaseOffset, from, err)
		}
		kind := "data"
		if h.IsControl() {
			kind = "marker"
		} else if h.Records == 0 {
			kind = "empty"
		}
		words = append(words, fmt.Sprintf("%s:%d-%d", kind, h.BaseOffset, h.LastOffset()))
		from = h.NextOffset()
	}
	return strings.Join(words, " ")
}

func TestConvert(t *testing.T) {
	interleaved := answerOf(7, data(t, 0, 1, "aborted"), data(t, 1, 2, "kept"), data(t, 2, 1, "aborted"), marker(3, 1, false),
		data(t, 4, 1, "kept"), marker(5, 2, true), marker(6, 1, true))
	interleaved.AbortedTransactions = []abortedTransaction{{ProducerID: 1, FirstOffset: 0}}
	cutShort := answerOf(9, data(t, 0, 0, "kept"), data(t, 1, 1, "aborted"), marker(2, 1, false)[:40])
	cutShort.AbortedTransactions = []abortedTransaction{{ProducerID: 1, FirstOffset: 1}}
	for name, test := range map[string]struct {
		next   int64
		answer *kmsg.FetchResponseTopicPartition
		want   string
	}{
		"transactions in turns":   {0, interleaved, "empty:0-0 data:1-1 marker:2-3 data:4-4 marker:5-5 marker:6-6"},
		"a gap waits for its end": {0, cutShort, "data:0-0"},
		"compacted": {0, answerOf(9, record.AppendGap(nil, 1, 2), data(t, 5, 0, "a"), record.AppendGap(nil, 7, 2)),
			"empty:0-4 data:5-5 marker:6-8"},
		"a start within a batch": {4, answerOf(5, data(t, 3, 0, "gone", "first")), "empty:0-2 data:3-4"},
		"empty, and not at 0":    {7, answerOf(7), "marker:0-6"},
		"a far start": {5e9, answerOf(5e9+1, data(t, 5e9, 0, "a")),
			"marker:0-2147483646 marker:2147483647-4294967293 empty:4294967294-4999999999 data:5000000000-5000000000"},
		"old messages": {0, answerOf(4, message(0, "a"), message(2, "b"), data(t, 3, 0, "c")), "data:0-0 empty:1-1 data:2-2 data:3-3"},
	} {
		t.Run(name, func(t *testing.T) {
			c := cursor{next: test.next}
			batches, err := c.convert(test.answer)
			if got := show(t, 0, batches); got != test.want || err != nil {
				t.Errorf("got %s, %v\nwant %s", got, err, test.want)
			}
		})
	}
}

func TestConvertComparesWithTheCopy(t *testing.T) {
	anchor, err := record.ParseHeader(data(t, 3, 0, "a", "b"))
	if err != nil {
		t.Fatal(err)
	}
	next := func() []byte { return data(t, 6, 0, "new") }
	for name, test := range map[string]struct {
		answer   *kmsg.FetchResponseTopicPartition
		diverged bool
	}{
		"the same":                {answerOf(7, data(t, 3, 1, "a", "b"), marker(5, 1, true), next()), false},
		"compacted away":          {answerOf(7, next()), false},
		"another value":           {answerOf(7, data(t, 3, 0, "a", "x"), marker(5, 1, true), next()), true},
		"other batches":           {answerOf(7, data(t, 3, 0, "a"), data(t, 4, 0, "b"), marker(5, 1, true), next()), true},
		"a record for the marker": {answerOf(7, data(t, 3, 0, "a", "b"), data(t, 5, 0, "c"), next()), true},
	} {
		t.Run(name, func(t *testing.T) {
			c := cursorAt(0, 6, anchor)
			batches, err := c.convert(test.answer)
			want := "data:6-6"
			if test.diverged {
				want = ""
			}
			if got := show(t, 6, batches); got != want || errors.Is(err, errDiverged) != test.diverged {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}

func TestConvertRefuses(t *testing.T) {
	damaged := data(t, 1, 1, "value")
	damaged[len(damaged)-2]++
	for want, second := range map[string][]byte{"at offset 1 is damaged": damaged, "can leave out at most": data(t, 2+maxGap, 0, "far")} {
		var c cursor
		batches, err := c.convert(answerOf(2*maxGap, data(t, 0, 0, "good"), second))
		if got := show(t, 0, batches); got != "data:0-0" || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, %v; want an error with %q", got, err, want)
		}
	}
}

// Whatever a source answers, the batches for the target follow one another.
func FuzzConvert(f *testing.F) {
	f.Add(slices.Concat(data(f, 0, 1, "a"), marker(1, 1, false), message(4, "b"), record.AppendGap(nil, 6, 2)), int64(8))
	f.Fuzz(func(t *testing.T, b []byte, end int64) {
		answer := answerOf(end, b)
		answer.AbortedTransactions = []abortedTransaction{{ProducerID: 1}}
		var c cursor
		batches, _ := c.convert(answer)
		next := int64(0)
		for _, batch := range batches {
			h, err := record.Verify(batch)
			if err != nil || h.BaseOffset != next || h.HasProducer() {
				t.Fatalf("after offset %d comes %+v: %v", next, h, err)
			}
			next = h.NextOffset()
		}
	})
}

func TestOldestFormatHasAWrongChecksumInLZ4(t *testing.T) {
	old := func(attributes int8, value []byte) []byte {
		m := kmsg.MessageV0{Offset: 7, Attributes: attributes, Value: value}
		b := m.AppendTo(nil)
		m.MessageSize = int32(len(b) - lengthEnd)
		m.CRC = int32(crc32.ChecksumIEEE(b[formatAt:]))
		return m.AppendTo(nil)
	}
	var frame bytes.Buffer
	w := lz4.NewWriter(&frame)
	if _, err := w.Write(old(0, []byte("inner"))); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	frame.Bytes()[6]++
	batches, err := upgrade(old(int8(record.LZ4), frame.Bytes()))
	if got := show(t, 7, batches); err != nil || got != "data:7-7" {
		t.Errorf("%s, %v", got, err)
	}
}

// Kafka 4.4 says this of a share group that has finished all its jobs.
func TestDrainedQueueGoesOnAtTheEnd(t *testing.T) {
	told := &kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Partitions: []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
		{Partition: 0, StartOffset: 1000}, {Partition: 1, StartOffset: 1000, Lag: 1}, {Partition: 2, StartOffset: 1000, Lag: -1},
	}}
	q, err := queueOf("workers", told, 3, topicOffsets{at: []int64{1200, 1200, 1200}})
	if err != nil || !slices.Equal(q.Starts, []int64{1200, 1000, 1000}) {
		t.Errorf("%v, %v", q.Starts, err)
	}
}

// The copy has no record to compare, because its queue has finished them all. The source was restored, and has got new ones.
func TestEmptyCopyNoticesARestoredSource(t *testing.T) {
	c := cursorAt(100, 100, record.Header{})
	answer := answerOf(101, data(t, 100, 0, "new"))
	answer.LogStartOffset = 50
	if batches, err := c.convert(answer); len(batches) > 0 || !errors.Is(err, errDiverged) {
		t.Errorf("%d batches, %v", len(batches), err)
	}
}
