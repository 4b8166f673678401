package sharehub

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

func newTestDeadLetters(t *testing.T) *testDeadTopic {
	return &testDeadTopic{t: t, logs: [2]*testLog{newTestLog(t), newTestLog(t)}, takes: 1000, last: map[int64]int32{}}
}

// finishAll has a new leader finish all records of a log. It accepts those at these offsets, and
// rejects the others.
func finishAll(t *testing.T, jobs *testLog, store *testStore, dead DeadLetters, accepted ...int64) {
	t.Helper()
	hub := deadLetterHub(t, store, dead)
	defer hub.Close()
	p, err := hub.Partition(share.Key{Group: "workers", Topic: [16]byte{1}}, jobs)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 {
		time.Sleep(time.Second) // virtual
		taken, err := p.Take(&Fetch{Member: "a", Limits: share.Limits{MaxRecords: 1, Exact: true}, MaxBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		taken.Release()
		for _, d := range taken.Deliveries {
			ack := share.Acknowledgement{First: d.First, Last: d.Last, Verdicts: []share.Verdict{share.Reject}}
			for _, offset := range accepted {
				if offset == d.First {
					ack.Verdicts[0] = share.Ack
				}
			}
			p.Acknowledge("a", []share.Acknowledgement{ack}, func(error) {})
		}
	}
	if v, err := p.View(t.Context(), 0, 0); err != nil || v.Counts != (queuewire.Counts{}) {
		t.Fatalf("records are not finished: %+v, %v", v.Counts, err)
	}
}

// publishAt appends a record with a timestamp.
func (l *testLog) publishAt(timestamp int64, value string) {
	b, _ := record.NewBuilder(record.None, 0)
	b.Append(timestamp, nil, []byte(value), nil)
	raw, _ := b.Build(nil)
	l.append(raw)
}

func (s *testStore) backup() *testStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &testStore{known: s.known, state: *s.state.Snapshot()}
}

func wantLetters(t *testing.T, dead *testDeadTopic, want map[string]int) {
	t.Helper()
	got := map[string]int{}
	for value, all := range dead.letters() {
		got[value] = len(all)
	}
	if !maps.Equal(got, want) {
		t.Errorf("the dead letters are %v, want %v", got, want)
	}
}

// After a restore the state and the dead-letter topic can be of different moments. Each record that
// is rejected after that still becomes a dead letter.
func TestDeadLettersAfterRestore(t *testing.T) {
	begin := func(t *testing.T) (*testLog, *testStore, *testDeadTopic) {
		jobs, store, dead := newTestLog(t), &testStore{}, newTestDeadLetters(t)
		jobs.publishAt(1, "a")
		finishAll(t, jobs, store, dead)
		return jobs, store, dead
	}
	t.Run("the topic is older", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			jobs, store, dead := begin(t)
			jobs.publishAt(2, "lost")
			finishAll(t, jobs, store, dead)
			older := newTestDeadLetters(t)
			older.producers, older.last[dead.producers] = dead.producers, 0
			jobs.publishAt(3, "new")
			finishAll(t, jobs, store, older)
			wantLetters(t, older, map[string]int{"new": 1})
		})
	})
	t.Run("the state is older", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			jobs, store, dead := begin(t)
			older := store.backup()
			jobs.publishAt(2, "b")
			jobs.publishAt(3, "c")
			finishAll(t, jobs, store, dead, 2)
			finishAll(t, jobs, older, dead, 1)
			wantLetters(t, dead, map[string]int{"a": 1, "b": 1, "c": 1})
		})
	})
	t.Run("the state and the jobs are older", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			jobs, store, dead := begin(t)
			olderStore, olderJobs := store.backup(), newTestLog(t)
			jobs.publishAt(2, "b")
			finishAll(t, jobs, store, dead)
			olderJobs.publishAt(1, "a")
			olderJobs.publishAt(3, "new")
			finishAll(t, olderJobs, olderStore, dead)
			wantLetters(t, dead, map[string]int{"a": 1, "b": 1, "new": 1})
		})
	})
}

// A batch that cannot be decoded gets dead letters that say so, and holds up no others.
func TestDeadLettersOfUnreadableBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs, dead := newTestLog(t), newTestDeadLetters(t)
		b, _ := record.NewBuilder(record.Gzip, 0)
		b.Append(1, nil, []byte("x"), nil)
		b.Append(1, nil, []byte("y"), nil)
		raw, _ := b.Build(nil)
		copy(raw[record.HeaderBytes:], "this is not gzip")
		binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
		jobs.publishAt(1, "before")
		jobs.append(raw)
		jobs.publishAt(2, "after")
		finishAll(t, jobs, &testStore{}, dead)
		wantLetters(t, dead, map[string]int{"before": 1, "": 2, "after": 1})
		for _, headers := range dead.letters()[""] {
			if !strings.Contains(headers[queuewire.DeadNoCopy], "gzip") {
				t.Errorf("a dead letter without a copy has the headers %v", headers)
			}
		}
	})
}
