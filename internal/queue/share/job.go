package share

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/sorted"
)

// Job is the state of one record.
type Job struct {
	Info
	// Unseen says that its key and its headers have not been read yet, so it may be blocked.
	Unseen bool
	// OwnDelay says that a delay in its headers applies, and may not be in Until yet.
	OwnDelay bool
	// Suspect says that it will be delivered to run alone, and AwaitsIsolation that its worker has not started it yet.
	Suspect, AwaitsIsolation bool
}

// Job returns the state of a record. The offset must be below the end of the log.
func (p *Partition) Job(now time.Time, offset int64) Job {
	p.Tick(now)
	r := p.at(offset)
	if offset >= p.end {
		r = &run{first: offset, last: offset}
	} else if r == nil || r.status.finished() {
		return Job{Info: Info{First: offset, Last: offset, Status: Acknowledged}}
	}
	j := Job{Info: p.infoOf(r), OwnDelay: p.cfg.Later && r.fresh()}
	j.First, j.Last = offset, offset
	j.Failure, j.Detail = r.latestError()
	j.Suspect = r.status == Available && p.isSuspect(r, &Worker{Isolates: true})
	j.AwaitsIsolation = p.awaitsIsolation(r)
	_, j.Unseen = p.Unseen(offset, offset)
	return j
}

// Reschedule sets when an available record may be acquired, replacing its delay or backoff. The record keeps its
// position among the records with its key, and no longer expires. A record that is not available is left
// unchanged. Written returns the token as for Acknowledge.
func (p *Partition) Reschedule(now time.Time, offset int64, at time.Time, token any) (done bool) {
	p.Tick(now)
	p.extend(offset)
	if p.isAvailable(offset) {
		notBefore := p.heldFor(at.Sub(p.wall(p.now)))
		p.change(offset, offset, func(r *run) {
			r.notBefore, r.cause = notBefore, r.cause&^(snoozed|onHold)|rescheduled
			r.blocked = r.blocked && p.order != nil // it does not stay behind the others (behind.go)
		})
	}
	return p.awaitAll(token)
}

// Hold delays an available record by d, replacing any other delay. It returns false if the record is not
// available, or if an earlier Hold is still in effect. A hold causes no write, so it may be lost when the leader
// changes.
func (p *Partition) Hold(now time.Time, offset int64, d time.Duration) bool {
	p.Tick(now)
	p.extend(offset)
	if !p.isAvailable(offset) {
		return false
	}
	until := p.heldFor(d)
	if r := p.at(offset); r.cause&onHold != 0 && r.held() && r.notBefore <= until { // a hold that ends later dates from before the clock was set back
		return false
	}
	p.changeInMemory(offset, offset, func(r *run) { r.notBefore, r.cause = until, r.cause|onHold })
	return true
}

// EndHold makes a record ready if it is delayed by Hold.
func (p *Partition) EndHold(now time.Time, offset int64) {
	p.Tick(now)
	if offset < p.end && p.isAvailable(offset) && p.at(offset).cause&onHold != 0 {
		p.changeInMemory(offset, offset, (*run).endDelay)
	}
}

// Due returns the delayed records in the order in which they are due, and by offset if that is the same
// millisecond. It returns no more than most runs.
func (p *Partition) Due(now time.Time, most int) []Info {
	p.Tick(now)
	var all []Info
	latest := int64(math.MaxInt64) // runs that are due after this time cannot be in the result
	keepFirst := func() {
		slices.SortFunc(all, func(a, b Info) int { return cmp.Or(a.Until.Compare(b.Until), cmp.Compare(a.First, b.First)) })
		if len(all) >= most {
			all = all[:most]
			latest = all[most-1].Until.UnixMilli()
		}
	}
	sorted.Tree(p.delays).Scan(func(t timer) bool {
		if t.at > latest {
			return false
		}
		for r := range p.unpacked(p.runs.at(t.first)) { // a page's timer is that of its earliest record
			if r.held() {
				all = append(all, p.infoOf(r))
			}
		}
		if len(all) >= 2*most {
			keepFirst()
		}
		return true
	})
	keepFirst()
	return all
}

// The error text of a failed delivery stays with its record until the next failure. It is truncated to
// keptReasonBytes bytes, or to shortReason while more than manyRetries records are delayed, so that an outage does
// not inflate the state.
const (
	keptReasonBytes = 256
	manyRetries     = 10_000
)

// truncateReason truncates the error text of a release to the size that is stored.
func (p *Partition) truncateReason(reason string) string {
	if p.held > manyRetries {
		return shorten(reason, shortReason)
	}
	return shorten(reason, keptReasonBytes)
}

func shorten(reason string, bytes int) string {
	const mark = queuewire.Ellipsis
	if len(reason) <= bytes || len(reason) <= bytes+len(mark) && strings.HasSuffix(reason, mark) {
		return reason
	}
	return strings.ToValidUTF8(reason[:bytes], "") + mark
}
