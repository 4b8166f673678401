package share

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

// seeExpiring has p see records that expire at(offset), and stores what changes.
func seeExpiring(p *Partition, now time.Time, records int64, at func(offset int64) time.Time) {
	for end := p.End() + records; p.End() < end; store(p, now) {
		b := Read{First: p.End(), Last: min(p.End()+5000, end) - 1}
		for offset := b.First; offset <= b.Last; offset++ {
			b.Expiries = append(b.Expiries, Expiring{First: offset, Last: offset, At: at(offset).UnixMilli()})
		}
		p.See(now, Reading{From: b.First, To: b.Last + 1, Batches: []Read{b}})
	}
}

// store stores changes until there are none.
func store(p *Partition, now time.Time) {
	for _, ok := p.Flush(); ok; _, ok = p.Flush() {
		p.Written(now)
	}
}

// Records with times of their own expire at these, with writes and memory of a bounded size.
func TestManyRecordsExpire(t *testing.T) {
	const records = 60_000
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10, Expiry: Expiry{Headers: true}}, State{})
	ttl := rand.New(rand.NewPCG(1, 2)).Perm(records)
	seeExpiring(p, now, records, func(offset int64) time.Time { return now.Add(time.Duration(1+ttl[offset]) * time.Second) })
	if bytes := p.Memory(); bytes > records {
		t.Errorf("%d records that wait take %d bytes", records, bytes)
	}
	if at, ok := p.Deadline(); !ok || !at.Equal(now.Add(time.Second)) {
		t.Errorf("the first timer is after %v", at.Sub(now))
	}
	for _, passed := range []int64{1, records / 2, records} {
		later := now.Add(time.Duration(passed) * time.Second)
		p.Tick(later)
		if _, _, ok := p.Next(later); p.pending > maxPending || ok && p.Ready() != records-passed {
			t.Fatalf("after %d s: %d changes wait, and %d records are ready", passed, p.pending, p.Ready())
		}
		if store(p, later); p.Ready() != records-passed {
			t.Fatalf("after %d s, %d records are ready", passed, p.Ready())
		}
	}
	if c := p.TakeCounters(); c.Expired != records || c.Dropped != records || p.StoredStart() != records {
		t.Errorf("the start is %d, and the counters are %+v", p.StoredStart(), c)
	}
}

// Finished records leave the index long before their time, also behind one that stays.
func TestFinishedRecordsLeaveTheExpiries(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10, Expiry: Expiry{Headers: true}}, State{})
	seeExpiring(p, now, 20_000, func(offset int64) time.Time { return now.Add(time.Hour + time.Duration(offset)*time.Second) })
	p.Discard(now, 1, p.End()-1, nil)
	if store(p, now); sorted.Tree(p.expiries.byTime).Len() != 1 {
		t.Errorf("one record has %d blocks", sorted.Tree(p.expiries.byTime).Len())
	}
}

// A record expires while a member holds it, and ends when it is released. The next record of its key
// waits until that end is stored.
func TestNextOfAKeyWaitsUntilAnExpiryIsStored(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10, Ordered: true, Expiry: Expiry{Headers: true}}, State{})
	log := Reading{To: 2, Batches: []Read{{
		Last: 1, Keys: []Keyed{{0, 7}, {1, 7}}, Expiries: []Expiring{{At: now.Add(time.Second).UnixMilli()}},
	}}}
	p.Acquire(now, "a", log, Limits{MaxRecords: 1})
	now = now.Add(time.Second)
	p.Leave(now, "a")
	if changes, ok := p.Flush(); !ok || changes.Start != 1 {
		t.Fatalf("the write of the release does not end the record: %+v", changes)
	}
	if d := p.Acquire(now, "b", log, Limits{MaxRecords: 1}); len(d) != 0 {
		t.Fatalf("delivered during the write: %+v", d)
	}
	p.Written(now)
	if d := p.Acquire(now, "b", log, Limits{MaxRecords: 1}); len(d) != 1 || d[0].First != 1 {
		t.Errorf("the next record of the key is not delivered: %+v", d)
	}
}

// A record that is deleted from the log counts as dropped, unless a worker finishes it.
func TestDeletedRecordsCountAsDropped(t *testing.T) {
	l := newLeader(t, Config{}, 10)
	wantDropped := func(want int64) {
		t.Helper()
		l.store()
		if got := l.TakeCounters().Deleted; got != want {
			t.Errorf("%d records were dropped, want %d", got, want)
		}
	}
	l.take("a", 3)
	l.say("a", 1, Ack, Options{})
	l.LogStarts(8)
	wantDropped(5)
	l.say("a", 0, Ack, Options{})
	wantDropped(0)
	l.say("a", 2, Release, Options{})
	wantDropped(1)
	l.failOver()
	l.LogStarts(8)
	wantDropped(0)
}
