package register

import (
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestANodeIsCutOffBeforeItIsAbsent(t *testing.T) {
	var judge, cut Presence
	for absent := false; !absent; _, absent = judge.Absent(3) {
		judge.Look([]int32{3}, true)
		cut.Look([]int32{1, 2}, false)
	}
	if _, absent := cut.Absent(1); absent || cut.Alone() <= CutOffAfter {
		t.Errorf("the node that is alone for %v has node 1 as absent: %v", cut.Alone(), absent)
	}
	judge.Look([]int32{2, 3}, false)
	judge.Look([]int32{3}, true)
	if _, absent := judge.Absent(3); absent {
		t.Error("node 3 is absent, although it may just have had a majority with node 2")
	}
}

func TestCallersAreLimitedAndForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, q := New(new(pauseclock.Clock)), Queue{Group: "g"}
		r.Begin(q, Caller{Name: "slow"}, 1).End(time.Hour)
		for i := range maxCallers {
			r.Begin(q, Caller{Name: strconv.Itoa(i)}, 1).End(0)
		}
		unlisted := r.Begin(q, Caller{Name: "late"}, 1)
		if n := len(r.Report(q, clock.Alone(slog.Default())).Workers); n != maxCallers || r.Idle(q) != InUse {
			t.Errorf("%d callers are listed, and the queue is idle for %v", n, r.Idle(q))
		}
		unlisted.End(0)
		wait.For(t.Context(), 2*Lately)
		r.Sweep(func(Queue) bool { return true })
		if report := r.Report(q, clock.Alone(slog.Default())); len(report.Workers) > 0 || len(report.Earlier) != 1 || r.Idle(q) != 2*Lately {
			t.Errorf("after %v the report is %v", r.Idle(q), report)
		}
		if r.Sweep(func(Queue) bool { return false }); len(r.mu.queues)+r.mu.callers > 0 {
			t.Error("a deleted queue stays")
		}
	})
}

func TestANameIsOneShortLine(t *testing.T) {
	got := CleanName("a\x1b[2J\n\xff" + strings.Repeat("ä", 1000))
	if want := "a\ufffd[2J\ufffd\ufffd" + strings.Repeat("ä", maxName-7); got != want {
		t.Errorf("the name is %q", got)
	}
}

func TestCallersAreListedByIDUnderTheirGivenNames(t *testing.T) {
	q := Queue{Group: "g"}
	takes, acks := New(new(pauseclock.Clock)), New(new(pauseclock.Clock))
	for _, c := range []Caller{
		{ID: HashID("1"), GivenName: "first"},
		{ID: HashID("1"), GivenName: "first", Address: netip.IPv6Loopback()},
		{ID: HashID("2"), GivenName: "second"},
		{ID: HashID("2"), GivenName: "another user", User: "other"},
		{Name: "curl", GivenName: "script"},
		{Name: "shared", GivenName: "a"},
		{Name: "shared", GivenName: "b"},
		{Name: "shared", GivenName: "a"},
	} {
		takes.Begin(q, c, 1).End(0)
		c.GivenName = ""
		takes.Begin(q, c, 0).End(0)
		acks.Begin(q, c, 0).End(0)
	}
	wall := clock.Alone(slog.Default())
	var names []string
	for _, w := range Merge([]Report{acks.Report(q, wall), takes.Report(q, wall)}) {
		names = append(names, w.Label())
	}
	slices.Sort(names)
	if want := []string{"another user", "first", "script", "second", "shared"}; !slices.Equal(names, want) {
		t.Errorf("the workers are %q, want %q", names, want)
	}
}
