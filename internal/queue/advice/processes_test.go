package advice

import (
	"strconv"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// overHTTP turns the plant's consumers into processes with ids that have one take for each job.
func (p *plant) overHTTP(r *Reading) {
	l := &r.Leaders[0]
	r.Consumers = 0
	l.Busy = nil
	l.Leases = int(l.Locked)
	for take := range l.Leases {
		l.Busy = append(l.Busy, uint64(take))
	}
	for c, jobs := range p.has {
		id := strconv.Itoa(c)
		r.Workers = append(r.Workers, queuewire.Worker{
			ID: id, Host: "pod-" + strconv.Itoa(c/2), Identified: true, Prefetch: 1, Held: int64(jobs), LastSeen: r.At.UnixMilli(),
		})
		if jobs > 0 {
			l.TakesByWorker = append(l.TakesByWorker, WorkerTakes{id, jobs})
		}
	}
}

func TestProcessesGetTheSameAdviceAsMembers(t *testing.T) {
	for _, rate := range []float64{3, 30} {
		members := &run{plant: newPlant(1, 3, 16, constant(rate))}
		members.scale(1)
		members.renewing(900, unchanged)
		r := &run{plant: newPlant(1, 3, 16, constant(rate))}
		r.scale(1)
		r.renewing(900, r.overHTTP)
		a := r.advice
		if a.Needed != members.advice.Needed || a.Consumers != members.consumers || a.Processes != a.Consumers || a.Hosts != (a.Consumers+1)/2 {
			t.Errorf("%v jobs per second:\nprocesses: %+v\nmembers: %+v", rate, a, members.advice)
		}
	}
}

func TestProcessesAreCountedBesideOtherCallers(t *testing.T) {
	now := epoch.UnixMilli()
	r := &Reading{
		At:      epoch,
		Leaders: []LeaderReading{{Locked: 5, Leases: 5, Busy: []uint64{1, 2, 3, 4, 5}, TakesByWorker: []WorkerTakes{{"process", 3}, {"curl", 2}}}},
		Workers: []queuewire.Worker{
			{ID: "curl", Held: 2, Prefetch: 1, Waiting: 1, LastSeen: now},
			{ID: "stopped", Identified: true, LastSeen: now - callerGone.Milliseconds()},
			{ID: "process", Identified: true, Held: 3, Prefetch: 1, Waiting: 2, LastSeen: now},
			{ID: "process", Identified: true, Waiting: 1, LastSeen: now}, // on a second topic
		},
	}
	var m Meter
	for _, when := range []string{"at first", "after the process's node has restarted"} {
		if s := m.Read(r); s.Consumers != 4 || s.Busy != 3 || s.Takes != 2 || s.Processes != 1 {
			t.Errorf("%s: %+v", when, s)
		}
		r.Workers = r.Workers[:2]
	}
}
