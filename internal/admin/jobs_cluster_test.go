package admin

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// scannedClient returns a client of a broker whose topic "t" has three partitions and n records. The
// key of a record is its number, and so is its time in seconds.
func scannedClient(t *testing.T, n int, value []byte) *Client {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, "t"), kfake.BrokerConfigs(map[string]string{"message.max.bytes": "20000000"}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	c, err := Connect(t.Context(), Options{Brokers: cluster.ListenAddrs(), Timeout: time.Minute, Version: "test"},
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(int32(len(value)+20_000)), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	var records []*kgo.Record
	for i := range n {
		records = append(records, &kgo.Record{Topic: "t", Partition: int32(i % 3), Key: fmt.Append(nil, i), Value: value, Timestamp: time.Unix(int64(1e9+i), 0)})
	}
	if err := c.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return c
}

func keysOf(records []*kgo.Record) (keys []string) {
	for _, r := range records {
		keys = append(keys, string(r.Key))
	}
	return keys
}

func TestScan(t *testing.T) {
	t.Parallel()
	c := scannedClient(t, 600, make([]byte, 2000))
	ends7 := func(r *kgo.Record) bool { return bytes.HasSuffix(r.Key, []byte("77")) }
	for _, test := range []struct {
		scan                   jobs.Scan
		keys                   string
		before, scanned, after int64
	}{
		{jobs.Scan{Most: 4}, "0 1 2 3", 0, 4, 596},
		{jobs.Scan{Most: 4, From: Position{Kind: AtEnd}, Backward: true}, "599 598 597 596", 596, 4, 0},
		{jobs.Scan{Most: 2, From: Position{Kind: AtTime, N: (1e9 + 100) * 1000}}, "100 101", 100, 2, 498},
		{jobs.Scan{Most: 2, From: Position{Kind: AtOffset, N: 10}, Partitions: []int32{1}}, "31 34", 10, 2, 188},
		{jobs.Scan{Most: 2, Cursor: jobs.Cursor{2, 2, 1}, Backward: true}, "4 3", 3, 2, 595},
		{jobs.Scan{From: Position{Kind: AtEnd}}, "", 600, 0, 0},
		{jobs.Scan{From: Position{Kind: AtEnd}, Backward: true, Match: ends7}, "577 477 377 277 177 77", 0, 600, 0},
		{jobs.Scan{Spans: []jobs.Span{{Partition: 0, First: 190, Last: 190}, {Partition: 2, First: 199, Last: 5000}, {Partition: 0, First: 1, Last: 2}}}, "3 6 570 599", 0, 4, 0},
		{jobs.Scan{Spans: []jobs.Span{{Partition: 0, First: 190, Last: 190}, {Partition: 0, First: 1, Last: 2}}, From: Position{Kind: AtEnd}, Backward: true}, "570 6 3", 0, 3, 0},
	} {
		test.scan.Topic, test.scan.Within = "t", time.Minute
		page, err := jobs.ScanRecords(t.Context(), c.Cluster(), test.scan)
		if err != nil {
			t.Fatal(err)
		}
		if keys := strings.Join(keysOf(page.Records), " "); keys != test.keys || page.Before != test.before || page.Scanned != test.scanned || page.After != test.after {
			t.Errorf("%+v: keys %q; %d before, %d scanned, %d after", test, keys, page.Before, page.Scanned, page.After)
		}
	}

	page, err := jobs.ScanRecords(t.Context(), c.Cluster(), jobs.Scan{Topic: "t", Match: ends7, Within: 1})
	if err != nil || !page.Stopped || page.Scanned == 0 || page.After == 0 {
		t.Errorf("without time: %+v, %v", page, err)
	}
	for _, scan := range []jobs.Scan{{Most: 37}, {Within: 1}, {Most: 37, Backward: true, From: Position{Kind: AtEnd}}, {Within: 1, Backward: true, From: Position{Kind: AtEnd}}} {
		var all []*kgo.Record
		scan.Topic = "t"
		err := jobs.EachRecord(t.Context(), c.Cluster(), scan, func(r *kgo.Record) error {
			all = append(all, r)
			return nil
		})
		if distinct := len(slices.Compact(slices.Sorted(slices.Values(keysOf(all))))); err != nil || len(all) != 600 || distinct != 600 {
			t.Errorf("%+v: %d records, %d distinct, %v", scan, len(all), distinct, err)
		}
	}

	if r, err := jobs.ReadRecord(t.Context(), c.Cluster(), "t", 1, 2); err != nil || string(r.Key) != "7" {
		t.Errorf("record: %v, %v", r, err)
	}
	if _, err := jobs.ReadRecord(t.Context(), c.Cluster(), "t", 1, 999); err == nil || !strings.Contains(err.Error(), "no record at offset 999") {
		t.Errorf("behind the end: %v", err)
	}
}

func TestScanHoldsFewLargeRecords(t *testing.T) {
	t.Parallel()
	c := scannedClient(t, 4, make([]byte, 6<<20))
	page, err := jobs.ScanRecords(t.Context(), c.Cluster(), jobs.Scan{Topic: "t", From: Position{Kind: AtEnd}, Backward: true, Within: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	if keys := keysOf(page.Records); !slices.Equal(keys, []string{"3", "2"}) || page.Older.String() != "1.1.0" {
		t.Errorf("keys %v, and the cursor %s", keys, page.Older)
	}
}
