package limiter

import (
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// rig runs a machine over a log.
type rig struct {
	t   interface{ Fatalf(string, ...any) }
	m   *Machine
	now time.Time
	log []machine.Record
}

func newRig(t interface{ Fatalf(string, ...any) }) *rig {
	return &rig{t: t, m: New(), now: time.Unix(1_700_000_000, 0)}
}

func (r *rig) step(f func(out *machine.Effects)) any {
	var out machine.Effects
	f(&out)
	r.log = append(r.log, out.Records...)
	return out.Answers[0].Answer
}

// ask goes through the encoding for another node.
func (r *rig) ask(sent *Request) ([]Grant, error) {
	req, err := ParseRequest(sent.Encode(0))
	if err != nil {
		r.t.Fatalf("%v", err)
	}
	answer := r.step(func(out *machine.Effects) { r.m.Ask(r.now, nil, req, out) })
	if err, refused := answer.(error); refused {
		return nil, err
	}
	answer, err = req.ParseAnswer(AppendAnswer(nil, answer))
	return answer.([]Grant), err
}

func (r *rig) claim(window time.Duration, claims ...Claim) []Place {
	req, err := ParseClaims((&Claims{Group: "g", Window: window, Claims: claims}).Encode(0))
	if err != nil {
		r.t.Fatalf("%v", err)
	}
	answer, err := req.ParseAnswer(AppendAnswer(nil, r.step(func(out *machine.Effects) { r.m.Claim(r.now, nil, req, out) })))
	if err != nil {
		r.t.Fatalf("%v", err)
	}
	return answer.([]Place)
}

// failOver replays the log into a new machine. Compaction runs when that has read so many records.
func (r *rig) failOver(read int) {
	newest := map[string]int{}
	for i, one := range r.log {
		newest[string(one.Key)] = i
	}
	r.m = New()
	for i, one := range r.log {
		if i >= read && newest[string(one.Key)] != i {
			continue
		}
		if err := r.m.Replay(&record.Header{}, &record.Record{Key: one.Key, Value: one.Value}); err != nil {
			r.t.Fatalf("%v", err)
		}
	}
}

func (r *rig) failOverAnywhere(t *rapid.T) {
	r.failOver(rapid.IntRange(0, len(r.log)).Draw(t, "read before compaction"))
}

// leader follows the rules for the holder of permits, in the simplest way.
type leader struct {
	Request
	permits, started, running map[uint64]int64 // permits has slots
	starts                    map[uint64]int64
	sent, until               time.Time
	under                     bool    // Request is under way
	answer                    []Grant // that is on its way
}

func newLeader(partition, epoch int32, l Limits) *leader {
	return &leader{
		Request: Request{Group: "g", Holder: Holder{Partition: partition, Session: uint64(epoch)}, Epoch: epoch, Limits: l, Linger: jobTime},
		permits: map[uint64]int64{}, started: map[uint64]int64{}, running: map[uint64]int64{}, starts: map[uint64]int64{},
	}
}

// jobTime is how long the jobs of a leader that has crashed go on.
const jobTime = 3 * time.Second

func (l *leader) send(t *rapid.T, now time.Time) {
	l.Number, l.Uses, l.under, l.sent = l.Number+1, nil, true, now
	for key := range uint64(3) {
		if !now.Before(l.until) || rapid.IntRange(0, 3).Draw(t, "gives back") == 0 {
			l.permits[key], l.starts[key] = 0, 0
		}
		want := rapid.Int64Range(0, 4).Draw(t, "want")
		l.Uses = append(l.Uses, Use{key, l.running[key], l.started[key], l.permits[key], l.starts[key], l.running[key] + want, want, want > 0})
	}
	clear(l.started)
}

func (l *leader) receive() {
	for i, g := range l.answer {
		l.permits[uint64(i)], l.starts[uint64(i)] = g.Slots, max(0, g.Starts-l.started[uint64(i)])
	}
	l.until, l.under, l.answer = l.sent.Add(Validity), false, nil
}

func (l *leader) may(now time.Time, key uint64) bool {
	return now.Before(l.until) && l.running[key] < l.permits[key] && l.starts[key] > 0
}

// Leaders use all that they are granted. Requests are repeated, and leaders and the machine fail.
func TestPermitsAgainstLeaders(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		limits := Limits{Limit{4, 9, 5 * time.Second}, Limit{3, 5, 8 * time.Second}}
		r, leaders := newRig(t), []*leader{newLeader(0, 1, limits), newLeader(1, 1, limits)}
		starts, orphans := map[uint64][]time.Time{}, map[uint64][]time.Time{}
		pick := func() *leader { return leaders[rapid.IntRange(0, 1).Draw(t, "leader")] }
		since := func(times []time.Time, d time.Duration) (n int64) {
			for _, at := range times {
				n += flag(r.now.Sub(at) < d)
			}
			return n
		}
		ask := func(t *rapid.T) {
			l := pick()
			if !l.under {
				l.send(t, r.now)
			}
			answer, err := r.ask(&l.Request)
			if err != nil {
				t.Fatal(err)
			}
			if l.answer == nil || rapid.Bool().Draw(t, "the earlier answer is lost") {
				l.answer = answer
			}
			if rapid.IntRange(0, 3).Draw(t, "late") > 0 {
				l.receive()
			}
		}
		start := func(t *rapid.T) {
			for l, key := pick(), rapid.Uint64Range(1, 2).Draw(t, "key"); l.may(r.now, 0) && l.may(r.now, key); {
				for _, k := range []uint64{0, key} {
					l.running[k]++
					l.started[k]++
					l.starts[k]--
					starts[k] = append(starts[k], r.now)
					running, limit := leaders[0].running[k]+leaders[1].running[k]+since(orphans[k], jobTime), limits.Of(k)
					if running > limit.Concurrency || since(starts[k], limit.Per) > limit.Rate {
						t.Fatalf("key %d: %d jobs run, and %d have started", k, running, since(starts[k], limit.Per))
					}
				}
			}
		}
		finish := func(t *rapid.T) {
			l, key := pick(), rapid.Uint64Range(1, 2).Draw(t, "key")
			l.running[0], l.running[key] = l.running[0]-l.running[key], 0
		}
		actions := map[string]func(*rapid.T){
			"wait": func(t *rapid.T) {
				r.now = r.now.Add(time.Duration(rapid.IntRange(1, 3000).Draw(t, "ms")) * time.Millisecond)
			},
			"the machine fails": r.failOverAnywhere,
			"a leader crashes": func(*rapid.T) {
				l := pick()
				for key, n := range l.running {
					orphans[key] = append(orphans[key], slices.Repeat([]time.Time{r.now}, int(n))...)
				}
				leaders[l.Partition] = newLeader(l.Partition, l.Epoch+1, limits)
			},
		}
		for i := range 3 {
			actions[fmt.Sprint("ask ", i)], actions[fmt.Sprint("start ", i)], actions[fmt.Sprint("finish ", i)] = ask, start, finish
		}
		t.Repeat(actions)
		for _, l := range leaders { // when all have given everything back, nothing is left
			l.Number, l.Uses = l.Number+1, nil
			if _, err := r.ask(&l.Request); err != nil {
				t.Fatal(err)
			}
		}
		r.now = r.now.Add(time.Minute)
		r.step(func(out *machine.Effects) {
			r.m.Sweep(r.now, nil, "g", limits, func([16]byte) time.Duration { return 0 }, out)
		})
		if r.failOverAnywhere(t); len(r.m.groups) > 0 {
			t.Fatalf("%+v is left", r.m.groups["g"])
		}
	})
}

