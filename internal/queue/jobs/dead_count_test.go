package jobs

import (
	"context"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// deadTopic is a dead-letter topic with one partition.
type deadTopic struct {
	Cluster
	records  []*kgo.Record // by offset; nil: compaction has removed it
	finished map[int64]bool
	fetches  int
}

func (d *deadTopic) add(group string, bytes int) {
	headers := []kgo.RecordHeader{{Key: queuewire.DeadTopic, Value: []byte("q")}, {Key: queuewire.DeadGroup, Value: []byte(group)}}
	d.records = append(d.records, &kgo.Record{Offset: int64(len(d.records)), Value: make([]byte, bytes), Headers: headers})
}

func (d *deadTopic) Facts(context.Context, Queue, Want) (*Facts, error) {
	return &Facts{Log: &Log{Topic: "dlq"}, Described: queuewire.Described{Partitions: []queuewire.Partition{{View: []byte{}}}}}, nil
}

func (d *deadTopic) Runs(_ context.Context, _ Queue, of queuewire.RunsOf) (runs []queuewire.Run, _ error) {
	for offset := of.From; offset < int64(len(d.records)); offset++ {
		switch last := len(runs) - 1; {
		case d.finished[offset]:
		case last >= 0 && runs[last].Last == offset-1:
			runs[last].Last++
		default:
			runs = append(runs, queuewire.Run{First: offset, Last: offset})
		}
	}
	return runs[:min(len(runs), int(of.Most))], nil
}

func (d *deadTopic) Read(_ context.Context, f Fetch) (Fetched, error) {
	d.fetches++
	fetched := Fetched{Next: min(f.Offset+7, int64(len(d.records)))}
	for _, r := range d.records[f.Offset:fetched.Next] {
		if r != nil {
			fetched.Records = append(fetched.Records, r)
		}
	}
	return fetched, nil
}

// plainCount counts without a memo.
func (d *deadTopic) plainCount(most queuewire.Amount) map[string]int64 {
	counts := map[string]int64{}
	for _, r := range d.records {
		if r != nil && !d.finished[r.Offset] && most.Records > 0 && most.Bytes > 0 {
			counts[string(r.Headers[1].Value)]++
			most.Records--
			most.Bytes -= int64(len(r.Value))
		}
	}
	return counts
}

// Dead letters come, are finished and are brought back, and the limits change.
func TestMemoCountsAsIfItReadAll(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	d, memo := &deadTopic{finished: map[int64]bool{}}, &DeadMemo{}
	for round := range 500 {
		group := string(rune('a' + random.IntN(3)))
		for range 1 + random.IntN(5) {
			d.add(group, 10)
		}
		if random.IntN(4) == 0 {
			d.records = append(d.records, nil)
		}
		for range 3 {
			d.finished[random.Int64N(int64(len(d.records)))] = random.IntN(3) > 0
		}
		most := queuewire.Amount{Records: 1 + random.Int64N(1500), Bytes: 1 + random.Int64N(15_000)}
		for again := range 2 {
			d.fetches = 0
			got := map[string]int64{}
			for _, n := range memo.Count(t.Context(), d, "dlq", most).Queues {
				got[n.Group] = n.Count
			}
			if want := d.plainCount(most); !maps.Equal(got, want) || again > 0 && d.fetches > 0 {
				t.Fatalf("round %d, count %d: %v after %d fetches, want %v", round, again, got, d.fetches, want)
			}
		}
	}
}

func TestForgedNamesEndACount(t *testing.T) {
	d, memo := &deadTopic{}, &DeadMemo{}
	for i := range 200 {
		d.add(strings.Repeat("g", 20_000+i), 0)
	}
	counts := memo.Count(t.Context(), d, "dlq", MostCounted)
	if _, unread := deadCountOfQueue(Queue{}, counts, 200); unread == 0 || memo.Bytes() > 2*maxNameBytes {
		t.Errorf("%d are not counted, and the memo has %d bytes", unread, memo.Bytes())
	}
}
