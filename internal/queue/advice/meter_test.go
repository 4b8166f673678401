package advice

import (
	"cmp"
	"strings"
	"testing"
	"time"
)

// offsetsGroup is a consumer group in virtual time. Its consumers share the partitions, and
// commit every five seconds.
type offsetsGroup struct {
	now        time.Duration
	consumers  int
	pace       float64   // records that a consumer does in a second
	rates      []float64 // records that come to each partition in a second
	ends, done []float64
	committed  []float64
	blocked    int           // a partition that does not move; −1: none
	commits    time.Duration // the time between commits; 0: five seconds

	meter   Meter
	tracker Tracker
	advice  Advice
}

func newOffsetsGroup(consumers int, pace float64, rates ...float64) *offsetsGroup {
	n := len(rates)
	return &offsetsGroup{consumers: consumers, pace: pace, rates: rates, ends: make([]float64, n), done: make([]float64, n), committed: make([]float64, n), blocked: -1}
}

func (g *offsetsGroup) run(d time.Duration) {
	for until := g.now + d; g.now < until; {
		g.now += time.Second
		left := make([]float64, max(1, g.consumers))
		for c := range left {
			left[c] = g.pace
		}
		for i := range g.ends {
			p := (i + int(g.now/time.Second)) % len(g.ends) // consumers take turns
			g.ends[p] += g.rates[p]
			if g.consumers == 0 || p == g.blocked {
				continue
			}
			c := p % g.consumers
			did := min(left[c], g.ends[p]-g.done[p])
			left[c] -= did
			g.done[p] += did
		}
		if g.now%cmp.Or(g.commits, 5*time.Second) == 0 {
			copy(g.committed, g.done)
		}
		if g.now%(10*time.Second) == 0 {
			g.advice = g.tracker.Add(g.meter.Read(g.read()))
		}
	}
}

func (g *offsetsGroup) read() *Reading {
	r := &Reading{At: epoch.Add(g.now), Consumers: g.consumers}
	for p := range g.ends {
		end, committed := int64(g.ends[p]), int64(g.committed[p])
		r.Partitions = append(r.Partitions, PartitionReading{Topic: "orders", Partition: int32(p), End: end, Committed: committed, Lag: end - committed})
		r.Partitions[p].Oldest = epoch.Add(seconds(g.committed[p] / g.rates[p]))
	}
	return r
}

func (g *offsetsGroup) want(t *testing.T, state State, low, high int, text string) {
	t.Helper()
	a := &g.advice
	if a.State != state || a.Needed < low || a.Needed > high || !strings.Contains(a.Text, text) {
		t.Errorf("after %v: %s, %d consumers, %q; want %s, %d to %d, and %q", g.now, a.State, a.Needed, a.Text, state, low, high, text)
	}
}

// Consumers of a group that are behind show how fast they are. From then on the advice knows
// how many are needed.
func TestConsumerGroup(t *testing.T) {
	g := newOffsetsGroup(1, 12, 5, 5, 5, 5, 5, 5, 5, 5)
	g.run(3 * time.Minute)
	g.want(t, Growing, 5, 8, "instead of 1")
	if a := g.advice; a.Processing == nil || *a.Processing < 0.07 || *a.Processing > 0.1 || a.Arriving < 39 || a.Arriving > 41 {
		t.Errorf("%+v", a)
	}
	g.consumers = 8
	g.run(15 * time.Minute)
	g.want(t, Idle, 4, 5, "Scale down from 8 to")
	g.consumers = 0
	g.run(time.Minute)
	g.want(t, Nobody, 4, 8, "Start ")
}

// More consumers than partitions are idle, and more than are there cannot help.
func TestPartitionsLimit(t *testing.T) {
	g := newOffsetsGroup(12, 10, 5, 5, 5, 5, 5, 5, 5, 5)
	g.run(3 * time.Minute)
	if g.advice.Limit != "The group has 12 consumers for 8 partitions, which leaves 4 idle" {
		t.Errorf("%+v", g.advice)
	}
	g = newOffsetsGroup(2, 10, 20, 20)
	g.run(5 * time.Minute)
	g.want(t, Growing, 2, 2, "add partitions")
}

