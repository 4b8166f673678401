package jobs

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
)

// A stall is the status in `queue list`, and the gravest trouble in the console, unless newer facts contradict it.
func TestStallInLists(t *testing.T) {
	stall := queuewire.Stall{Topic: "emails", Since: time.Now(), Reason: "it delivers nothing", Remedy: "look"}
	state := func(ready int64, paused bool) *QueueState {
		view := queuewire.Encode(queuewire.View{Counts: queuewire.Counts{Ready: ready}})
		s, err := StateOf(&queuewire.Described{
			Queue: Queue{Topic: "emails", Group: "emails"}, Paused: paused, Stall: &stall, Partitions: []queuewire.Partition{{View: view}},
		})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	for want, s := range map[string]*QueueState{"stalled": state(5, false), "paused": state(5, true), "ok": state(0, false)} {
		if got := s.Status(); got != want {
			t.Errorf("the status is %q, want %q", got, want)
		}
	}
	active := map[string]*advice.Advice{"emails": {State: advice.Stuck, Consumers: 1, Stalls: []queuewire.Stall{stall}}}
	troubles := Summarize(t.Context(), onlyClock{}, []QueueState{*state(5, false)}, active)[0].Troubles
	if len(troubles) != 1 || troubles[0].Kind != Stalled || !troubles[0].Grave || troubles[0].Told != "look" {
		t.Errorf("the troubles are %+v", troubles)
	}
}

// A warning may quote an error, so its punctuation does not show where a remedy begins.
func TestWarningsAreKeptWhole(t *testing.T) {
	const warning = "results cannot be stored: 1 of 3 replicas are in sync; 2 are needed"
	s, err := StateOf(&queuewire.Described{
		Queue:      Queue{Topic: "emails", Group: "emails"},
		Partitions: []queuewire.Partition{{View: queuewire.Encode(queuewire.View{Warning: warning})}},
	})
	if err != nil {
		t.Fatal(err)
	}
	troubles := Summarize(t.Context(), onlyClock{}, []QueueState{*s}, nil)[0].Troubles
	if len(troubles) != 1 || troubles[0].What != warning || troubles[0].Told != "" {
		t.Errorf("the troubles are %+v", troubles)
	}
}

type onlyClock struct{ Cluster }

func (onlyClock) Now() time.Time { return time.Now() }

// The console's list shows each trouble once, and only if `queue list` agrees.
func TestFailingAndStuckQueuesInLists(t *testing.T) {
	retrying := queuewire.Counts{Delayed: 9, Retrying: 9}
	running := queuewire.View{Counts: queuewire.Counts{Locked: 1}}
	for _, c := range []struct {
		view    queuewire.View
		stuck   *queuewire.Trouble
		failing *queuewire.Trouble
		advised advice.State
		want    string
	}{
		{queuewire.View{Counts: retrying}, nil, &queuewire.Trouble{}, advice.Poison, "failing"},
		{queuewire.View{Counts: retrying}, nil, nil, advice.OK, "retrying"},
		{queuewire.View{Died: true}, nil, nil, advice.OK, "jobs dying"},
		{running, &queuewire.Trouble{}, nil, advice.Stuck, "stuck"},
		{running, nil, nil, advice.Stuck, ""},  // its jobs may just be long
		{running, nil, nil, advice.Poison, ""}, // another queue of its group fails
	} {
		s, err := StateOf(&queuewire.Described{
			Queue: Queue{Topic: "q", Group: "q"}, Stuck: c.stuck, Failing: c.failing, Partitions: []queuewire.Partition{{View: queuewire.Encode(c.view)}},
		})
		if err != nil {
			t.Fatal(err)
		}
		active := map[string]*advice.Advice{"q": {Type: "share", State: c.advised}}
		var badges []string
		for _, f := range Summarize(t.Context(), onlyClock{}, []QueueState{*s}, active)[0].Troubles {
			badges = append(badges, f.Label())
		}
		if strings.Join(badges, ", ") != c.want || s.Status() != cmp.Or(c.want, "ok") {
			t.Errorf("the badges are %q, and the status is %q; want %q", badges, s.Status(), c.want)
		}
	}
}