func TestNoLeaderStarves(t *testing.T) {
	r, limits := newRig(t), Limits{Queue: Limit{Concurrency: 4}}
	ask := func(partition int32, number int64, u Use) Grant {
		grants, _ := r.ask(&Request{Group: "g", Holder: Holder{Partition: partition}, Number: number, Limits: limits, Uses: []Use{u}})
		return grants[0]
	}
	ask(0, 1, Use{WantSlots: 9, Waits: true})
	written := len(r.log)
	if g := ask(1, 1, Use{WantSlots: 9, Waits: true}); g.Slots != 0 || g.Wait == 0 || len(r.log) > written {
		t.Fatalf("the second leader gets %+v, with %d records", g, len(r.log)-written)
	}
	if g := ask(0, 2, Use{Running: 4, Slots: 4, WantSlots: 9}); g.Slots != 2 {
		t.Fatalf("the first leader keeps %+v", g)
	}
	ask(0, 3, Use{Running: 2, Slots: 2, WantSlots: 9})
	if g := ask(1, 2, Use{WantSlots: 9, Waits: true}); g.Slots != 2 {
		t.Fatalf("the second leader gets %+v", g)
	}
}

func TestLateLeaderGivesBackItsStarts(t *testing.T) {
	for silence, want := range map[time.Duration]int64{10 * time.Second: 1, 2 * time.Minute: 0} {
		r := newRig(t)
		req := &Request{Group: "g", Limits: Limits{Key: Limit{Rate: 1, Per: time.Hour}}}
		ask := func(uses ...Use) []Grant {
			req.Number++
			req.Uses = uses
			grants, err := r.ask(req)
			if err != nil {
				t.Fatal(err)
			}
			return grants
		}
		wants := Use{Key: 7, WantStarts: 1, Waits: true}
		ask(wants)
		r.now = r.now.Add(silence)
		ask() // it has started nothing
		if got := ask(wants)[0].Starts; got != want {
			t.Errorf("after a silence of %v, the key gets %d starts, want %d", silence, got, want)
		}
	}
}