// One partition that gets too much does not call for a consumer of each.
func TestUnevenPartitions(t *testing.T) {
	g := newOffsetsGroup(4, 10, 40, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1)
	g.run(30 * time.Minute)
	g.want(t, Growing, 4, 9, "")
}

// A record that cannot be done holds up its partition. That is no reason for more consumers.
func TestBlockedPartition(t *testing.T) {
	g := newOffsetsGroup(3, 10, 5, 5, 5, 5)
	g.run(3 * time.Minute)
	g.blocked = 2
	for range 360 {
		g.run(10 * time.Second)
		if g.advice.Needed > g.consumers {
			t.Fatalf("after %v: %s", g.now, g.advice.Text)
		}
	}
	g.want(t, Poison, 1, 3, "partition 2 of orders has been stuck at offset")
}

// Leaders come and go, and are started anew: what they have counted counts once.
func TestBlockedPartitionOfAQuietTopic(t *testing.T) {
	g := newOffsetsGroup(2, 10, 0.04, 0.04)
	g.run(2 * time.Minute)
	g.blocked = 1
	g.run(8 * time.Minute)
	g.want(t, OK, 1, 2, "have not advanced for several minutes")
	g.run(10 * time.Minute)
	for range 30 {
		g.run(10 * time.Second)
		g.want(t, Poison, 1, 2, "partition 1 of orders has been stuck")
	}
}

func TestOnlyADeletedBacklogIsALoss(t *testing.T) {
	var meter Meter
	meter.Read(&Reading{At: epoch, Partitions: []PartitionReading{
		{Partition: 0, End: 10, Committed: 3, Lag: 7},
		{Partition: 1, End: 10, Committed: 10}, // the offsets from 5 on are aborted records
	}})
	for i := range 2 {
		s := meter.Read(&Reading{At: epoch.Add(time.Duration(i+1) * time.Minute), Partitions: []PartitionReading{
			{Partition: 0, End: 10, Committed: 3, Deleted: 7},
			{Partition: 1, End: 10, Committed: 5, Deleted: 5},
		}})
		if s.Deleted != 7 {
			t.Errorf("%d records are reported as deleted unread, want 7", s.Deleted)
		}
	}
}

func TestGroupThatNeverCommits(t *testing.T) {
	var meter Meter
	var s Sample
	for minute := range int64(18) {
		s = meter.Read(&Reading{At: epoch.Add(time.Duration(minute) * time.Minute), Consumers: 1, Partitions: []PartitionReading{
			{Partition: 0, End: minute, Committed: -1, Lag: -1}, {Partition: 1, End: 5, Committed: -1, Lag: -1},
		}})
		if minute < 15 && s.NeverCommitted > 0 {
			t.Fatalf("it is reported after %d minutes", minute)
		}
	}
	if s.NeverCommitted != 1 {
		t.Errorf("%d partitions are reported, want the one with new records", s.NeverCommitted)
	}
}

func TestQueueIsNotExpectedToCommit(t *testing.T) {
	var meter Meter
	for minute := range int64(18) {
		s := meter.Read(&Reading{
			At: epoch.Add(time.Duration(minute) * time.Minute), Consumers: 1, Leaders: []LeaderReading{{Node: 1, Done: minute}},
			Partitions: []PartitionReading{{End: minute, Committed: -1, Lag: -1}},
		})
		if s.NeverCommitted > 0 {
			t.Fatalf("it is reported after %d minutes", minute)
		}
	}
}

