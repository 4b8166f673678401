package advice

import (
	"testing"
	"time"
)

func TestWhenAQueueIsReportedAsFailing(t *testing.T) {
	// A phase is a number of readings. succeeded and failed are the attempts of each, and the rest are counts of jobs.
	type phase struct{ readings, succeeded, failed, retrying, blocked int64 }
	for name, c := range map[string]struct {
		phases []phase
		want   bool
	}{
		"all jobs failed before the first reading": {[]phase{{1, 0, 12, 12, 0}, {200, 0, 0, 12, 0}}, true},
		"an outage after many successes":           {[]phase{{9, 100_000, 0, 0, 0}, {1, 0, 300, 300, 0}, {200, 0, 0, 300, 0}}, true},
		"one success after an outage":              {[]phase{{1, 0, 3000, 3000, 0}, {1, 1, 0, 3000, 0}}, true},
		"two of five jobs fail":                    {[]phase{{6, 12, 8, 600, 0}}, true},
		"jobs fail without a backoff":              {[]phase{{1, 500, 0, 0, 0}, {60, 0, 8, 0, 0}}, true},
		"three keys block all jobs":                {[]phase{{1, 500, 0, 0, 0}, {1, 0, 3, 3, 2997}, {200, 0, 0, 3, 2997}}, true},
		"one key is blocked while others succeed":  {[]phase{{1, 0, 1, 1, 50}, {60, 1, 0, 1, 50}}, false},
		"the first few jobs fail":                  {[]phase{{1, 0, 4, 4, 0}}, false},
		"a few jobs have failed many times":        {[]phase{{1, 2000, 0, 0, 0}, {99, 0, 6, 6, 0}, {30, 0, 0, 6, 0}}, false},
		"a busy queue has many long backoffs":      {[]phase{{100, 95, 5, 5000, 0}}, false},
		"a worker releases its jobs once":          {[]phase{{9, 10, 0, 0, 0}, {1, 0, 100, 0, 0}}, false},
		"the nodes have restarted":                 {[]phase{{9, 0, 0, 8, 0}}, true},
		"a busy queue has restarted":               {[]phase{{1, 0, 0, 5000, 0}, {9, 95, 5, 5000, 0}}, false},
		"the outage is over":                       {[]phase{{1, 0, 1000, 1000, 0}, {1, 200, 0, 800, 0}, {6, 0, 0, 800, 0}}, false},
		"the failed jobs were purged":              {[]phase{{1, 0, 1000, 1000, 0}, {6, 0, 0, 0, 0}}, false},
	} {
		var tracker Tracker
		var a Advice
		var l LeaderReading
		now := epoch
		for _, p := range c.phases {
			for range p.readings {
				now = now.Add(readEvery * time.Second)
				l.Done += p.succeeded
				l.Failed += p.failed
				l.Ended = l.Done + l.Failed
				l.Retrying = p.retrying
				l.Blocked = p.blocked
				a = tracker.Add(Sample{At: now, Consumers: 1, Queues: []QueueReading{{Leaders: []LeaderReading{l}}}})
			}
		}
		if got := len(a.Failing) > 0; got != c.want || got != (a.State == Poison) {
			t.Errorf("%s: the state is %s, and the failing queues are %+v", name, a.State, a.Failing)
		}
	}
}

func TestQueueRemainsFailingAfterAPauseAndDuringARetry(t *testing.T) {
	var tracker Tracker
	now := epoch
	read := func(l LeaderReading) (a Advice) {
		for range 100 {
			now = now.Add(readEvery * time.Second)
			a = tracker.Add(Sample{At: now, Consumers: 1, Queues: []QueueReading{{Leaders: []LeaderReading{l}}}})
		}
		return a
	}
	var l LeaderReading
	l.Done, l.Ended = 100_000, 100_000
	read(l)
	l.Ended += 3
	l.Failed, l.Retrying, l.Blocked = 3, 3, 500
	read(l)
	now = now.Add(readEvery * time.Second)
	tracker.Add(Sample{At: now, Consumers: 1, Paused: true})
	if len(read(l).Failing) == 0 {
		t.Error("the pause has ended the report")
	}
	l.Retrying, l.Locked = 2, 1
	if len(read(l).Failing) == 0 {
		t.Error("the retry has ended the report")
	}
}

// After a restart the totals are zero, and only the stored state tells how the last jobs have ended.
func TestRestartDoesNotChangeWhetherAQueueIsFailing(t *testing.T) {
	for name, c := range map[string]struct {
		leader    LeaderReading
		succeeded int64 // in each reading
		want      bool
	}{
		"a few old failures":          {LeaderReading{Retrying: 6, NewestFinished: 200}, 0, false},
		"an outage":                   {LeaderReading{Retrying: 60, NewestFinished: 100, NewestRetrying: 60}, 0, true},
		"an outage with some success": {LeaderReading{Retrying: 150, NewestFinished: 50, NewestRetrying: 150}, 2, true},
	} {
		var tracker Tracker
		l := c.leader
		for i := range 20 {
			l.Done += c.succeeded
			l.Ended = l.Done
			at := epoch.Add(time.Duration(i) * readEvery * time.Second)
			a := tracker.Add(Sample{At: at, Consumers: 1, Queues: []QueueReading{{Leaders: []LeaderReading{l}}}})
			if got := len(a.Failing) > 0; got != c.want {
				t.Fatalf("%s: in reading %d, the failing queues are %+v", name, i, a.Failing)
			}
		}
	}
}
