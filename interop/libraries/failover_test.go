package libraries

import (
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// defaultTimeOut is that of a new queue.
const defaultTimeOut = 30 * time.Second

// service is a publisher and a worker of one library. The worker has long jobs too.
type service struct {
	*stage
	publisher, worker *proctest.Process
}

// failover sends a signal to the first node, which leads a third of the partitions and is the first address of
// all clients. The libraries go through it together, so that they need only one cluster.
func failover(t *testing.T, libraries []library, fault syscall.Signal) {
	c := startCluster(t)
	var services []service
	for _, l := range libraries {
		s := &stage{t, c, l, l.name}
		s.create(settings{"partitions": 3, "visibility": defaultTimeOut.String()})
		s.put(s.held("long", 6)...)
		services = append(services, service{
			stage:     s,
			publisher: s.drive(Plan{URLs: c.urls, Verb: Stream, Gate: s.gate("end")}),
			worker:    s.drive(Plan{URLs: c.urls, Verb: Work, Concurrency: 8}),
		})
	}
	for _, s := range services {
		s.awaitLines(s.worker, "start long", 6)
	}
	// A crash may undo what Kafka's protocol has taken in the last two seconds. These jobs take longer than that.
	services[0].awaitMoreJobs(30)

	must(t, syscall.Kill(c.nodes[0].PID(), fault))
	expiry := time.Now().Add(defaultTimeOut + 2*time.Second)
	for _, s := range services {
		s.awaitMoreJobs(10)
		s.open("end")
	}
	for _, s := range services {
		s.staysRunning(s.worker, time.Until(expiry))
		s.open("long")
	}
	for _, s := range services {
		awaitExit(t, s.publisher, 0)
		s.awaitDepth(depth{})
		s.stop(s.worker)
		s.checkJobs()
	}
}

// awaitMoreJobs waits until jobs with ids have been published and started from now on.
func (s service) awaitMoreJobs(count int) {
	s.Helper()
	s.awaitLines(s.worker, "start id-", len(lines(s.publisher, "stored id-"))+count)
}

// checkJobs allows a short job to be delivered again, because its ack may be lost. No task may have become two jobs.
func (s service) checkJobs() {
	jobs := map[string]string{}
	for _, words := range lines(s.worker, "start ") {
		task, job := words[0], words[2]
		if first, seen := jobs[task]; seen && first != job {
			s.Errorf("%s has become the jobs %s and %s", task, first, job)
		}
		jobs[task] = job
	}
	for _, words := range lines(s.publisher, "stored ") {
		if jobs[words[0]] == "" {
			s.Errorf("%s: %s was confirmed, but has not run", s.library.name, words[0])
		}
	}
	s.equal("uncertain publishes", lines(s.publisher, "uncertain "), "[]")
	s.equal("starts of long jobs", len(lines(s.worker, "start long")), "6")
	s.equal("stopped jobs", lines(s.worker, "stopped"), "[]")
}
