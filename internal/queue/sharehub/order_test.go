package sharehub

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// Many workers take, release and accept records; the leader changes meanwhile. Of the
// records with one key one is worked on at a time, and they are finished in their order.
func TestOrderByKey(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { orderByKey(t, seed) }) })
	}
}

func orderByKey(t *testing.T, seed uint64) {
	const batches, size, keys = 20, 25, 7
	random := rand.New(rand.NewPCG(seed, seed))
	jobs, store := newTestLog(t), &testStore{}
	var keyOf [batches * size]int
	for i := range batches {
		b, err := record.NewBuilder([]record.Codec{record.None, record.Gzip}[i%2], 0)
		if err != nil {
			t.Fatal(err)
		}
		for j := range size {
			k := random.IntN(keys)
			keyOf[i*size+j] = k
			b.Append(time.Now().UnixMilli(), fmt.Append(nil, k), nil, nil)
		}
		raw, err := b.Build(nil)
		if err != nil {
			t.Fatal(err)
		}
		jobs.append(raw)
	}
	next := [keys]int64{}
	for k := range next {
		next[k] = nextOf(keyOf[:], k, -1)
	}
	done := 0
	for rounds := 0; done < batches*size; rounds++ {
		if rounds > 1000 {
			t.Fatalf("%d of %d records are done", done, batches*size)
		}
		hub := deadLetterHub(t, store, nil)
		hub.cfg.Rules = func(share.Key) share.Config {
			return share.Config{LockDuration: time.Minute, MaxAcquired: 1000, Ordered: true}
		}
		p, err := hub.Partition(share.Key{Group: "workers"}, jobs)
		if err != nil {
			t.Fatal(err)
		}
		<-p.loaded
		type job struct {
			member string
			offset int64
		}
		var held []job
		for range 100 {
			if member := fmt.Sprint(random.IntN(5)); random.IntN(2) == 0 {
				taken, err := p.Take(&Fetch{Member: member, Limits: share.Limits{MaxRecords: 1 + random.IntN(4), Exact: true}, MaxBytes: 1 << 20})
				if err != nil {
					t.Fatal(err)
				}
				taken.Release()
				for _, d := range taken.Deliveries {
					for offset := d.First; offset <= d.Last; offset++ {
						if k := keyOf[offset]; offset != next[k] {
							t.Fatalf("record %d is delivered, though %d is the next with its key", offset, next[k])
						}
						held = append(held, job{member, offset})
					}
				}
			}
			if len(held) == 0 {
				continue
			}
			i := random.IntN(len(held))
			j := held[i]
			held = append(held[:i], held[i+1:]...)
			ack := share.Acknowledgement{First: j.offset, Last: j.offset, Verdicts: []share.Verdict{share.Release}}
			if random.IntN(4) > 0 {
				ack.Verdicts[0] = share.Ack
				next[keyOf[j.offset]] = nextOf(keyOf[:], keyOf[j.offset], j.offset)
				done++
			}
			stored := make(chan error, 1)
			p.Acknowledge(j.member, []share.Acknowledgement{ack}, func(err error) { stored <- err })
			if err := <-stored; err != nil {
				t.Fatal(err)
			}
		}
		hub.Close()
	}
}

// nextOf is the next record with a key.
func nextOf(keyOf []int, key int, after int64) int64 {
	for offset := after + 1; offset < int64(len(keyOf)); offset++ {
		if keyOf[offset] == key {
			return offset
		}
	}
	return -1
}

// Each key has a compressed batch of its own, so a client has to decompress a whole batch for each record that it gets.
func TestFetchHasFewBatchesThatAClientMustDecompress(t *testing.T) {
	const keys, each = 40, 400
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		for key := range keys {
			jobs.publish(record.Gzip, slices.Repeat([]string{fmt.Sprint(key)}, each)...)
		}
		r := newRig(t, &testStore{}, jobs, share.Config{Ordered: true})
		got := r.fetch(Fetch{Member: "a"})
		if len(got) < 3 || len(got) > 4 { // two were read first, and two more fit
			t.Errorf("the fetch has records of %d batches", len(got))
		}
	})
}

func TestHeaderOfACopyNamesItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publish(record.None, "same", "same", "same")
		for _, values := range [][]string{{"2", "1"}, {"true"}, {"99999999999999999999"}, {"0"}} {
			b, err := record.NewBuilder(record.None, 0)
			if err != nil {
				t.Fatal(err)
			}
			var headers []record.RecordHeader
			for _, v := range values {
				headers = append(headers, record.RecordHeader{Key: []byte(queuewire.HeaderRedriven), Value: []byte(v)})
			}
			b.Append(time.Now().UnixMilli(), []byte("key same"), nil, headers)
			raw, err := b.Build(nil)
			if err != nil {
				t.Fatal(err)
			}
			jobs.append(raw)
		}
		r := newRig(t, &testStore{}, jobs, share.Config{Ordered: true})
		if err := r.MoveAhead(t.Context(), 3, 5); err != nil { // a producer has written the header of 6
			t.Fatal(err)
		}
		for _, offset := range []int64{4, 5, 0, 1, 3, 2, 6} {
			r.want("a", offset)
			r.mustAccept("a", offset)
		}
	})
}
