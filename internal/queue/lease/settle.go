package lease

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/stackgrow"
	"github.com/fanfold/fanfold/internal/wait"
)

// These numbers take the place of a verdict in a request without jobs.
const (
	endWaits    = 14 // see EndWaits
	abandonTake = 15 // for the jobs of a take, whose id is sent in place of the lease: see AbandonTake
)

// NoDelay, as the Time of a Release, makes the job ready at once.
const NoDelay = -time.Millisecond

// Outcome is a verdict with its arguments.
type Outcome struct {
	Verdict share.Verdict
	// Time is the delay of a Release or a Snooze, or how long the lease lasts after an Extend. 0 means the group's
	// backoff or lock duration.
	Time time.Duration
	// Reason is the text of the dead letter, after a Reject or after the Release of the last delivery.
	Reason string
	// Error has the details for the job's history. It must be clipped, and empty while a leader may run release 0.5.
	Error queuewire.JobError
	// Results is empty, or has an entry for each receipt of an Ack. A job whose entry is nil gets no result.
	Results []*queuewire.ResultReport
	// Exact makes a receipt valid only for its own delivery, limits a lease to 12 hours in total, and distinguishes
	// [ErrFinished] from [ErrEnded].
	Exact bool
	// Late accepts an expired receipt as long as nobody else holds the job. It is implied for an Ack, and other verdicts
	// also need Exact. If the job was redelivered, an Extend can only hide it for longer, and a Release without delay does
	// nothing. With order by key, only an Ack can be late, and only for the first job of its key. Late has no effect if another job has reused the receipt's offset after a
	// restore.
	Late bool
	// Next is optional, and only for an Ack.
	Next NextTake
}

// options returns the arguments of the outcome's verdict.
func (o Outcome) options() share.Options {
	if o.Time < 0 {
		o.Time = share.None
	}
	switch {
	case o.Verdict.Extends():
		return share.Options{Lock: o.Time}
	case o.Verdict == share.WorkerLost:
		return share.Options{Reason: share.SessionEndedText}
	}
	return share.Options{Delay: o.Time, Reason: o.Reason, Error: o.Error}
}

// Settle applies an outcome to the jobs of receipts, and returns an error or nil for each when that is
// stored. After [ErrReceipt] and [ErrEnded] nothing has happened to the job. After other errors the
// outcome may have been applied.
func (l *Leases) Settle(ctx context.Context, q Queue, receipts []string, o Outcome) []error {
	errs := make([]error, len(receipts))
	key, err := l.receiptKey(ctx)
	jobs := make([]settledJob, 0, len(receipts))
	name := q.signedName()
	o.Late = o.Late || o.Verdict == share.Ack
	for i, text := range receipts {
		switch r, ok := parseReceipt(key, name, text); {
		case err != nil:
			errs[i] = err
		case !ok:
			errs[i] = ErrReceipt
		case r.topic != q.Topic.ID:
			errs[i] = l.otherTopic(ctx, q, r.topic)
		default:
			if !o.Exact && !o.Late {
				r.deliveries = 0
			}
			job := settledJob{receipt: r, result: &errs[i]}
			if len(o.Results) > 0 {
				job.report = o.Results[i]
			}
			jobs = append(jobs, job)
		}
	}
	leases := splitByLease(jobs)
	o.Next.hash = o.Next.ID.hash(key, q)
	if o.Next.Start != nil {
		o.Next.Start()
	}
	if len(leases) == 1 {
		l.settleLease(ctx, q, leases[0], o)
	} else {
		l.settleLeases(ctx, q, leases, o)
	}
	return errs
}

// settledJob is a valid receipt in a call of Settle.
type settledJob struct {
	receipt
	result *error // its element of Settle's result
	report *queuewire.ResultReport
}

// splitByLease returns the groups of jobs that fit into one request, each sorted by offset.
func splitByLease(jobs []settledJob) (leases [][]settledJob) {
	byLease := func(a, b settledJob) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.lease, b.lease), cmp.Compare(a.deliveries, b.deliveries))
	}
	slices.SortFunc(jobs, func(a, b settledJob) int { return cmp.Or(byLease(a, b), cmp.Compare(a.offset, b.offset)) })
	first := 0
	for i := range jobs {
		if i+1 == len(jobs) || byLease(jobs[i], jobs[i+1]) != 0 {
			leases = append(leases, jobs[first:i+1])
			first = i + 1
		}
	}
	return leases
}

// settleLeases settles several leases at the same time, so that they can share a sync.
func (l *Leases) settleLeases(ctx context.Context, q Queue, leases [][]settledJob, o Outcome) {
	var wg sync.WaitGroup
	for _, jobs := range leases {
		wg.Go(func() {
			stackgrow.Grow()
			l.settleLease(ctx, q, jobs, o)
		})
	}
	wg.Wait()
}

// settleLease settles one group of splitByLease, and sets the results of its jobs.
func (l *Leases) settleLease(ctx context.Context, q Queue, jobs []settledJob, o Outcome) {
	var offsets []int64
	var fingerprints []uint64
	hasResults := len(o.Results) > 0
	o.Results = nil // from here on, there is one for each offset
	for i, j := range jobs {
		if i == 0 || j.offset != jobs[i-1].offset { // a caller may repeat a receipt
			offsets = append(offsets, j.offset)
			fingerprints = append(fingerprints, j.fingerprint)
			if hasResults {
				o.Results = append(o.Results, j.report)
			}
		}
	}
	results := l.settleOffsets(ctx, q.key(jobs[0].partition), jobs[0].receipt, offsets, fingerprints, o)
	for _, j := range jobs {
		i, _ := slices.BinarySearch(offsets, j.offset)
		*j.result = results[i]
	}
}

