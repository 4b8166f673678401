package advice

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

func TestWhenAQueueIsReportedAsStuck(t *testing.T) {
	const never = 5 * time.Hour
	renewing := func(s *Sample, _ *QueueReading) { s.Renewed = s.Locked }
	atLockLimit := func(_ *Sample, q *QueueReading) { q.Flows[0].AtLockLimit = true }
	holdingNothing := func(s *Sample, q *QueueReading) {
		s.Locked = 0
		q.Locked = 0
	}
	longSetting := func(_ *Sample, q *QueueReading) { q.JobTime = 6 * time.Hour }
	othersFinish := func(s *Sample, _ *QueueReading) { s.Done = 1 }
	type changes []func(*Sample, *QueueReading)
	for name, c := range map[string]struct {
		earlierJobs time.Duration // how long they took; 0: there were none
		changes     changes
		want        time.Duration
	}{
		"fast jobs hang":                 {time.Second, changes{renewing}, stuckFor},
		"long jobs follow a fast one":    {time.Second, changes{renewing, longSetting}, never},
		"lock limit after a fast job":    {time.Second, changes{atLockLimit, longSetting}, never},
		"another queue makes progress":   {time.Second, changes{renewing, othersFinish}, stuckFor},
		"workers prefer another queue":   {time.Second, changes{holdingNothing, othersFinish}, never},
		"the first jobs hang":            {0, changes{renewing}, time.Hour},
		"the first jobs have long locks": {0, nil, time.Hour},
		"the first jobs may take hours":  {0, changes{renewing, longSetting}, never},
		"jobs take hours":                {2 * time.Hour, changes{renewing}, never},
		"locks expire":                   {0, changes{func(s *Sample, _ *QueueReading) { s.TimedOut = 1 }}, stuckFor},
		"workers take nothing":           {0, changes{holdingNothing}, stuckFor},
		"the rate is used up":            {time.Second, changes{holdingNothing, func(_ *Sample, q *QueueReading) { q.Flows[0].AtLimit = true }}, never},
		"the keys' rates are used up":    {time.Second, changes{holdingNothing, func(_ *Sample, q *QueueReading) { q.Flows[0].Allowed = 0 }}, never},
		"dead letters":                   {time.Second, changes{atLockLimit, func(s *Sample, _ *QueueReading) { s.DeadLetters = true }}, never},
		"stalled":                        {time.Second, changes{func(s *Sample, _ *QueueReading) { s.Stalls = []queuewire.Stall{{}} }}, never},
		"lock limit":                     {0, changes{atLockLimit}, lockLimitAfter},
		"lock limit with jobs of hours":  {2 * time.Hour, changes{atLockLimit}, never},
		"lock limit with a long setting": {0, changes{atLockLimit, longSetting}, never},
		"lock limit with progress": {time.Second, changes{atLockLimit, func(s *Sample, q *QueueReading) {
			s.Done = 1
			q.Flows[0].Delivered = 1
		}}, never},
	} {
		var tracker Tracker
		var after time.Duration
		var leader LeaderReading
		for ; after < never; after += readEvery * time.Second {
			s := Sample{At: epoch.Add(after), Consumers: 2, Busy: 2, Locked: 2, Ready: 50}
			s.Queues = []QueueReading{{Locked: 2, JobTime: 30 * time.Second, Flows: []share.Flow{{Ready: 50, Allowed: 50}}}}
			if after == 0 && c.earlierJobs > 0 {
				s.Work.Add(10, c.earlierJobs)
				s.Served = s.Work.served()
				leader.Work = s.Work
			}
			for _, change := range c.changes {
				change(&s, &s.Queues[0])
			}
			leader.Ready, leader.Locked, leader.Renewed = s.Ready, s.Locked, s.Renewed
			leader.Done += s.Queues[0].Flows[0].Delivered
			leader.TimedOut += s.TimedOut
			s.Queues[0].Leaders = []LeaderReading{leader}
			if len(tracker.Add(s).Stuck) > 0 {
				break
			}
		}
		if after != c.want {
			t.Errorf("%s: reported after %v, want %v (%v means never)", name, after, c.want, never)
		}
	}
}
