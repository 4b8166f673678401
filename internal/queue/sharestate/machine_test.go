package sharestate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// token is a request whose answer is in the effects.
type token struct{}

func (token) Answered(any)        {}
func (token) Refused(*kerr.Error) {}

// topic is a partition of __share_group_state with its machine.
type topic struct {
	t       rapid.TB
	now     time.Time
	m       *Machine
	records []machine.Record // from offset 0 on
	start   int64
}

func newTopic(t rapid.TB) *topic {
	return &topic{t: t, now: time.UnixMilli(1_790_000_000_000), m: New(nil)}
}

// step makes a step, has its records committed, and returns its answer.
func (l *topic) step(f func(out *machine.Effects)) any {
	out := machine.Effects{Offset: int64(len(l.records))}
	f(&out)
	l.records = append(l.records, out.Records...)
	l.start = max(l.start, out.Drop)
	if len(out.Answers) != 1 {
		l.t.Fatalf("%d answers", len(out.Answers))
	}
	return out.Answers[0].Answer
}

func (l *topic) load(k share.Key, epoch int32) Loaded { return l.loadAs(k, epoch, 1) }

func (l *topic) loadAs(k share.Key, epoch int32, session uint64) Loaded {
	return l.step(func(out *machine.Effects) { l.m.Load(l.now, token{}, k, epoch, session, out) }).(Loaded)
}

// save loads a state first if there is none, as a leader does.
func (l *topic) save(s share.Save) error {
	if l.m.partitions[s.Key] == nil {
		l.loadAs(s.Key, s.Epoch, s.Session)
	}
	return l.saveLate(s)
}

func (l *topic) saveLate(s share.Save) error {
	err, _ := l.step(func(out *machine.Effects) { l.m.Save(l.now, token{}, s, out) }).(error)
	return err
}

// replay makes the machine anew from what is left of the topic.
func (l *topic) replay() {
	l.m = New(nil)
	for offset := l.start; offset < int64(len(l.records)); offset++ {
		r := l.records[offset]
		if err := l.m.Replay(&record.Header{BaseOffset: offset}, &record.Record{Key: r.Key, Value: r.Value}); err != nil {
			l.t.Fatalf("record %d: %v", offset, err)
		}
	}
}

func key(i int) share.Key {
	return share.Key{Group: fmt.Sprint("g", i), Topic: [16]byte{9}, Partition: int32(i)}
}

// drawChanges are changes to a state that begins at start.
func drawChanges(t *rapid.T, start int64) share.State {
	s := share.State{Start: start + rapid.Int64Range(0, 5).Draw(t, "advance"), NextDeadLetter: 1}
	next := s.Start
	for range rapid.IntRange(0, 4).Draw(t, "batches") {
		b := share.Batch{First: next + rapid.Int64Range(0, 6).Draw(t, "gap")}
		b.Last = b.First + rapid.Int64Range(0, 6).Draw(t, "more")
		b.Status = rapid.SampledFrom([]share.Status{share.Available, share.Acknowledged, share.Archiving, share.Archived}).Draw(t, "status")
		b.Deliveries = int16(rapid.IntRange(0, 9).Draw(t, "deliveries"))
		switch b.Status {
		case share.Available:
			if rapid.Bool().Draw(t, "later") {
				b.NotBefore = time.UnixMilli(1_800_000_000_000)
			}
		case share.Archiving:
			b.DeadLetter, b.Cause, b.Reason = b.First+1, share.Rejected, "no such user"
		}
		s.Batches = append(s.Batches, b)
		next = b.Last + 1
	}
	return s
}

// What was saved is there after any replay, though the topic is cut, and writes come
// twice.
func TestStatesOutlastReplays(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		l := newTopic(t)
		want, last := map[share.Key]*share.Stored{}, map[share.Key]share.Save{}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			k := key(rapid.IntRange(0, 3).Draw(t, "key"))
			switch rapid.SampledFrom([]string{"save", "save", "save", "again", "replay", "delete"}).Draw(t, "step") {
			case "save":
				if want[k] == nil {
					want[k] = &share.Stored{}
				}
				s := last[k]
				s.Key, s.Number, s.Changes = k, s.Number+1, drawChanges(t, max(0, want[k].Start()))
				want[k].Apply(s.Changes)
				last[k] = s
				if err := l.save(s); err != nil {
					t.Fatal(err)
				}
			case "again":
				if s, ok := last[k]; ok {
					if err := l.save(s); err != nil {
						t.Fatal(err)
					}
				}
			case "replay":
				l.replay()
				for k := range last {
					// Whoever leads loads the state again, or goes on with a higher number.
					delete(last, k)
					l.load(k, 1)
					last[k] = share.Save{Epoch: 1, Session: 1}
				}
			case "delete":
				l.step(func(out *machine.Effects) { l.m.Delete(token{}, k, out) })
				delete(want, k)
				delete(last, k)
			}
		}
		l.replay()
		for _, k := range slices.SortedFunc(maps.Keys(want), func(a, b share.Key) int { return int(a.Partition - b.Partition) }) {
			got, state := l.load(k, 2), want[k].State()
			if !got.Known || !same(got.State.State(), state) {
				t.Fatalf("%v is %+v, want %+v", k, got, state)
			}
		}
	})
}