func TestClaimsAgainstAList(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		const window = 10 * time.Second
		r, dedup := newRig(t), Dedup{Window: window}
		var all []Claim
		won := map[Claim]time.Time{}
		claim := func(c Claim) {
			want := []Place{}
			for w := range won {
				if w.ID == c.ID && max(w.Time-c.Time, c.Time-w.Time) < window.Milliseconds() {
					want = append(want, w.Place)
				}
			}
			if len(want) == 0 {
				won[c], want = r.now, []Place{c.Place}
			}
			if got := r.claim(window, c, c); !slices.Contains(want, got[0]) || got[1] != got[0] {
				t.Fatalf("%+v gets %v, want one of %v", c, got, want)
			}
		}
		publish := func(t *rapid.T) {
			id, ago := rapid.IntRange(0, 20).Draw(t, "id"), rapid.Int64Range(0, 30_000).Draw(t, "ago")
			all = append(all, Claim{dedup.IDOf(nil, fmt.Append(nil, id)), Place{int32(len(all) % 3), int64(len(all))}, r.now.UnixMilli() - ago})
			claim(all[len(all)-1])
		}
		publish(t)
		t.Repeat(map[string]func(*rapid.T){
			"publish": publish, "publish more": publish, "publish still more": publish, "fail": r.failOverAnywhere,
			"claim again": func(t *rapid.T) { claim(rapid.SampledFrom(all).Draw(t, "claim")) },
			"forget": func(t *rapid.T) {
				r.now = r.now.Add(time.Duration(rapid.IntRange(0, 9).Draw(t, "seconds")) * time.Second)
				r.step(func(out *machine.Effects) { r.m.Forget(nil, "g", [16]byte{}, r.now, window, out) })
				maps.DeleteFunc(won, func(_ Claim, at time.Time) bool { return r.now.Sub(at) > window+window/2+time.Second })
			},
		})
	})
}

func TestScopeOfAnID(t *testing.T) {
	a, b, id := []byte("a"), []byte("b"), []byte("1")
	byKey := Dedup{ByKey: true}
	if (Dedup{}).IDOf(a, id) != (Dedup{}).IDOf(b, id) || byKey.IDOf(a, id) == byKey.IDOf(b, id) || byKey.IDOf(a, []byte("b1")) == byKey.IDOf([]byte("ab"), id) {
		t.Error("the key counts in the wrong way")
	}
}

