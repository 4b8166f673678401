package lease

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/stackgrow"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

func (l *Leases) answerTake(req peercall.TakeRequest, r node.Replica, done func(peercall.TakeAnswer, error)) {
	fail := func(result []byte, err error) { done(peercall.TakeAnswer{Result: result}, err) }
	l.withPartition(req.Key, r, fail, func(ctx context.Context, p *sharehub.Partition) {
		done(l.takeOrRefer(ctx, p, req), nil)
	})
}

func (l *Leases) answerWatch(req peercall.WatchRequest, r node.Replica, done func(peercall.ReadyAnswer, error)) {
	fail := func(result []byte, err error) { done(peercall.ReadyAnswer{Result: result}, err) }
	l.withPartition(req.Key, r, fail, func(_ context.Context, p *sharehub.Partition) {
		p.Watch(units.Millis(req.WaitMillis), req.Early, func(ready int64, err error) {
			done(peercall.ReadyAnswer{Ready: ready, Result: peercall.Success()}, err)
		})
	})
}

func (l *Leases) answerHold(req peercall.HoldRequest, r node.Replica, done func(peercall.ReadyAnswer, error)) {
	fail := func(result []byte, err error) { done(peercall.ReadyAnswer{Result: result}, err) }
	l.withPartition(req.Key, r, fail, func(ctx context.Context, p *sharehub.Partition) {
		done(l.holdHere(ctx, p, req), nil)
	})
}

func (l *Leases) answerSettle(req peercall.SettleRequest, r node.Replica, done func(peercall.ResultAnswer, error)) {
	fail := func(result []byte, err error) { done(peercall.ResultAnswer{Result: result}, err) }
	l.withPartition(req.Key, r, fail, func(ctx context.Context, p *sharehub.Partition) {
		done(peercall.ResultAnswer{Result: peercall.Encode(l.settleHere(ctx, p, req))}, nil)
	})
}

func (l *Leases) answerCount(k peercall.Key, r node.Replica, done func(peercall.ResultAnswer, error)) {
	fail := func(result []byte, err error) { done(peercall.ResultAnswer{Result: result}, err) }
	l.withPartition(k, r, fail, func(ctx context.Context, p *sharehub.Partition) {
		done(peercall.ResultAnswer{Result: peercall.Encode(l.countHere(ctx, p))}, nil)
	})
}

// withPartition opens a share partition on another goroutine, and calls either use or fail. An error
// after which something may have changed must be part of the answer (peercall.AskLeaderOnce).
func (l *Leases) withPartition(k peercall.Key, r node.Replica, fail peercall.Reply, use func(context.Context, *sharehub.Partition)) {
	if l.Host.UntilStop().Err() != nil {
		fail(nil, errors.New("the node is stopping"))
		return
	}
	l.Host.Go(func() {
		stackgrow.Grow()
		ctx := l.deadline.next(l.Host.Context())
		p, err := l.open(ctx, share.Key(k), r)
		switch {
		case isNoQueue(err):
			fail(peercall.Failure(err), nil)
		case err != nil:
			fail(nil, err)
		default:
			use(ctx, p)
		}
	})
}

// open returns a share partition, or ErrNoQueue if the group has not started consuming the partition.
func (l *Leases) open(ctx context.Context, k share.Key, r node.Replica) (*sharehub.Partition, error) {
	if p := l.Hub.Find(k); p != nil && p.Current() {
		return p, nil
	}
	begun, err := l.Begun(ctx, k)
	if err != nil {
		return nil, err
	}
	if !begun {
		return nil, ErrNoQueue
	}
	return l.Hub.Existing(k, r)
}

// takeOrRefer answers a take with jobs, or with a partition on this node that
// has more urgent ones.
func (l *Leases) takeOrRefer(ctx context.Context, p *sharehub.Partition, req peercall.TakeRequest) peercall.TakeAnswer {
	if req.Flags&peercall.TakeAgain != 0 {
		body := peercall.Success()
		err := p.LeaseAgain(ctx, memberOf(req.Lease), units.Millis(req.LockMillis), func(h *record.Header, r *record.Record, d share.Delivery) {
			body = appendJob(body, h, r, d, false)
		})
		if err != nil {
			return peercall.TakeAnswer{Result: peercall.Failure(err)}
		}
		if !isEmpty(body) || req.Flags&peercall.TakeOnlyAgain != 0 {
			return peercall.TakeAnswer{Result: body}
		}
	}
	if req.Flags&peercall.TakeAnyway == 0 {
		if other, ok := p.MoreUrgent(); ok {
			return peercall.TakeAnswer{Referred: true, MoreUrgent: other, Result: peercall.Success()}
		}
	}
	for end := time.Now().Add(deadLettersTimeout); ; {
		a := peercall.TakeAnswer{Result: l.takeHere(ctx, p, req)}
		if req.Flags&peercall.TakeThorough == 0 || !isEmpty(a.Result) {
			return a
		}
		a.AllLocked = p.AllLocked()
		if !p.AwaitDeadLetters(ctx, end) || time.Now().After(end) { // a written dead letter may unblock the next job with its key
			return a
		}
	}
}

// deadLettersTimeout is how long a thorough take waits for dead letters.
const deadLettersTimeout = time.Second

// isEmpty reports whether the answer of a take has neither jobs nor an error.
func isEmpty(body []byte) bool { return bytes.Equal(body, peercall.Success()) }

