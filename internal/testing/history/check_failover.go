package history

import (
	"fmt"
	"time"
)

// FailoverJob is what clients saw of a job before and after a failover to a mirror. Zero times mean never.
type FailoverJob struct {
	Name   string
	Copied bool // the target has stored its record
	// Superseded is true if its queue replaces waiting jobs, and the target's copy reaches a newer job with its key.
	Superseded bool

	// At the source:
	MaybeAcked bool      // a worker has sent an ack, whatever the response was
	Rejected   bool      // a worker has sent a reject, so an interrupted redrive may have doubled the job
	Acked      time.Time // when an ack was confirmed
	Snoozed    time.Time // when a snooze was confirmed
	Due        time.Time // the earliest end of that snooze

	// At the target:
	Ran  time.Time // its first delivery
	Dead bool      // it is in a dead-letter queue
}

// CheckFailover returns the jobs that were lost, repeated or early. The target must have the states from the time copied.
func CheckFailover(jobs []FailoverJob, copied time.Time) (anomalies []string) {
	wasCopied := func(at time.Time) bool { return !at.IsZero() && at.Before(copied) }
	for i := range jobs {
		j := &jobs[i]
		ran := !j.Ran.IsZero()
		switch {
		case j.Copied && !j.Superseded && !j.MaybeAcked && !ran && !j.Dead:
			anomalies = append(anomalies, j.Name+" is lost")
		case j.Rejected:
		case wasCopied(j.Acked) && (ran || j.Dead):
			anomalies = append(anomalies, fmt.Sprintf("%s is repeated, although it was finished %v before the last state", j.Name, copied.Sub(j.Acked)))
		case wasCopied(j.Snoozed) && ran && j.Ran.Before(j.Due):
			anomalies = append(anomalies, fmt.Sprintf("%s ran %v early", j.Name, j.Due.Sub(j.Ran)))
		}
	}
	return anomalies
}