func heap() int64 {
	var s runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

func TestMemoryOfKeys(t *testing.T) {
	n, before, w := longtest.Count(t, 100_000, 100_000, 1_000_000), heap(), &window{}
	for key := range uint64(n) {
		w.add([]start{{key: key, jobs: 1}})
	}
	each := (heap() - before) / int64(w.len())
	if t.Logf("%d bytes for each key", each); each > 90 {
		t.Errorf("a key takes %d bytes", each)
	}
}

func TestMemoryOfIDs(t *testing.T) {
	n := longtest.Count(t, 100_000, 100_000, 1_000_000)
	r, before := newRig(t), heap()
	claim := func(i, offset int) Place {
		r.log = nil
		return r.claim(time.Hour, Claim{ID: Dedup{}.IDOf(nil, []byte(strconv.Itoa(i))), Place: Place{Offset: int64(offset)}})[0]
	}
	for i := range n {
		claim(i, i)
	}
	each := (heap() - before) / int64(n)
	if t.Logf("%d bytes for each id", each); each > 50 {
		t.Errorf("an id takes %d bytes", each)
	}
	for i := 0; i < n; i += 97 {
		if first := claim(i, n); first.Offset != int64(i) {
			t.Fatalf("id %d is at %v", i, first)
		}
	}
}

func FuzzParse(f *testing.F) {
	r, l := newRig(f), newLeader(0, 1, Limits{Queue: Limit{2, 2, time.Second}})
	l.Uses = []Use{{WantSlots: 1, WantStarts: 1, Started: 1}}
	for l.Number = 1; l.Number < 3; l.Number++ {
		_, _ = r.ask(&l.Request)
	}
	r.claim(time.Second, Claim{})
	for _, one := range r.log {
		f.Add(one.Key, one.Value)
	}
	f.Add(l.Encode(0), (&Claims{Claims: []Claim{{}}}).Encode(0))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		m := New()
		for _, v := range [][]byte{value, value, nil} {
			_ = m.Replay(&record.Header{}, &record.Record{Key: key, Value: v})
		}
		if req, err := ParseRequest(key); err == nil {
			_, _ = req.ParseAnswer(value)
		}
		if c, err := ParseClaims(value); err == nil {
			if again, _ := ParseClaims(c.Encode(0)); !reflect.DeepEqual(c.Claims, again.Claims) {
				t.Errorf("%+v becomes %+v", c, again)
			}
			_, _ = c.ParseAnswer(key)
		}
	})
}

func TestIDsOfLostRecordsAreFree(t *testing.T) {
	r := newRig(t)
	want := func(id byte, at, first Place) {
		t.Helper()
		if got := r.claim(time.Hour, Claim{ID: ID{id}, Place: at})[0]; got != first {
			t.Errorf("id %d at %v: the first is at %v, want %v", id, at, got, first)
		}
	}
	for id, at := range []Place{{0, 4}, {0, 5}, {0, 6}, {1, 9}} {
		want(byte(id), at, at)
	}
	lost := Lost(Place{0, 5}, 70_000)
	r.claim(time.Hour, lost)
	want(2, Place{0, 5}, Place{0, 5})
	r.claim(time.Hour, lost) // a repeated request frees nothing
	r.failOver(0)
	want(0, Place{0, 6}, Place{0, 4})
	want(1, Place{0, 7}, Place{0, 7})
	want(2, Place{0, 8}, Place{0, 5})
	want(3, Place{0, 9}, Place{1, 9})
}

// A start, the slot of a leader that has crashed, and a place in the line each hold up a queue. None
// does so for longer because the clock was set back.
func TestClockIsSetBack(t *testing.T) {
	r, limits := newRig(t), Limits{Queue: Limit{Concurrency: 1, Rate: 1, Per: time.Minute}}
	number, waits := int64(0), Use{WantSlots: 1, WantStarts: 1, Waits: true}
	ask := func(partition, epoch int32, u Use) Grant {
		number++
		who := Holder{Partition: partition, Session: uint64(epoch)}
		grants, err := r.ask(&Request{Group: "g", Holder: who, Epoch: epoch, Number: number, Limits: limits, Linger: jobTime, Uses: []Use{u}})
		if err != nil {
			t.Fatal(err)
		}
		return grants[0]
	}
	ask(0, 1, waits)
	ask(0, 1, Use{Running: 1, Started: 1})
	ask(1, 1, waits)
	ask(0, 2, Use{})
	r.now = r.now.Add(-5 * time.Hour)
	if g := ask(0, 2, waits); g.Starts > 0 || g.Wait > 62*time.Second {
		t.Errorf("after the step: %+v", g)
	}
	r.now = r.now.Add(62 * time.Second)
	if g := ask(0, 2, waits); g.Slots != 1 || g.Starts != 1 {
		t.Errorf("a period later: %+v", g)
	}
}
