package queuebench

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/bench"
)

// Queue is an empty queue, reached through some client library.
type Queue interface {
	// Publish returns when the broker has confirmed a job. It does not keep key and value.
	Publish(ctx context.Context, publisher int, key, value []byte) error
	// Work runs the workers of a group until ctx ends. It returns after the last call of handle.
	Work(ctx context.Context, group, workers int, handle func(Delivery)) error
}

// Delivery is a job that a worker has.
type Delivery interface {
	Value() []byte
	// Ack and Nack do not wait for the broker.
	Ack()
	Nack()
	// Wait returns when the broker has confirmed the ack.
	Wait(ctx context.Context) error
}

// Limits of a load.
const (
	MaxGroups  = 64 // the ledger has a bit for each
	MaxBacklog = 1_000_000
)

// Load says what a run does. The caller checks the limits.
type Load struct {
	Publishers int     // each waits until its job is confirmed; at least 1
	Workers    int     // of each group; at least 1
	Clients    int     // that publishers are spread over, in turn; zero means 1
	Groups     int     // each gets all jobs; from 1 to MaxGroups
	Rate       float64 // jobs a second of all publishers; zero is as fast as it goes
	JobBytes   int     // at least MinJobBytes
	JobTime    time.Duration
	FailShare  float64 // of the jobs, whose first delivery fails; from 0 to 1
	Keys       int     // different ones; zero: jobs have none
	Backlog    int     // unfinished jobs at which publishers wait; zero chooses a number

	Warmup, Duration time.Duration
	// LostAfter is how long nothing may happen, beyond JobTime, until the missing jobs count as lost.
	LostAfter time.Duration
	// Begin and End are called around the time that counts. They may be nil.
	Begin, End func()
}

// backlog is large enough to keep the workers busy. Without a rate it is always full if workers are
// slow, so it holds only about a second of their work.
func (l *Load) backlog() int {
	if l.Backlog > 0 {
		return l.Backlog
	}
	if l.Rate > 0 {
		return MaxBacklog
	}
	jobs := int64(1000 + l.Publishers)
	if l.JobTime > 0 {
		jobs = min(jobs, int64(l.Workers)*int64(time.Second/l.JobTime))
	}
	return max(int(jobs), 2*l.Workers)
}

// fails spreads the failing jobs evenly.
func (l *Load) fails(number int64) bool {
	return int64(float64(number+1)*l.FailShare) > int64(float64(number)*l.FailShare)
}

// Result is what a run came to. Rates are of the time that counts. Counts are of the whole run.
type Result struct {
	Seconds            float64 `json:"seconds"`
	PublishedPerSecond float64 `json:"published_per_second"`
	JobsPerSecond      float64 `json:"jobs_per_second"` // confirmed acks of all groups

	// The times begin when a job was due. They leave out what ended during the warm-up.
	Stored *bench.Distribution `json:"publish_to_stored,omitempty"`
	Start  *bench.Distribution `json:"publish_to_start,omitempty"` // of the first delivery
	Ack    *bench.Distribution `json:"publish_to_ack,omitempty"`

	Published  int64 `json:"published"`
	MaxBacklog int   `json:"max_backlog"`
	// BacklogFull says that a publisher had to wait for the workers after the warm-up.
	BacklogFull bool `json:"backlog_full"`
	// CutShort says that jobs were still due or waiting long after the end. The true times are longer then.
	CutShort bool    `json:"cut_short"`
	Groups   []Group `json:"groups,omitempty"` // nil if the run ended early
}

// Group counts what happened to the jobs in one group.
type Group struct {
	Finished    int64 `json:"finished"`
	Lost        int64 `json:"lost"`
	Failed      int64 `json:"planned_failures"`
	Repeats     int64 `json:"repeats"`          // deliveries that no planned failure explains
	Unconfirmed int64 `json:"unconfirmed_acks"` // of finished jobs
}
