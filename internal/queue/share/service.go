package share

import (
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// The time from a delivery to its acknowledgement includes the wait in the worker's prefetch buffer. A job's
// service time excludes that wait. It begins at the worker's previous acknowledgement, or at the delivery if the
// worker was idle.

// Served sums the service times of finished deliveries.
type Served struct {
	Jobs    int64   `json:",omitzero"`
	Seconds float64 `json:",omitzero"`
	// FirstJobs counts the jobs that were delivered to an idle worker, and FirstSeconds is how long they were held in
	// total. They did not wait behind other jobs, so they show how long a job runs.
	FirstJobs    int64   `json:",omitzero"`
	FirstSeconds float64 `json:",omitzero"`
}

// Add adds other sums to these.
func (s *Served) Add(d Served) {
	s.Jobs += d.Jobs
	s.Seconds += d.Seconds
	s.FirstJobs += d.FirstJobs
	s.FirstSeconds += d.FirstSeconds
}

// Since returns what was added after an earlier state of the sums.
func (s Served) Since(before Served) Served {
	return Served{
		max(0, s.Jobs-before.Jobs), max(0, s.Seconds-before.Seconds),
		max(0, s.FirstJobs-before.FirstJobs), max(0, s.FirstSeconds-before.FirstSeconds),
	}
}

// Serving describes the jobs that workers hold.
type Serving struct {
	Jobs    int64   `json:",omitzero"` // the jobs whose service time is being measured
	Seconds float64 `json:",omitzero"` // their service time so far
	Ahead   int64   `json:",omitzero"` // the other jobs: they wait in a prefetch, or run in parallel
}

// Add adds other jobs to these.
func (s *Serving) Add(d Serving) {
	s.Jobs += d.Jobs
	s.Seconds += d.Seconds
	s.Ahead += d.Ahead
}

// OwnerKind distinguishes real group members from the two kinds of lease.
type OwnerKind uint8

// The kinds.
const (
	// Member is a member of the group.
	Member OwnerKind = iota
	// Take is the lease of one call over HTTP or SQS.
	Take
	// Gateway is the lease of all AMQP consumers of a node. The gateway measures their service times.
	Gateway
)

// GatewayLeaseBits is the width of a gateway's lease number. The lease numbers of takes are larger.
const GatewayLeaseBits = 40

// PushLease is the bit of a lease's number which says that the broker's own pusher has the lease.
const PushLease = 1 << 63

// LeaseNumber returns the number in the name of a lease.
func LeaseNumber(member string) (_ uint64, isLease bool) {
	text, isLease := strings.CutPrefix(member, queuewire.LeasePrefix)
	if !isLease {
		return 0, false
	}
	number, err := strconv.ParseUint(text, 36, 64)
	return number, err == nil
}

func isPushLease(member string) bool {
	number, isLease := LeaseNumber(member)
	return isLease && number&PushLease != 0
}

// KindOf returns the kind of a member.
func KindOf(member string) OwnerKind {
	if !strings.HasPrefix(member, queuewire.LeasePrefix) {
		return Member
	}
	if number, isLease := LeaseNumber(member); isLease && number>>GatewayLeaseBits == 0 {
		return Gateway
	}
	return Take
}

// service is what an owner needs to measure service times.
type service struct {
	kind OwnerKind
	// prefetches is set if the owner's jobs may wait for each other. Otherwise each job's service time begins at its delivery.
	prefetches bool
	began      instant // when the current service time began
	first      int64   // the first offset that the owner acquired after being idle
}

func newService(member string) service {
	kind := KindOf(member)
	return service{kind: kind, prefetches: kind == Take}
}

// beginService is called before an owner acquires records from first on.
func (o *owner) beginService(now instant, first int64, prefetches bool) {
	o.service.prefetches = o.service.prefetches || prefetches
	if o.records == 0 {
		o.service.began, o.service.first = now, first
	}
}

// countService counts the end of the deliveries from first to last, which are in the run r.
func (p *Partition) countService(r *run, first, last int64) {
	s, served := &r.owner.service, Served{Jobs: last - first + 1}
	switch {
	case s.kind == Gateway:
		return
	case !s.prefetches:
		served.Seconds = p.secondsSince(r.since) * float64(served.Jobs)
	default:
		served.Seconds, s.began = p.secondsSince(s.began), p.now
		if first <= s.first && s.first <= last {
			served.FirstJobs, served.FirstSeconds = 1, p.secondsSince(r.since)
		}
	}
	if r.since != 0 {
		p.counters.Served.Add(served)
	}
}

// Serving describes the jobs that members and takes hold, as of the last Tick. Jobs that an earlier leader
// delivered are measured from when this leader loaded the partition.
func (p *Partition) Serving() (all Serving) {
	for _, o := range p.owners {
		switch {
		case o.service.kind == Gateway:
		case o.service.prefetches:
			all.Add(Serving{Jobs: 1, Seconds: p.secondsSince(o.service.began), Ahead: o.records - 1})
		default:
			for r := range o.runs {
				all.Add(Serving{Jobs: r.size(), Seconds: p.secondsSince(r.since) * float64(r.size())})
			}
		}
	}
	return all
}

func (p *Partition) secondsSince(i instant) float64 { return time.Duration(p.now - i).Seconds() }