// same compares states; times by what they mean.
func same(a, b share.State) bool {
	if a.Start != b.Start || len(a.Batches) != len(b.Batches) {
		return false
	}
	for i := range a.Batches {
		x, y := a.Batches[i], b.Batches[i]
		if !x.NotBefore.Equal(y.NotBefore) {
			return false
		}
		x.NotBefore, y.NotBefore = time.Time{}, time.Time{}
		if x != y {
			return false
		}
	}
	return true
}

// A leader that was deposed can save nothing, even after this topic's leader changed.
func TestOldLeadersAreRefused(t *testing.T) {
	l, k := newTopic(t), key(1)
	if got := l.load(k, 5); got.Known || got.Err != nil {
		t.Fatalf("%+v of a group that is new", got)
	}
	l.replay()
	if err := l.save(share.Save{Key: k, Epoch: 4, Number: 1}); !errors.Is(err, kerr.FencedLeaderEpoch) {
		t.Errorf("an old leader's write: %v", err)
	}
	if err := l.save(share.Save{Key: k, Epoch: 5, Session: 1, Number: 1, Changes: share.State{Start: 7}}); err != nil {
		t.Fatal(err)
	}
	if got := l.load(k, 4); !errors.Is(got.Err, kerr.FencedLeaderEpoch) {
		t.Errorf("an old leader reads %+v", got)
	}
	if got := l.load(k, 6); !got.Known || got.State.Start() != 7 {
		t.Errorf("%+v", got)
	}
}

// A leader that loads the state anew is not disturbed by what it sent before: that would
// count as its newest writes, and those that it makes then as old ones.
func TestOldSessionsAreRefused(t *testing.T) {
	l, k := newTopic(t), key(1)
	save := func(session, number uint64, start int64) error {
		return l.save(share.Save{Key: k, Epoch: 5, Session: session, Number: number, Changes: share.State{Start: start}})
	}
	l.loadAs(k, 5, 1)
	if err := save(1, 1, 10); err != nil {
		t.Fatal(err)
	}
	l.loadAs(k, 5, 2)
	if err := save(1, 9, 11); !errors.Is(err, kerr.FencedStateEpoch) {
		t.Errorf("a late write: %v", err)
	}
	if err := save(2, 1, 12); err != nil {
		t.Error(err)
	}
	if got := l.loadAs(k, 5, 2); got.State.Start() != 12 {
		t.Errorf("%+v", got)
	}
	if err := save(2, 1, 13); err != nil || l.loadAs(k, 5, 2).State.Start() != 12 {
		t.Errorf("a write that comes twice: %v, %+v", err, l.loadAs(k, 5, 2))
	}
}

// The topic does not grow for ever, though one share partition is never written again.
func TestTopicIsCut(t *testing.T) {
	l, cold := newTopic(t), key(0)
	if err := l.save(share.Save{Key: cold, Number: 1, Changes: share.State{Start: 3}}); err != nil {
		t.Fatal(err)
	}
	for n := range uint64(3 * slackRecords) {
		if err := l.save(share.Save{Key: key(1), Number: n + 1, Changes: share.State{Start: int64(n)}}); err != nil {
			t.Fatal(err)
		}
	}
	if kept := int64(len(l.records)) - l.start; kept > 2*slackRecords {
		t.Errorf("%d records are kept", kept)
	}
	l.replay()
	if got := l.load(cold, 1); !got.Known || got.State.Start() != 3 {
		t.Errorf("%+v", got)
	}
}

// A new leader has little more to replay than the state itself, though the state grew slowly and
// was written as a whole many times.
func TestLittleIsReplayed(t *testing.T) {
	l := newTopic(t)
	for n := range int64(50_000) {
		s := share.Save{Key: key(1), Number: uint64(n + 1), Changes: share.State{Batches: []share.Batch{
			{First: 10 * n, Last: 10 * n, NotBefore: l.now.Add(time.Hour)}, {First: 10*n + 1, Last: 10*n + 9, Status: share.Acknowledged},
		}}}
		if err := l.save(s); err != nil {
			t.Fatal(err)
		}
	}
	l.replay()
	if has := int64(l.m.Batches()); has != 100_000 || l.m.written > 3*has {
		t.Errorf("a state of %d batches is replayed from %d", has, l.m.written)
	}
}