// A reader such as Flink is no member of its group, and commits only every few minutes.
func TestReaderThatAssignsItsPartitions(t *testing.T) {
	var meter Meter
	var tracker Tracker
	var alone time.Time
	read := func(minute, committed int64) Advice {
		return tracker.Add(meter.Read(&Reading{At: epoch.Add(time.Duration(minute) * time.Minute), CommittedAlone: alone, Partitions: []PartitionReading{
			{End: 100 * minute, Committed: committed, Lag: 100*minute - committed},
		}}))
	}
	read(1, 0)
	if a := read(2, 100); a.State != Nobody {
		t.Errorf("after a single commit it is %s: %s", a.State, a.Text)
	}
	for minute := int64(10); minute <= 60; minute++ {
		alone = epoch.Add(time.Duration(minute/10-1) * 10 * time.Minute)
		if a := read(minute, 1000*(minute/10)); a.State != OK || !strings.Contains(a.Text, "assign their own partitions") {
			t.Fatalf("after %d minutes it is %s: %s", minute, a.State, a.Text)
		}
	}
	read(90, 6000)
	if a := read(91, 6000); a.State != Nobody {
		t.Errorf("half an hour after the last commit it is %s: %s", a.State, a.Text)
	}
}

func TestLeadersChange(t *testing.T) {
	var m Meter
	at := epoch
	read := func(leaders ...LeaderReading) Sample {
		at = at.Add(10 * time.Second)
		return m.Read(&Reading{At: at, Consumers: 1, Leaders: leaders})
	}
	read(LeaderReading{Node: 1, Done: 100, Busy: []uint64{7}})
	if s := read(LeaderReading{Node: 1, Done: 110, Busy: []uint64{7}}, LeaderReading{Node: 2, Done: 1000, Busy: []uint64{7, 8}}); s.Done != 10 || s.Busy != 2 {
		t.Errorf("%+v", s)
	}
	if s := read(LeaderReading{Node: 2, Done: 1005}); s.Done != 5 {
		t.Errorf("%+v", s)
	}
	if s := read(LeaderReading{Node: 1, Done: 3}, LeaderReading{Node: 2, Done: 1006}); s.Done != 1 {
		t.Errorf("node 1 was started anew: %+v", s)
	}
	m.Read(&Reading{At: at, Missing: "node 1 does not answer"})
	if s := read(LeaderReading{Node: 1, Done: 5}, LeaderReading{Node: 2, Done: 1016}); s.Done != 12 {
		t.Errorf("after a reading without numbers: %+v", s)
	}
}

func TestReplacedRecordsAreNoArrivals(t *testing.T) {
	var m Meter
	m.Read(&Reading{At: epoch, Partitions: []PartitionReading{{Committed: -1}}, Leaders: []LeaderReading{{}}})
	s := m.Read(&Reading{
		At:         epoch.Add(seconds(5)),
		Partitions: []PartitionReading{{End: 1000, Committed: -1}},
		Leaders:    []LeaderReading{{Ready: 3, Replaced: 997}},
	})
	if s.Came != 3 {
		t.Errorf("%d records have arrived, want 3", s.Came)
	}
}

func TestOldEventsAreNoOldBacklog(t *testing.T) {
	var m Meter
	at := epoch
	read := func(committed, end int64) Sample {
		at = at.Add(10 * time.Second)
		p := PartitionReading{Topic: "t", End: end, Committed: committed, Lag: end - committed, Oldest: at.Add(-2 * time.Hour)}
		return m.Read(&Reading{At: at, Consumers: 1, Partitions: []PartitionReading{p}})
	}
	read(7, 10)
	for i, want := range []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second} { // it keeps up, and then stops
		if s := read(17, 20); s.Oldest != want {
			t.Errorf("reading %d: the oldest record has waited for %v, want %v", i, s.Oldest, want)
		}
	}
}

// A sink that writes files commits only when it closes one.
func TestRareCommitsAreNoStandstill(t *testing.T) {
	for _, commits := range []time.Duration{5 * time.Minute, 7 * time.Minute, 10 * time.Minute} {
		g := newOffsetsGroup(2, 100, 5, 5, 5, 5)
		g.commits = commits
		for g.now < 2*time.Hour && !t.Failed() {
			if g.run(10 * time.Second); g.now > 2*watchFor {
				g.want(t, OK, 1, 2, "")
			}
		}
		g.pace = 0
		g.run(g.commits + commitsWithin + time.Minute)
		g.want(t, Stuck, 1, 2, "the committed offsets have not advanced")
	}
}
