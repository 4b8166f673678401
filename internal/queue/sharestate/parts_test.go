package sharestate

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// delayedBatches are that many batches, each for a time of its own.
func delayedBatches(first, n int64, due time.Time) (batches []share.Batch) {
	for offset := first; offset < first+n; offset++ {
		batches = append(batches, share.Batch{First: offset, Last: offset, NotBefore: due.Add(time.Duration(offset) * time.Second)})
	}
	return batches
}

// A large state is whole after a replay at any moment, also in the middle of its snapshot, and
// from wherever the topic was cut. No record has much of it.
func TestLargeStatesAreWrittenInParts(t *testing.T) {
	defer func(usual int) { partBytes = usual }(partBytes)
	partBytes = 1
	const records = 4000
	cut := false
	for seed := range uint64(6) {
		random := rand.New(rand.NewPCG(seed, 1))
		l := newTopic(t)
		var want share.Stored
		save := share.Save{Key: key(1), Epoch: 1, Session: 1}
		for step := range 30 + random.IntN(30) {
			first := int64(step) * 500
			if first >= records {
				first = want.Start() + random.Int64N(records)
			}
			save.Changes = share.State{Start: want.Start(), Batches: delayedBatches(first, 500, l.now.Add(time.Duration(step)*time.Hour))}
			if step > 8 && random.IntN(6) == 0 {
				save.Changes = share.State{Start: want.Start() + 3, Batches: []share.Batch{{First: first + 3, Last: first + 99, Status: share.Acknowledged}}}
			}
			save.Number++
			if want.Apply(save.Changes); l.save(save) != nil {
				t.Fatal("the change is refused")
			}
			if random.IntN(10) == 0 {
				if l.replay(); !same(l.load(key(1), 1).State.State(), want.State()) {
					t.Fatalf("seed %d, step %d: the replay from offset %d on gives another state", seed, step, l.start)
				}
			}
		}
		l.replay()
		if got := l.load(key(1), 2); !same(got.State.State(), want.State()) {
			t.Fatalf("%d batches are replayed from offset %d on, want %d others", got.State.Len(), l.start, want.Len())
		}
		for _, r := range l.records[1:] {
			if len(r.Value) > 8<<10 {
				t.Fatalf("a record has %d bytes", len(r.Value))
			}
		}
		cut = cut || l.start > 1
	}
	if !cut {
		t.Error("the topic was never cut")
	}
}

// A state beyond the size of a record batch does not stop the others, and the topic is still cut.
func TestStateLargerThanABatch(t *testing.T) {
	longtest.FromCI(t, "it writes and replays a state of 70 MB")
	l := newTopic(t)
	reason := fmt.Sprintf("%1000s", "why")
	for n := range int64(70) {
		s := share.Save{Key: key(1), Number: uint64(n + 1)}
		for offset := n * 1000; offset < (n+1)*1000; offset++ {
			s.Changes.Batches = append(s.Changes.Batches, share.Batch{First: offset, Last: offset, Status: share.Archiving, Reason: reason})
		}
		if err := l.save(s); err != nil {
			t.Fatal(err)
		}
	}
	large := int64(len(l.records))
	for n := range uint64(300) {
		if err := l.save(share.Save{Key: key(2), Number: n + 1, Changes: share.State{Batches: delayedBatches(0, 1000, l.now)}}); err != nil {
			t.Fatal(err)
		}
	}
	for n := uint64(300); l.start < large; n++ {
		if err := l.save(share.Save{Key: key(2), Number: n + 1}); err != nil || n > 5000 {
			t.Fatalf("after %d writes the topic begins at %d: %v", n, l.start, err)
		}
	}
	for _, r := range l.records {
		if len(r.Value) > maxRecordBytes {
			t.Fatalf("a record has %d bytes", len(r.Value))
		}
	}
	if l.replay(); l.load(key(1), 1).State.Len() != 70_000 {
		t.Error("the state is not whole")
	}
}

func TestChangeLargerThanABatchIsRefused(t *testing.T) {
	l, reason := newTopic(t), fmt.Sprintf("%30000s", "why")
	s := share.Save{Key: key(1), Number: 1}
	for offset := range int64(2300) {
		s.Changes.Batches = append(s.Changes.Batches, share.Batch{First: offset, Last: offset, Status: share.Archiving, Reason: reason})
	}
	if err := l.saveLate(s); !errors.Is(err, kerr.MessageTooLarge) || len(l.records) > 0 {
		t.Errorf("%v, and %d records", err, len(l.records))
	}
}

// A leader that loads a state and fails before it has checked it leaves the state's epoch as it was.
func TestLoadKeepsTheEpochOfTheState(t *testing.T) {
	l := newTopic(t)
	if err := l.save(share.Save{Key: key(1), Epoch: 3, Number: 1, Changes: share.State{Start: 9}}); err != nil {
		t.Fatal(err)
	}
	l.load(key(1), 70_000)
	l.replay()
	if got := l.load(key(1), 70_001); got.State.Epoch != 3 {
		t.Errorf("the state is of epoch %d", got.State.Epoch)
	}
}

func TestLargeStatesAreSentInParts(t *testing.T) {
	state := share.Stored{Epoch: 3}
	state.Apply(share.State{Start: 5, NextDeadLetter: 2, Batches: append(delayedBatches(5, 100_000, time.UnixMilli(1_790_000_000_000)),
		share.Batch{First: 200_000, Last: 200_009, Status: share.Acknowledged})})
	loaded := Loaded{State: &state, Known: true, Epoch: 8, Finished: state.Finished()}
	exchange := func(request []byte, into *share.Stored) (Loaded, int64) {
		ask, err := ParseAsk(request)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := AppendLoaded(nil, loaded, &ask)
		if err != nil || len(answer) > 2*loadBytes {
			t.Fatalf("%d bytes, %v", len(answer), err)
		}
		got, next, err := ParseLoaded(answer, into)
		if err != nil || !got.Known || got.Epoch != 8 || got.Finished != 10 || into.Epoch != 3 || into.Start() != 5 {
			t.Fatalf("%+v, %v", got, err)
		}
		return got, next
	}
	if summary, _ := exchange(AppendSummary(nil, key(1)), &share.Stored{}); summary.State.Len() != 0 {
		t.Errorf("a summary has %d batches", summary.State.Len())
	}
	var got share.Stored
	parts := 0
	for from := int64(0); parts == 0 || from != 0; parts++ {
		_, from = exchange(AppendPart(nil, key(1), 8, 1, from), &got)
	}
	if parts < 2 || !same(got.State(), state.State()) {
		t.Errorf("%d of %d batches came in %d parts", got.Len(), state.Len(), parts)
	}
}
