package share

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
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

// Job returns the state of a record that the log has, or has had.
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

// Reschedule sets when an available record may be acquired, in place of its delay or backoff. It keeps its
// place among the records with its key, and it does not expire any more. Other records are not changed.
// Written returns the token as for Acknowledge.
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

// Hold delays an available record by d, in place of any other delay, and reports whether it has done so. It does not
// if an earlier Hold still lasts. No write is made for it, so it may end with a change of the leader.
func (p *Partition) Hold(now time.Time, offset int64, d time.Duration) bool {
	p.Tick(now)
	p.extend(offset)
	if !p.isAvailable(offset) {
		return false
	}
	until := p.heldFor(d)
	if r := p.at(offset); r.cause&onHold != 0 && r.held() && r.notBefore <= until { // a later end is from before the clock was set back
		return false
	}
	p.changeInMemory(offset, offset, func(r *run) { r.notBefore, r.cause = until, r.cause|onHold })
	return true
}

// EndHold makes a record ready if its delay is that of Hold.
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
	latest := int64(math.MaxInt64) // no later run is among the first ones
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

// The reason of a failed delivery stays with its record until the next failure. It is cut to keptReason bytes,
// and to shortReason while more than manyRetries records are delayed, so that an outage does not fill the state.
const (
	keptReason  = 256
	manyRetries = 10_000
)

// failureOf returns what is kept of the reason of a release.
func (p *Partition) failureOf(reason string) string {
	if p.held > manyRetries {
		return shorten(reason, shortReason)
	}
	return shorten(reason, keptReason)
}

func shorten(reason string, bytes int) string {
	const mark = queuewire.Ellipsis
	if len(reason) <= bytes || len(reason) <= bytes+len(mark) && strings.HasSuffix(reason, mark) {
		return reason
	}
	return strings.ToValidUTF8(reason[:bytes], "") + mark
}
