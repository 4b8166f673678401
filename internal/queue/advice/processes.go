package advice

import (
	"cmp"
	"maps"
)

// WorkerTakes is how many takes of one worker hold jobs.
type WorkerTakes struct {
	ID    string // as in queuewire.Worker
	Takes int
}

// processes are the HTTP workers that send an id. Each is one consumer, however many takes it has open.
type processes struct {
	hosts map[string]string // the host of each process, by its id; empty if the host is not known
	busy  map[string]bool   // the ids of the processes that hold jobs
	takes int               // how many of their takes hold jobs
}

// findProcesses returns the processes in a reading. before has the hosts of the previous reading.
func findProcesses(r *Reading, before map[string]string) processes {
	p := processes{hosts: map[string]string{}, busy: map[string]bool{}}
	if r.Missing != "" { // the node that does not report may still serve them
		maps.Copy(p.hosts, before)
	}
	for i := range r.Workers {
		w := &r.Workers[i]
		if w.Identified && hasLeft(w, r.At) {
			delete(p.hosts, w.ID)
		}
	}
	for i := range r.Workers { // a process is listed once for each topic that it polls
		w := &r.Workers[i]
		if w.Identified && !hasLeft(w, r.At) {
			p.hosts[w.ID] = cmp.Or(w.Host, before[w.ID])
		}
	}
	for i := range r.Leaders {
		for _, w := range r.Leaders[i].TakesByWorker {
			host, known := p.hosts[w.ID]
			if !known { // a node that has restarted does not list a busy process until its next call
				host, known = before[w.ID]
			}
			if known {
				p.hosts[w.ID] = host
				p.busy[w.ID] = true
				p.takes += w.Takes
			}
		}
	}
	return p
}

// countHosts returns on how many hosts the processes run. A process whose host is not known counts as a host.
func (p *processes) countHosts() int {
	distinct := map[string]bool{}
	for id, host := range p.hosts {
		distinct[cmp.Or(host, id)] = true
	}
	return len(distinct)
}
