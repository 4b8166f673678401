package jobs

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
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

type onlyClock struct{ Cluster }

func (onlyClock) Now() time.Time { return time.Now() }
