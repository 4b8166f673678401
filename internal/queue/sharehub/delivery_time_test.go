package sharehub

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

func TestDeliveryTimes(t *testing.T) {
	published := time.UnixMilli(1_700_000_000_000).In(time.FixedZone("east", 5*3600))
	for _, c := range []struct {
		key, value string
		want       time.Duration // after published; 0: at once
	}{
		{"fanfold.deliver.after", "1500", 1500 * time.Millisecond},
		{"fanfold.deliver.after", "90m", 90 * time.Minute},
		{"fanfold.deliver.after", "1ms", 100 * time.Millisecond},
		{"fanfold.deliver.after", "99999999999999999", 365 * 24 * time.Hour},
		{"fanfold.deliver.after", "-5", 0},
		{"fanfold.deliver.after", "soon", 0},
		{"fanfold.deliver.at", "1700000060000", time.Minute},
		{"fanfold.deliver.at", published.Add(time.Hour).UTC().Format(time.RFC3339), time.Hour},
		{"fanfold.deliver.at", "1600000000000", 0},
		{"fanfold.deliver.at", "9223372036854775807", 365 * 24 * time.Hour},
		{"fanfold.deliver.after", "2d", 48 * time.Hour},
		{"fanfold.deliver.after", "1d12h", 36 * time.Hour},
		{"fanfold.deliver.after", "PT1H", time.Hour},
		{"fanfold.deliver.at", "2099-01-31T08:00Z", 365 * 24 * time.Hour},
		{"fanfold.deliver.at", "2023-11-14T22:14Z", 40 * time.Second},
		{"fanfold.deliver.at", "2023-11-14 22:14", 40 * time.Second},
		{"fanfold.deliver.at", "2023-11-14 23:14:00.000+01:00", 40 * time.Second},
		{"fanfold.deliver.at", "2023-11-14T23:14:00+0100", 40 * time.Second},
		{"fanfold.deliver", "1500", 0},
	} {
		at, _ := deliveryTime([]record.RecordHeader{{Key: []byte(c.key), Value: []byte(c.value)}}, published)
		if c.want == 0 && !at.IsZero() || c.want != 0 && at.Sub(published) != c.want {
			t.Errorf("%s: %s: %v after", c.key, c.value, at.Sub(published))
		}
	}
}

func TestDeliveryTimeInSeconds(t *testing.T) {
	if _, err := headerTime(HeaderDeliverAt, "1800000000", time.Now()); err == nil {
		t.Error("a time in seconds counts as one in 1970")
	}
}

// Later records pass those that are for a later time, which come when it is there, also
// after the leader has changed.
func TestDelayedRecords(t *testing.T) {
	for _, codec := range []record.Codec{record.None, record.Gzip} {
		t.Run(codec.String(), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { delayedRecords(t, codec) }) })
	}
}

// delayedJobs appends a batch, in which some records have a delay.
func delayedJobs(t *testing.T, jobs *testLog, codec record.Codec, records int, delay func(i int) string) {
	t.Helper()
	b, err := record.NewBuilder(codec, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i := range records {
		var headers []record.RecordHeader
		if d := delay(i); d != "" {
			headers = append(headers, record.RecordHeader{Key: []byte("fanfold.deliver.after"), Value: []byte(d)})
		}
		b.Append(time.Now().UnixMilli(), nil, []byte("job"), headers)
	}
	raw, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	jobs.append(raw)
}

// workOnce has a new leader deliver all that is due, and a worker accept it. It returns the
// records in their order, and how many runs are held back afterwards.
func workOnce(t *testing.T, jobs *testLog, store *testStore) (got []int64, held int64) {
	t.Helper()
	hub := deadLetterHub(t, store, nil)
	hub.cfg.Rules = func(share.Key) share.Config {
		return share.Config{LockDuration: time.Minute, DeliveryLimit: 5, MaxAcquired: 1000, Later: true}
	}
	p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	<-p.loaded
	for {
		taken, err := p.Take(&Fetch{Member: "a", Limits: share.Limits{MaxRecords: 3}, MaxBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		if len(taken.Deliveries) == 0 {
			break
		}
		taken.Release()
		for _, d := range taken.Deliveries {
			stored := make(chan error, 1)
			p.Acknowledge("a", []share.Acknowledgement{{First: d.First, Last: d.Last, Verdicts: []share.Verdict{share.Ack}}}, func(err error) { stored <- err })
			if err := <-stored; err != nil {
				t.Fatal(err)
			}
			for offset := d.First; offset <= d.Last; offset++ {
				got = append(got, offset)
			}
		}
	}
	p.withShare(func(s *share.Partition) { held = s.Held() })
	hub.Close()
	if bytes := hub.Memory(); bytes != 0 {
		t.Errorf("without partitions, %d bytes are counted", bytes)
	}
	return got, held
}

func delayedRecords(t *testing.T, codec record.Codec) {
	began := time.Now()
	jobs, store := newTestLog(t), &testStore{}
	delayedJobs(t, jobs, codec, 10, func(i int) string {
		if i < 5 {
			return fmt.Sprint(5-i, "h")
		}
		return ""
	})
	var all []int64
	for hour := range 6 {
		got, held := workOnce(t, jobs, store)
		if all = append(all, got...); len(all) != 5+hour {
			t.Fatalf("after %v there were %v", time.Since(began), all)
		}
		if held != int64(5-hour) {
			t.Errorf("after %v, %d runs are held back", time.Since(began), held)
		}
		time.Sleep(time.Hour + time.Second)
	}
	if want := []int64{5, 6, 7, 8, 9, 4, 3, 2, 1, 0}; !slices.Equal(all, want) {
		t.Errorf("the records came in the order %v, want %v", all, want)
	}
}

// After a restart a new record does not wait until the delayed ones before it were read.
func TestDelayedRecordsAreNotReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, store := newTestLog(t), &testStore{}
		for range 20 {
			delayedJobs(t, jobs, record.None, 50, func(i int) string { return map[bool]string{true: "1h"}[i%10 == 0] })
		}
		if got, held := workOnce(t, jobs, store); len(got) != 900 || held != 100 {
			t.Fatalf("%d records were due, and %d are held back", len(got), held)
		}
		jobs.reads = nil
		jobs.publish(record.None, "new")
		if got, held := workOnce(t, jobs, store); !slices.Equal(got, []int64{1000}) || held != 100 || !slices.Equal(jobs.reads, got) {
			t.Errorf("after a restart the log was read from %v, and %v were due", jobs.reads, got)
		}
		time.Sleep(time.Hour + time.Second)
		if got, _ := workOnce(t, jobs, store); len(got) != 100 {
			t.Errorf("%d records are due in the end", len(got))
		}
	})
}