// EndWaits makes a queue's snoozed jobs and those in retry backoff ready. It asks each leader once.
func (l *Leases) EndWaits(ctx context.Context, q Queue) error {
	return l.broadcast(ctx, q, peercall.SettleRequest{Verdict: endWaits})
}

// EndCutOffWaits is EndWaits, and also ends the locks of jobs whose push requests were cut off. Release 0.6 ignores
// the flag that asks for that.
func (l *Leases) EndCutOffWaits(ctx context.Context, q Queue) error {
	return l.broadcast(ctx, q, peercall.SettleRequest{Verdict: endWaits, Late: true})
}

// AbandonTake returns the jobs of the take with an id as not started, and ends that take if it is still under way.
// It asks each leader once, and may be repeated.
func (l *Leases) AbandonTake(ctx context.Context, q Queue, id TakeID) error {
	key, err := l.receiptKey(ctx)
	if err != nil {
		return err
	}
	err = l.broadcast(ctx, q, peercall.SettleRequest{Verdict: abandonTake, Lease: int64(id.hash(key, q))})
	if err != nil {
		return unavailable("abandon the take", err)
	}
	return nil
}

// broadcastConcurrency is how many partitions broadcast calls at a time.
const broadcastConcurrency = 32

// broadcast sends a request without jobs to all partitions of a queue.
func (l *Leases) broadcast(ctx context.Context, q Queue, req peercall.SettleRequest) error {
	req.Jobs = settleBody(nil, "")
	errs := make([]error, len(q.Topic.Partitions))
	calls := make([]func(), len(errs))
	for i := range calls {
		own := req
		own.Key = q.key(int32(i))
		calls[i] = func() {
			_, err := l.settleAtLeader(ctx, own)
			if !isNoQueue(err) {
				errs[i] = err
			}
		}
	}
	wait.Parallel(calls, broadcastConcurrency)
	return cmp.Or(errs...)
}

// otherTopic returns the error for a receipt with the id of another topic than the queue's. The topic
// may have been created again, without this node knowing it yet.
func (l *Leases) otherTopic(ctx context.Context, q Queue, id [16]byte) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	switch deleted, err := l.Host.TopicDeleted(ctx, id); {
	case err != nil:
		return unavailable("look for the receipt's topic", err)
	case deleted:
		return ErrEnded
	case l.Node.Image().TopicByID(q.Topic.ID) == nil:
		return unavailable("look for the receipt's topic", errors.New("it was just created again"))
	}
	return ErrReceipt
}

// settleAtLeader makes one attempt of a request, and returns the result of settleHere at the leader.
func (l *Leases) settleAtLeader(ctx context.Context, req peercall.SettleRequest) (standings []byte, err error) {
	answer, err := peercall.AwaitLeaderOnce(ctx, l.Peers, peercall.Settle, attemptTimeout, req, nil)
	if err != nil {
		return nil, err
	}
	return peercall.Decode(answer.Result)
}

// settleOffsets repeats the call for the jobs of one lease until their leader answers.
func (l *Leases) settleOffsets(ctx context.Context, key peercall.Key, of receipt, offsets []int64, fingerprints []uint64, o Outcome) []error {
	req := peercall.SettleRequest{
		Key: key, Lease: of.lease, Exact: o.Exact, Late: o.Late, Deliveries: of.deliveries,
		TimeMillis: o.Time.Milliseconds(), Jobs: settleBody(offsets, o.Reason),
	}
	req.Verdict, req.NotStarted = encodeVerdict(o.Verdict)
	if len(o.Results) > 0 {
		req.HasResults = true
		req.Jobs = append(packReports(o.Results), req.Jobs...)
	}
	if o.Late && slices.Max(fingerprints) != 0 { // receipts of version 1 have none
		req.Fingerprints, req.Jobs = true, append(appendFingerprints(nil, fingerprints), req.Jobs...)
	}
	if o.Error != (queuewire.JobError{}) {
		req.HasError = true
		req.Jobs = append(queuewire.AppendError(nil, o.Error), req.Jobs...)
	}
	if o.Next.hash != 0 {
		req.HasNextTake = true
		req.Jobs = append(binary.BigEndian.AppendUint64(nil, o.Next.hash), req.Jobs...)
	}
	ended, end := error(ErrEnded), time.Now().Add(callTimeout)
	for failures := 0; ; failures++ {
		standings, err := l.settleAtLeader(ctx, req)
		switch {
		case err == nil && len(standings) == len(offsets):
			errs := make([]error, len(offsets))
			for i, standing := range standings {
				switch share.Standing(standing) {
				case share.Held:
				case share.Finished:
					errs[i] = ErrFinished
				case share.TooLong:
					errs[i] = ErrTooLong
				case share.HasOverrun:
					errs[i] = ErrRanTooLong
				case share.IsCancelled:
					errs[i] = ErrCancelled
				default:
					errs[i] = ended
				}
			}
			return errs
		case err == nil:
			err = peercall.ErrMalformed
		case isNoQueue(err), l.Node.Image().TopicByID(key.Topic) == nil:
			return slices.Repeat([]error{ErrEnded}, len(offsets))
		case isPermanent(err):
			return slices.Repeat([]error{err}, len(offsets))
		}
		failure := unavailable("it is not known whether this was stored", err)
		if !errors.Is(err, peercall.ErrNotDone) && !o.Verdict.Extends() {
			ended = failure // this attempt may be what has ended the lease
		}
		if time.Now().After(end) || !peercall.PauseAfter(ctx, failures) {
			return slices.Repeat([]error{failure}, len(offsets))
		}
	}
}
