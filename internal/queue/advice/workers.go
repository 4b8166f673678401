package advice

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// callerGone is how long after its last call a caller without jobs counts as a consumer.
const callerGone = 15 * time.Second

// hasLeft reports whether a worker that polls has no jobs, and has stopped asking for some.
func hasLeft(w *queuewire.Worker, now time.Time) bool {
	return w.Held == 0 && w.Waiting == 0 && now.Sub(time.UnixMilli(w.LastSeen)) >= callerGone
}

// countWorkers adds the workers that are no members of the group to s.Consumers.
func (m *Meter) countWorkers(r *Reading, s *Sample) {
	consumers, single := 0, 0
	for i := range r.Workers {
		w := &r.Workers[i]
		if w.Protocol != queuewire.AMQP {
			continue
		}
		consumers++
		if w.Single || w.Exclusive {
			single++
		}
		if w.Standby {
			s.Standby++
		} else if w.AutoAck {
			s.AutoAck++
		}
	}
	m.processes = findProcesses(r, m.processes.hosts)
	s.Processes = len(m.processes.hosts)
	s.Hosts = m.processes.countHosts()
	workers := consumers - s.Standby + s.Processes + countCallers(r, m.processes.takes)
	if present := r.Consumers + workers + s.Standby; present > 0 {
		m.single = single == present && workers <= 1
	}
	for i := range r.Leaders {
		if r.Leaders[i].Leasing && len(m.consumers)+consumers == 0 { // a caller that polls seldom
			workers = max(workers, 1)
		}
	}
	if r.Missing != "" { // not seen is not absent
		workers = max(workers, m.workers)
	}
	m.workers = workers
	s.Consumers, s.Single = s.Consumers+workers, m.single
}

// countCallers returns the number of workers over HTTP and SQS that send no id. Many of them can look like one
// caller, as behind a proxy. So it counts the takes that hold jobs or wait for some, and the callers between two takes.
func countCallers(r *Reading, identifiedTakes int) int {
	takes, holding, idle := 0, 0, 0
	active := map[string]bool{} // the callers that were seen just now; one is listed for each topic that it polls
	for i := range r.Leaders {
		takes += r.Leaders[i].Leases - len(r.Leaders[i].Gateways)
	}
	for i := range r.Workers {
		w := &r.Workers[i]
		if w.Protocol == queuewire.AMQP || w.LastSeen == 0 || w.Identified {
			continue
		}
		idle += w.Waiting
		switch {
		case w.Held > 0 && w.Prefetch > 0:
			holding += (int(w.Held) + w.Prefetch - 1) / w.Prefetch
		case w.Held > 0:
			holding++
		case hasLeft(w, r.At):
			continue
		}
		active[w.ID] = active[w.ID] || w.Held > 0 || w.Waiting > 0
	}
	for _, counted := range active {
		if !counted {
			idle++
		}
	}
	return max(takes-identifiedTakes, holding) + idle
}

// readConsumers adds the service times of AMQP's consumers. took is the time since the previous reading.
func (m *Meter) readConsumers(r *Reading, s *Sample, took time.Duration) {
	before, backlog := m.consumers, m.backlog && s.Ready > 0
	m.consumers, m.backlog = nil, s.Ready > 0
	stayed := false
	for i := range r.Workers {
		w := &r.Workers[i]
		if w.Protocol != queuewire.AMQP {
			continue
		}
		if m.consumers == nil {
			m.consumers = make(map[string]share.Served, len(r.Workers))
		}
		total := share.Served{Jobs: w.Finished, Seconds: w.BusySeconds - w.RunningSeconds, FirstJobs: w.FirstJobs, FirstSeconds: w.FirstSeconds}
		m.consumers[w.ID] = total
		last, known := before[w.ID]
		served := total.Since(last)
		stayed = stayed || known && w.Finished > 0
		switch {
		case w.AutoAck && backlog && !w.Standby: // it gets jobs as fast as it reads them
			served = share.Served{Jobs: served.Jobs, Seconds: took.Seconds()}
			s.Busy++
		case w.Held > w.Parked:
			s.Serving.Add(share.Serving{Jobs: 1, Seconds: w.RunningSeconds, Ahead: w.Held - w.Parked - 1})
			s.Busy++
		}
		s.Served.Add(served)
	}
	if s.Served.Jobs == 0 && (len(before)+len(m.consumers) == 0 || s.Done > 0 && s.Failed == 0 && !stayed) { // consumers may come and go between two readings
		s.Served = s.Work.served()
	}
}