// takeHere locks jobs for a lease, and returns the answer when the locks are stored.
func (l *Leases) takeHere(ctx context.Context, p *sharehub.Partition, req peercall.TakeRequest) []byte {
	member, most := memberOf(req.Lease), int(min(req.MaxJobs, MaxJobs))
	fetch := sharehub.Fetch{
		Member: member, MaxBytes: MaxBytes,
		Limits: share.Limits{MaxRecords: most, Exact: true, BatchRecords: most, Lock: units.Millis(req.LockMillis)},
	}
	fetch.Limits.SameKey = req.Flags&peercall.TakeSameKey != 0
	fetch.Limits.Looks = req.Flags&peercall.TakeLook != 0
	fetch.Limits.Worker = share.Worker{
		Name: queuewire.ClipMiddle(req.Worker, queuewire.MaxWorkerBytes), Isolates: req.Flags&peercall.TakeIsolates != 0, Take: req.ID,
	}
	body, _, err := l.lockJobs(ctx, p, fetch, peercall.Success(), req.Flags&peercall.TakeExtras != 0)
	if err != nil {
		return peercall.Failure(err)
	}
	return body
}

// lockJobs appends jobs to head. If there are any, it returns when their locks are stored. extras says that the
// caller can read Job.Uncounted and Job.History.
func (l *Leases) lockJobs(ctx context.Context, p *sharehub.Partition, fetch sharehub.Fetch, head []byte, extras bool) (body []byte, jobs int, err error) {
	member := fetch.Member
	for {
		taken, err := p.Lease(ctx, fetch)
		if err != nil || len(taken.Deliveries) == 0 {
			return head, 0, err
		}
		a := takeAnswer{body: slices.Clip(head), extras: extras, limit: min(2*fetch.MaxBytes, MaxBytes)}
		err = l.readJobs(ctx, &a, &taken)
		taken.Release()
		if err != nil {
			p.NoteDamage(err) // first, so that no other take gets these jobs
			p.Return(member, taken.Deliveries)
			if errors.Is(err, errNoMemory) { // the caller asks again
				return head, 0, nil
			}
			return nil, 0, err
		}
		if len(a.offsets) > 0 {
			p.NoteJobBytes(len(a.body) / len(a.offsets))
		}
		for _, ack := range a.others {
			p.Acknowledge(member, []share.Acknowledgement{ack}, func(error) {}) // after an error their locks run out
		}
		if len(a.offsets) > 0 && !fetch.Limits.Looks {
			err = p.StoreLease(ctx, member)
		}
		l.reading.Release(a.reserved)
		if len(a.offsets) == 0 {
			continue
		}
		if fetch.Limits.Looks || err != nil || !p.TooLate(&taken) {
			return a.body, len(a.offsets), err
		}
		if _, err := p.Settle(ctx, member, a.offsets, nil, share.Return, share.Options{}, share.Terms{}); err != nil {
			return nil, 0, err
		}
	}
}

// settleHere returns the share.Standing of the lease for each offset of the request.
func (l *Leases) settleHere(ctx context.Context, p *sharehub.Partition, req peercall.SettleRequest) (_ []byte, err error) {
	o := Outcome{Verdict: decodeVerdict(req.Verdict, req.NotStarted), Time: time.Duration(req.TimeMillis) * time.Millisecond}
	terms := share.Terms{Deliveries: req.Deliveries, Exact: req.Exact, Late: req.Late}
	if req.HasNextTake {
		if terms.NextTake, req.Jobs, err = cutNextTake(req.Jobs); err != nil {
			return nil, err
		}
	}
	if req.HasError {
		var ok bool
		if o.Error, req.Jobs, ok = queuewire.CutError(req.Jobs); !ok {
			return nil, peercall.ErrMalformed
		}
	}
	var fingerprints []uint64
	if req.Fingerprints {
		if fingerprints, req.Jobs, err = cutFingerprints(req.Jobs); err != nil {
			return nil, err
		}
	}
	if req.HasResults {
		if o.Results, req.Jobs, err = cutReports(req.Jobs); err != nil {
			return nil, err
		}
	}
	offsets, reason, err := parseSettleBody(req.Jobs)
	if err != nil {
		return nil, err
	}
	if req.Fingerprints && len(fingerprints) != len(offsets) || req.HasResults && len(o.Results) != len(offsets) {
		return nil, peercall.ErrMalformed
	}
	switch {
	case req.Verdict == endWaits:
		return nil, p.EndWaits(ctx, req.Late)
	case req.Verdict == abandonTake:
		if err := p.AbandonTake(ctx, uint64(req.Lease)); err != nil {
			return nil, err
		}
		return nil, l.confirmLeading(req.Key) // another leader may have served the take
	case len(offsets) == 0:
		return nil, p.ReturnLease(ctx, memberOf(req.Lease))
	}
	o.Reason = reason
	standings, err := p.Settle(ctx, memberOf(req.Lease), offsets, fingerprints, o.Verdict, o.options(), terms, o.Results...)
	if err != nil {
		return nil, err
	}
	// A node that has lost the partition does not know the newest leases.
	if !slices.Contains(standings, share.Held) {
		if err := l.confirmLeading(req.Key); err != nil {
			return nil, err
		}
	}
	result := make([]byte, len(standings))
	for i := range standings {
		result[i] = byte(standings[i])
	}
	return result, nil
}

// confirmLeading returns an error unless this node is confirmed to still lead the partition.
func (l *Leases) confirmLeading(k peercall.Key) error {
	if !l.Host.ConfirmLeading([]replication.GroupID{{Topic: k.Topic, Partition: k.Partition}})[0] {
		return host.ErrOutdated
	}
	return nil
}

// isPermanent reports whether another attempt would get the same error.
func isPermanent(err error) bool { return isNoQueue(err) || errors.Is(err, kerr.PolicyViolation) }
