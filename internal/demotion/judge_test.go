package demotion

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// court is a judge whose decisions are carried out.
type court struct {
	judge   Judge
	nodes   []Node
	current map[int32]Demotion
}

func newCourt(nodes int32) *court {
	c := &court{current: map[int32]Demotion{}}
	for id := range nodes {
		c.nodes = append(c.nodes, Node{ID: id, Up: true, Report: &Report{Sync: time.Millisecond}})
	}
	return c
}

func (c *court) pass(d time.Duration) {
	for range d / Interval {
		c.judge.Observe(c.nodes)
		maps.Copy(c.current, c.judge.Decide(c.current, true))
	}
}

// demotedFor returns how long a node stays demoted from now on.
func (c *court) demotedFor(id int32) (d time.Duration) {
	for c.pass(Interval); c.current[id].Cause != ""; c.pass(Interval) {
		d += Interval
	}
	return d
}

func (c *court) outage(id int32) {
	c.nodes[id].Up = false
	c.pass(10 * time.Second)
	c.nodes[id].Up = true
}

func TestProbationDoublesAndIsForgotten(t *testing.T) {
	c := newCourt(3)
	for i, seconds := range []int{0, 30, 60, 120, 240, 480, 600, 600} {
		c.outage(0)
		if got := c.demotedFor(0); got != max(0, time.Duration(seconds)*time.Second-Interval) {
			t.Errorf("after outage %d, the node is demoted for %v, want %d s", i+1, got, seconds)
		}
	}
	c.pass(forgetAfter + Interval)
	c.outage(0)
	if got := c.demotedFor(0); got != 0 {
		t.Errorf("after a long calm, an outage demotes the node for %v", got)
	}
}

func TestSlowPeriodsAreIncidents(t *testing.T) {
	c := newCourt(3)
	slowFor := func(d time.Duration) Cause {
		c.nodes[1].Report.Sync = 500 * time.Millisecond
		c.pass(d)
		c.nodes[1].Report.Sync = time.Millisecond
		return c.current[1].Cause
	}
	if cause := slowFor(sustained - Interval); cause != "" || c.demotedFor(1) > 0 {
		t.Errorf("a short slow period demotes the node: %s", cause)
	}
	if cause := slowFor(time.Minute); cause != SlowDisk || c.demotedFor(1) > sustained {
		t.Errorf("the first slow period has the cause %q, or a probation", cause)
	}
	if cause := slowFor(time.Minute); cause != SlowDisk || c.demotedFor(1) < 30*time.Second {
		t.Errorf("the second slow period has the cause %q, or no probation", cause)
	}
}

// The meters still report a hang for some seconds after its end.
func TestDiskThatHangsOnceDemotesNobody(t *testing.T) {
	c := newCourt(3)
	c.nodes[1].Report.Sync = 8 * time.Second
	c.outage(1)
	c.pass(8 * time.Second)
	if cause := c.current[1].Cause; cause != "" {
		t.Errorf("the node is demoted: %s", cause)
	}
}

func TestNodeThatIsSlowMostOfTheTimeIsDemoted(t *testing.T) {
	c := newCourt(3)
	for cycle := range 9 {
		c.nodes[1].Report.Stall = time.Second
		c.pass(13 * time.Second)
		c.nodes[1].Report.Stall = 0
		c.pass(7 * time.Second)
		if cause := c.current[1].Cause; cycle > 0 && cause != SlowProcess {
			t.Errorf("after cycle %d, the cause is %q", cycle, cause)
		}
	}
}

func TestNodeWhoseConsumersFillItsWayOutIsNotSlow(t *testing.T) {
	reports := map[int32]*Report{}
	for id := range int32(3) {
		reports[id] = &Report{Backlog: id == 0, SendsMuch: id == 0, Links: map[int32]Link{}}
		for peer := range int32(3) {
			link := Link{RoundTrip: time.Millisecond, Transfer: 10 * time.Millisecond}
			if id == 0 {
				link.Transfer = 4 * time.Second
			}
			if id == 0 || peer == 0 {
				link.RoundTrip = 400 * time.Millisecond
			}
			if peer != id {
				reports[id].Links[peer] = link
			}
		}
	}
	if slow := findSlow(reports, 3); len(slow) > 0 {
		t.Errorf("these are slow: %v", slow)
	}
}

func TestNewLeaderEndsNoDemotion(t *testing.T) {
	c := newCourt(3)
	c.nodes[1].Report.Sync = time.Second
	c.pass(time.Minute)
	if changes := c.judge.Decide(map[int32]Demotion{0: {Cause: Unstable}}, false); len(changes) > 0 {
		t.Errorf("the changes are %v", changes)
	}
}

func TestOnlyAMinorityIsDemotedAutomatically(t *testing.T) {
	random := rand.New(rand.NewPCG(longtest.Seed(t), 0))
	demotions := 0
	for range 50 {
		c := newCourt(1 + random.Int32N(7))
		for range 60 {
			n := &c.nodes[random.IntN(len(c.nodes))]
			n.Up = random.IntN(3) > 0
			n.Report.Sync = []time.Duration{time.Millisecond, time.Millisecond, time.Second}[random.IntN(3)]
			if random.IntN(10) == 0 {
				c.current[n.ID] = Demotion{Cause: []Cause{"", ByOperator}[random.IntN(2)]}
			}
			c.pass(time.Duration(1+random.IntN(30)) * Interval)
			demoted := slices.DeleteFunc(slices.Collect(maps.Values(c.current)), func(d Demotion) bool { return d.Cause == "" })
			if !slices.ContainsFunc(demoted, Demotion.IsAutomatic) {
				continue
			}
			demotions++
			if 2*len(demoted) >= len(c.nodes) {
				t.Fatalf("of %d nodes, these are demoted: %v", len(c.nodes), c.current)
			}
		}
	}
	if demotions == 0 {
		t.Error("no node was ever demoted")
	}
}

func TestMeterCountsAnOperationThatDoesNotEnd(t *testing.T) {
	var m Meter
	now := time.Unix(1, 0)
	if !m.Begin(now, nil) || m.Begin(now, nil) {
		t.Fatal("not exactly one operation has begun")
	}
	for i := 1; i <= meterRank; i++ {
		if got := m.Read(now.Add(time.Duration(i) * time.Second)); (got > 0) != (i == meterRank) {
			t.Errorf("reading %d is %v", i, got)
		}
	}
}

func FuzzReport(f *testing.F) {
	seed := &Report{Backlog: true, Index: 7, Access: 9, Sync: time.Second, Stall: time.Minute, Links: map[int32]Link{2: {RoundTrip: time.Millisecond, Transfer: time.Minute}}}
	if got, err := DecodeReport(seed.Encode()); err != nil || !reflect.DeepEqual(got, seed) {
		f.Fatalf("%+v is decoded as %+v, %v", seed, got, err)
	}
	f.Add(seed.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		report, err := DecodeReport(b)
		if err != nil {
			return
		}
		if again, err := DecodeReport(report.Encode()); err != nil || !reflect.DeepEqual(again, report) {
			t.Errorf("%+v is decoded as %+v, %v", report, again, err)
		}
	})
}
