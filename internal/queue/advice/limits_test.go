package advice

import (
	"strings"
	"testing"
	"time"
)

// Twenty workers stand before a large backlog, of which a limit lets five jobs of a second run.
func TestLimitsLeaveNoWorkerIdle(t *testing.T) {
	for name, limits := range map[string]Limits{"concurrency": {Concurrency: 5}, "rate": {PerSecond: 5}, "keys": {}} {
		var tracker Tracker
		var a Advice
		for i := range 200 {
			s := Sample{At: epoch.Add(time.Duration(i) * 10 * time.Second), Came: 500, Done: 50, Ended: 50, Locked: 5, Limited: 100_000, Consumers: 20, Busy: 5, Limits: limits}
			s.Work.Add(50, time.Second)
			s.Served = s.Work.served()
			if a = tracker.Add(s); a.Needed > 20 {
				t.Fatalf("%s: %s", name, a.Text)
			}
		}
		if a.Needed < 5 || a.Needed > 7 || a.Limited != 100_000 || !strings.Contains(a.Text, "waiting for a rate or concurrency limit") {
			t.Errorf("%s: %+v", name, a)
		}
	}
}