// BenchmarkReplay is what a new leader does first, for a queue with 100,000 delayed records.
func BenchmarkReplay(b *testing.B) {
	l := newTopic(b)
	for n := range int64(6667) {
		s := share.Save{Key: key(1), Number: uint64(n + 1)}
		for i := n * 15; i < (n+1)*15; i++ {
			s.Changes.Batches = append(s.Changes.Batches, share.Batch{First: 100 * i, Last: 100 * i, NotBefore: l.now.Add(time.Hour)},
				share.Batch{First: 100*i + 1, Last: 100*i + 99, Status: share.Acknowledged})
		}
		if err := l.save(s); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		l.replay()
	}
	b.ReportMetric(float64(l.m.written)/float64(l.m.Batches()), "replayed/batch")
}

func TestAsksBetweenNodes(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		s := share.Save{Key: key(3), Epoch: 7, Session: 5, Number: 1 << 40, Reset: rapid.Bool().Draw(t, "reset"), Changes: drawChanges(t, 5)}
		got, err := ParseAsk(AppendSave(nil, s))
		if err != nil || got.Load || got.Delete || got.Key != s.Key || got.Epoch != s.Epoch || got.Session != s.Session || got.Number != s.Number || got.Reset != s.Reset || !same(got.Changes, s.Changes) {
			t.Fatalf("%+v, %v, want %+v", got, err, s)
		}
		var state share.Stored
		state.Apply(s.Changes)
		answer, err := AppendLoaded(nil, Loaded{State: &state, Known: true}, &Ask{Load: true})
		if err != nil {
			t.Fatal(err)
		}
		loaded, _, err := ParseLoaded(answer, &share.Stored{})
		if err != nil || !loaded.Known || !same(loaded.State.State(), state.State()) {
			t.Fatalf("%+v, %v", loaded, err)
		}
	})
	for _, want := range []Ask{{Load: true, Save: share.Save{Key: key(1), Epoch: 3, Session: 8}}, {Delete: true, Save: share.Save{Key: key(1)}}} {
		b := AppendDelete(nil, want.Key)
		if want.Load {
			b = AppendPart(nil, want.Key, want.Epoch, want.Session, 0)
		}
		if got, err := ParseAsk(b); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
	}
}

func FuzzParseAsk(f *testing.F) {
	f.Add(AppendPart(nil, key(1), 2, 3, 4))
	f.Add(AppendDelete(nil, key(1)))
	f.Add(AppendSave(nil, share.Save{Key: key(1), Changes: share.State{Start: 5, Batches: []share.Batch{{First: 7, Last: 9, Status: share.Archiving, DeadLetter: 3, Reason: "r"}}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := ParseAsk(b)
		if err != nil || a.Load || a.Delete || a.Peek {
			return
		}
		again, err := ParseAsk(AppendSave(nil, a.Save))
		if err != nil || !same(again.Changes, a.Changes) {
			t.Errorf("%+v becomes %+v, %v", a, again, err)
		}
	})
}

// A machine that no longer leads may have an outdated state. So whoever loads one waits
// until a majority has a record of it, though its epoch is known already.
func TestLoadWaitsForAMajority(t *testing.T) {
	l := newTopic(t)
	for session := range uint64(3) {
		before := len(l.records)
		if l.loadAs(key(1), 5, session+1); len(l.records) == before {
			t.Errorf("session %d is answered at once", session+1)
		}
	}
}

// Neither a late save of a deleted queue nor its late removal reaches the next queue.
func TestRemovalNeedsItsSession(t *testing.T) {
	l, k := newTopic(t), key(0)
	save := func(session uint64) error {
		return l.saveLate(share.Save{Key: k, Epoch: 1, Session: session, Number: 1, Changes: share.State{Start: 5}})
	}
	l.loadAs(k, 1, 1)
	l.loadAs(k, 1, 2)
	ask, err := ParseAsk(AppendSave(nil, share.Removal(k, 1, 2)))
	if err := cmp.Or(err, l.saveLate(ask.Save)); err != nil {
		t.Fatal(err)
	}
	if save(1) == nil || len(l.m.partitions) > 0 {
		t.Error("a late save has brought the state back")
	}
	l.loadAs(k, 1, 3)
	if err := save(3); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if l.saveLate(ask.Save) == nil || len(l.m.partitions) == 0 {
			t.Error("a late removal has deleted the next state")
		}
		l.replay()
	}
}
