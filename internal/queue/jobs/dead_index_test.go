package jobs

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// deadLog is a dead-letter topic with one partition. The dead letter at an offset is of the job at that offset plus shift.
type deadLog struct {
	Cluster
	start, end int64
	shift      int64
	open       []offsetRange // the unfinished dead letters
	reads      int
}

func (d *deadLog) Facts(context.Context, Queue, Want) (*Facts, error) {
	return &Facts{Log: &Log{Topic: "dlq.q", Partitions: []Extent{{Start: d.start, End: d.end}}}}, nil
}

func (d *deadLog) Runs(_ context.Context, _ Queue, of queuewire.RunsOf) ([]queuewire.Run, error) {
	for _, open := range d.open {
		if open.To > of.From {
			return []queuewire.Run{{First: max(open.From, of.From), Last: open.To - 1}}, nil
		}
	}
	return nil, nil
}

func (d *deadLog) Read(_ context.Context, f Fetch) (Fetched, error) {
	if d.reads++; f.Offset < d.start || f.Offset > d.end {
		return Fetched{}, kerr.OffsetOutOfRange
	}
	fetched := Fetched{Next: min(d.end, f.Offset+1+int64(f.Bytes)/500)}
	for offset := f.Offset; offset < fetched.Next; offset++ {
		fetched.Records = append(fetched.Records, &kgo.Record{Offset: offset, Timestamp: time.UnixMilli(d.shift), Headers: []kgo.RecordHeader{
			{Key: queuewire.DeadTopic, Value: []byte("q")},
			{Key: queuewire.DeadGroup, Value: []byte("q")},
			{Key: queuewire.DeadPartition, Value: []byte("0")},
			{Key: queuewire.DeadOffset, Value: strconv.AppendInt(nil, offset+d.shift, 10)},
		}})
	}
	return fetched, nil
}

func TestIndex(t *testing.T) {
	var x Index
	const far = 1_000_000_000
	d := &deadLog{start: 10, end: far + 5000, open: []offsetRange{{20, 21}, {far, far + 5000}}}
	lookUp := func(job, mostUnread int64) ([]Span, error) {
		d.reads = 0
		return x.lookUp(t.Context(), d, "dlq.q", newHashSet([]queuewire.JobName{{Topic: "q", Offset: job}}, "q"), mostUnread)
	}
	finds := func(what string, job, offset int64, mostReads int) {
		t.Helper()
		hits, err := lookUp(job, unbounded)
		if err != nil || !slices.Contains(hits, Span{0, offset, offset}) || d.reads > mostReads {
			t.Fatalf("%s: %v and %v after %d reads; want the offset %d after at most %d", what, hits, err, d.reads, offset, mostReads)
		}
	}

	if _, err := lookUp(far, 1000); !errors.Is(err, ErrNotKnownYet) || d.reads > 0 {
		t.Errorf("a caller without patience gets %v after %d reads", err, d.reads)
	}
	finds("behind many finished ones", far+4999, far+4999, 15)
	finds("a second time", 20, 20, 1)

	d.end++
	d.open[1].To++
	finds("a new one", far+5000, far+5000, 2)

	d.open = []offsetRange{{50_000, 50_001}, d.open[1]}
	finds("one that was finished, and has come back", 50_000, 50_000, 6)

	d.shift = 7
	finds("after a forced election", far+7, far, 15)

	d.start, d.end, d.open = far+6000, far+6001, []offsetRange{{far + 6000, far + 6001}}
	finds("after retention", far+6007, far+6000, 1)
	if len(x.blocks) != 1 {
		t.Errorf("%d blocks stay", len(x.blocks))
	}
}

func TestIndexIsBounded(t *testing.T) {
	var x Index
	for number := range int64(2 * maxBlocks) {
		x.put(blockKey{number: number}, &block{})
	}
	if len(x.blocks) != maxBlocks {
		t.Errorf("it has %d blocks", len(x.blocks))
	}
}
