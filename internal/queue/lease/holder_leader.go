package lease

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
)

// holdHere serves one round of a Holder on the leader. It returns when all changes are stored.
func (l *Leases) holdHere(ctx context.Context, p *sharehub.Partition, req peercall.HoldRequest) peercall.ReadyAnswer {
	body, err := l.settleAndTake(ctx, p, req)
	if err != nil {
		return peercall.ReadyAnswer{Result: peercall.Failure(err)}
	}
	return peercall.ReadyAnswer{Ready: p.Ready(), Result: body}
}

func (l *Leases) settleAndTake(ctx context.Context, p *sharehub.Partition, req peercall.HoldRequest) ([]byte, error) {
	settlements, demand, err := parseHoldBody(req.Round)
	if err != nil {
		return nil, err
	}
	member, lock := memberOf(req.Lease), units.Millis(req.LockMillis)
	demand.Most = int(min(max(req.MaxJobs, 0), MaxHeld))
	acks, releases := acknowledgementsOf(settlements, lock)
	lost, renews, err := p.SettleHeld(ctx, member, acks)
	if err == nil && len(lost) > 0 { // a node that has lost the partition does not know the newest locks
		err = l.confirmLeading(req.Key)
	}
	if err == nil && releases { // released jobs are ready only once stored, and later jobs must not overtake them
		err = p.StoreLease(ctx, member)
	}
	if err != nil {
		return nil, err
	}
	if !renews {
		lock = 0
	}
	head := appendOffsets(peercall.Success(), lost)
	body, jobs := head, 0
	if most := p.ShareOf(member, demand); most > 0 {
		fetch := sharehub.Fetch{
			Member: member, MaxBytes: MaxHeldBytes, Holder: true,
			Limits: share.Limits{MaxRecords: most, Exact: true, BatchRecords: most, Lock: lock, ReportsStarts: true},
		}
		fetch.Limits.Worker.Name = "an AMQP consumer"
		body, jobs, err = l.lockJobs(ctx, p, fetch, head, false)
		p.Took(member, jobs)
	}
	if p.HolderHasRoom(jobs < demand.Most); err == nil && jobs == 0 {
		err = p.StoreLease(ctx, member)
	}
	return body, err
}

// acknowledgementsOf merges consecutive offsets with the same verdict. releases reports whether any job is released.
func acknowledgementsOf(settlements []Settlement, lock time.Duration) (acks []share.Acknowledgement, releases bool) {
	for i, s := range settlements {
		if i > 0 && s.Offset <= settlements[i-1].Offset {
			continue
		}
		if n := len(acks) - 1; n >= 0 && s.Verdict == settlements[i-1].Verdict && acks[n].Last+1 == s.Offset {
			acks[n].Last++
			continue
		}
		o := Outcome{Verdict: s.Verdict}
		if s.Verdict.Extends() {
			o.Time = lock
		}
		acks = append(acks, share.Acknowledgement{First: s.Offset, Last: s.Offset, Verdicts: []share.Verdict{s.Verdict}, Options: o.options()})
		releases = releases || s.Verdict.Releases()
	}
	return acks, releases
}
