//go:build processes && unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

const (
	// The visibility time-out and the delivery limit of the soak's queues.
	soakLock       = 5 * time.Second
	soakDeliveries = 4

	// jobsFinishWithin is how long a job may take to be accepted or a dead letter, faults included.
	jobsFinishWithin = 2 * time.Minute

	// passingPrefix begins the names of the queues that come and go.
	passingPrefix = "passing-"
)

// soakQueue is a queue, and the protocol by which it is made and used.
type soakQueue struct {
	name     string
	protocol queueProtocol
	dead     string // the queue for its dead letters; "": the protocol's default
	deadOf   string // the queue whose dead letters it gets
	ordered  bool   // by key
	user     string // who connects, if the cluster is secured
}

func (q soakQueue) as(user string) soakQueue {
	q.user = user
	return q
}

// soakQueues is the part of a soak that uses queues.
type soakQueues struct {
	*soak
	ledger  *ledger
	staying []soakQueue

	// Workers go on after the publishers have stopped.
	working  context.Context
	stopWork context.CancelFunc
	workers  sync.WaitGroup
}

func (s *soak) beginQueues() *soakQueues {
	all := &soakQueues{soak: s, ledger: &ledger{soak: s, open: map[history.Value][]history.Event{}, waiting: map[history.Value]string{}}}
	all.working, all.stopWork = context.WithCancel(s.life)
	s.t.Cleanup(func() {
		s.abandon()
		s.fleet.kill()
		all.workers.Wait()
	})
	for _, q := range []soakQueue{
		{name: "kafka", protocol: overKafka}, {name: "http", protocol: overHTTP}, {name: "http-ordered", protocol: overHTTP, ordered: true},
		{name: "sqs", protocol: overSQS}, {name: "sqs.fifo", protocol: overSQS, ordered: true}, {name: "amqp", protocol: overAMQP},
	} {
		q.dead = "dead-" + q.name
		all.begin(soakQueue{name: q.dead, protocol: q.protocol, deadOf: q.name, ordered: strings.HasSuffix(q.name, ".fifo")}, 1)
		all.begin(q, 2)
		if q.ordered {
			all.ledger.ordered = append(all.ledger.ordered, q.name)
		}
		s.client(func(client uint32, random *rand.Rand) { all.publish(q, client, random) })
	}
	for _, p := range []queueProtocol{overKafka, overHTTP, overSQS, overAMQP} {
		s.client(func(client uint32, random *rand.Rand) { all.churn(p, client, random) })
	}
	// The FIFO queue's ids are in this topic, whose tombstones would stay for an hour.
	s.setTopicConfig("__share_group_limits", "delete.retention.ms", "60000")
	return all
}

// begin creates a queue that stays, and starts its workers.
func (s *soakQueues) begin(q soakQueue, workers int) {
	random := rand.New(rand.NewPCG(s.seed, uint64(s.clients.Add(1))))
	if !s.manage("create", q.as("operator"), random, queueClient.create) {
		s.t.FailNow()
	}
	s.setTopicConfig(q.name, "segment.ms", "20000") // AMQP's queues have ten minutes
	s.staying = append(s.staying, q)
	for range workers {
		random := rand.New(rand.NewPCG(s.seed, uint64(s.clients.Add(1))))
		s.workers.Go(func() {
			s.reconnect(s.working, q.as("worker"), random, func(c queueClient, number uint32) error {
				_, err := s.work(q, c, number, random)
				pause(s.working, 150*time.Millisecond)
				return err
			})
		})
	}
}

// manage creates or deletes a queue. It tries any node, until one says that it is done.
func (s *soakQueues) manage(verb string, q soakQueue, random *rand.Rand, do func(queueClient) error) bool {
	return s.eventually(verb+" queue "+q.name, func() error {
		c, err := q.protocol.connect(s, q, s.anyNode(random))
		if err != nil {
			return err
		}
		defer c.close()
		return do(c)
	})
}

// reconnect calls step until ctx ends. A client is for one node. It is replaced after an error, and else
// after some time.
func (s *soakQueues) reconnect(ctx context.Context, q soakQueue, random *rand.Rand, step func(c queueClient, number uint32) error) {
	for ; ctx.Err() == nil; pause(ctx, 100*time.Millisecond) {
		c, err := q.protocol.connect(s, q, s.anyNode(random))
		if err != nil {
			continue
		}
		number, end := s.clients.Add(1), time.Now().Add(q.protocol.life/2+time.Duration(random.Int64N(int64(q.protocol.life))))
		for err == nil && ctx.Err() == nil && time.Now().Before(end) {
			err = step(c, number)
		}
		c.close()
	}
}

// publish publishes until the load ends. It waits for the workers, which may be slow on a busy machine.
func (s *soakQueues) publish(q soakQueue, producer uint32, random *rand.Rand) {
	count, seq := 5, uint64(0)
	if q.ordered {
		count = 1 // so their order is known
	}
	for _, what := range []string{" confirmed", " accepted", " dead letters"} {
		s.progress.add(q.name+what, 0)
	}
	s.reconnect(s.ctx, q.as("publisher"), random, func(c queueClient, _ uint32) error {
		pause(s.ctx, time.Duration(random.IntN(400*count))*time.Millisecond)
		if s.ledger.backlog(q.name) >= 10*count {
			return nil
		}
		_, err := s.send(q, c, producer, &seq, count)
		if err == nil {
			s.progress.add(q.name+" confirmed", int64(count))
		}
		return err
	})
}

// send publishes the next jobs of a producer, once. Keys change all the time, so that the brokers must
// forget old ones.
func (s *soakQueues) send(q soakQueue, c queueClient, producer uint32, seq *uint64, count int) (jobs []history.Value, err error) {
	e := history.Event{Kind: history.Published, Queue: q.name, Outcome: history.Unknown, Key: fmt.Sprint("key-", *seq/32, "-", *seq%8), Start: s.history.Now()}
	for range count {
		*seq++
		e.Job = history.ValueOf(producer, *seq)
		jobs = append(jobs, e.Job)
		s.ledger.add(e)
	}
	err = c.publish(e.Key, jobs)
	s.ledger.published(jobs, err == nil)
	return jobs, err
}

// work takes jobs once, and gives its verdicts. It returns the jobs that it may have accepted.
func (s *soakQueues) work(q soakQueue, c queueClient, worker uint32, random *rand.Rand) (accepted []history.Value, err error) {
	jobs, err := c.take()
	byVerdict := map[history.Verdict][]takenJob{}
	for _, j := range jobs {
		e := history.Event{Kind: history.Delivered, Queue: q.name, Client: worker, Job: j.value, Start: j.asked, End: s.history.Now()}
		if q.deadOf != "" {
			e.Kind, e.Queue, e.Open = history.DeadLetter, q.deadOf, true
			s.progress.add(q.deadOf+" dead letters", 1)
		}
		s.ledger.add(e)
		v := q.verdict(j.value, random)
		byVerdict[v] = append(byVerdict[v], j)
	}
	for _, v := range []history.Verdict{history.Accept, history.Release, history.Reject} {
		jobs, start := byVerdict[v], s.history.Now()
		if len(jobs) == 0 {
			continue
		}
		err = errors.Join(err, c.settle(v, jobs, func(j takenJob, outcome history.Outcome, end int64) {
			if q.deadOf == "" {
				s.ledger.add(history.Event{Kind: history.Settled, Queue: q.name, Client: worker, Job: j.value, Verdict: v, Outcome: outcome, Start: start, End: end})
			}
		}))
		if v == history.Accept {
			for _, j := range jobs {
				accepted = append(accepted, j.value)
			}
		}
	}
	if q.dead != "" && err == nil {
		s.progress.add(q.name+" accepted", int64(len(accepted)))
	}
	return accepted, err
}

// verdict returns what a worker says about a job. With zero it says nothing, as if it had died.
func (q soakQueue) verdict(job history.Value, random *rand.Rand) history.Verdict {
	switch pick := random.IntN(100); {
	case q.dead == "":
		return history.Accept
	case job.Seq()%13 == 0, pick < 8: // some jobs fail each time
		return history.Release
	case pick < 10 && q.protocol.rejects:
		return history.Reject
	case pick == 10 && q.protocol.timesOut:
		return 0
	}
	return history.Accept
}

// churn creates a queue, has some jobs done, and deletes it while it has more. Then it goes on with a new name.
func (s *soakQueues) churn(p queueProtocol, producer uint32, random *rand.Rand) {
	activity, seq := p.name+" queues created or deleted", uint64(0)
	s.progress.add(activity, 0)
	for n := 0; pause(s.ctx, time.Duration(random.IntN(16000))*time.Millisecond); n++ {
		q := soakQueue{name: fmt.Sprint(passingPrefix, p.name, "-", n), protocol: p}
		if !s.manage("create", q.as("operator"), random, queueClient.create) {
			return
		}
		s.progress.add(activity, 1)
		var waiting []history.Value
		s.manage("publish to", q.as("publisher"), random, func(c queueClient) (err error) {
			waiting, err = s.send(q, c, producer, &seq, 5)
			return err
		})
		s.manage("work on", q.as("worker"), random, func(c queueClient) error {
			for worker, began := s.clients.Add(1), time.Now(); len(waiting) > 0; {
				accepted, err := s.work(q, c, worker, random)
				waiting = slices.DeleteFunc(waiting, func(v history.Value) bool { return slices.Contains(accepted, v) })
				if err != nil || time.Since(began) > soakStall || s.life.Err() != nil {
					return errors.Join(err, fmt.Errorf("the jobs %v do not come", waiting))
				}
			}
			return nil
		})
		s.manage("publish to", q.as("publisher"), random, func(c queueClient) error {
			_, err := s.send(q, c, producer, &seq, 3)
			return err
		})
		s.ledger.abandon(q.name)
		s.manage("delete", q.as("operator"), random, queueClient.remove)
		s.progress.add(activity, 1)
	}
}

// awaitProgress waits until each queue has confirmed one more job, and its workers have accepted one more.
func (s *soakQueues) awaitProgress(when string) {
	began := time.Now()
	s.eventually("the queues "+when, func() error {
		still := s.progress.each(func(name string, a *activity) string {
			ofJobs := strings.HasSuffix(name, " confirmed") || strings.HasSuffix(name, " accepted")
			if ofJobs && (a.count == 0 || a.last.Before(began)) {
				return name
			}
			return ""
		})
		if len(still) > 0 {
			return fmt.Errorf("no progress in %q", still)
		}
		return nil
	})
}

// end waits until the queues are empty, and checks the rest of their jobs. The publishers have stopped.
func (s *soakQueues) end() {
	for _, q := range slices.Backward(s.staying) { // each before the one with its dead letters
		s.eventually("empty queue "+q.name, func() error {
			var answer struct{ Ready, Locked, Delayed, Blocked *int64 }
			status, err := httpwire.Call(s.life, s.webAs("viewer"), http.MethodGet, "http://"+s.ports[0].http+"/v1/queues/"+q.name, nil, &answer)
			if err != nil || status != http.StatusOK || answer.Ready == nil {
				return errors.Join(err, fmt.Errorf("no counts; the status is %d", status))
			}
			for _, n := range []*int64{answer.Ready, answer.Locked, answer.Delayed, answer.Blocked} {
				if n != nil && *n > 0 {
					return fmt.Errorf("%d jobs are in one state", *n)
				}
			}
			return nil
		})
	}
	s.stopWork()
	s.workers.Wait()
	s.ledger.check(math.MaxInt64)
	r := s.ledger.sum
	s.t.Logf("figures: queues: %d jobs published, %d confirmed, %d deliveries, %d accepted, %d dead letters",
		r.Sent, r.Acked, r.Delivered, r.Accepted, r.Letters)
	s.eventually("the deleted queues", func() error {
		admin := kadm.NewClient(s.chaos.client)
		topics, err := admin.ListTopics(s.life)
		groups, err2 := admin.ListGroups(s.life)
		left := slices.DeleteFunc(append(topics.Names(), groups.Groups()...), func(name string) bool { return !strings.Contains(name, passingPrefix) })
		if len(left) > 0 {
			return fmt.Errorf("these topics and groups are left: %v", left)
		}
		return errors.Join(err, err2)
	})
}

// A ledger has the events of the jobs that are not checked yet. It checks and forgets the older ones from time
// to time, so that its memory does not grow.
type ledger struct {
	soak    *soak
	ordered []string
	sum     history.Report

	mu      sync.Mutex
	open    map[history.Value][]history.Event // each begins with Published
	waiting map[history.Value]string          // confirmed jobs that no worker has got, and their queues
}

// add records an event. One for a job that has been checked is wrong, because that job was finished.
func (l *ledger) add(e history.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if events := l.open[e.Job]; e.Kind != history.Published && (events == nil || events[0].Queue != e.Queue) {
		l.soak.complain("queue %s: job %v: %v, but it is not of this queue, or was published more than %v ago", e.Queue, e.Job, e.Kind, jobsFinishWithin)
		return
	}
	l.open[e.Job] = append(l.open[e.Job], e)
	delete(l.waiting, e.Job)
}

// dateByReading moves the start of a delivery from the time when the job was asked for to the time when it was read.
func (l *ledger) dateByReading(j takenJob) {
	l.mu.Lock()
	defer l.mu.Unlock()
	events := l.open[j.value]
	i := slices.IndexFunc(events, func(e history.Event) bool {
		return e.Kind == history.Delivered && e.Start == j.asked && e.End >= j.read
	})
	if i >= 0 {
		events[i].Start = j.read
	}
}

// backlog returns how many jobs of a queue wait for their first delivery.
func (l *ledger) backlog(queue string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, of := range l.waiting {
		if of == queue {
			n++
		}
	}
	return n
}

// published records the answer to a publisher.
func (l *ledger) published(jobs []history.Value, confirmed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, job := range jobs {
		if events := l.open[job]; events != nil {
			if events[0].End = l.soak.history.Now(); confirmed {
				events[0].Outcome = history.OK
			}
			if confirmed && len(events) == 1 {
				l.waiting[job] = events[0].Queue
			}
		}
	}
}

// abandon forgets the jobs of a queue that no worker has got, because the queue is about to be deleted.
func (l *ledger) abandon(queue string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.open, func(_ history.Value, events []history.Event) bool {
		return len(events) == 1 && events[0].Queue == queue
	})
	maps.DeleteFunc(l.waiting, func(_ history.Value, of string) bool { return of == queue })
}

// check checks the jobs that were published before a time. They must be finished.
func (l *ledger) check(before int64) {
	var old history.Events
	queues := map[string]bool{}
	l.mu.Lock()
	for _, job := range slices.Sorted(maps.Keys(l.open)) { // in the order of their publisher
		if events := l.open[job]; events[0].Start < before {
			for _, e := range events {
				old.Add(e)
			}
			queues[events[0].Queue] = true
			delete(l.open, job)
		}
	}
	l.mu.Unlock()
	for queue := range queues {
		old.Add(history.Event{Kind: history.Left, Queue: queue})
	}
	r := history.CheckPromises(history.PromiseOptions{Ordered: l.ordered, Lock: soakLock, MaxAnomalies: 20}, old.All())
	l.sum.Sent += r.Sent
	l.sum.Acked += r.Acked
	l.sum.Delivered += r.Delivered
	l.sum.Accepted += r.Accepted
	l.sum.Letters += r.Letters
	for _, a := range r.Anomalies {
		l.soak.t.Errorf("%v\n%s", a, storyOf(a.Value, old.All()))
	}
	if r.Total() > 0 {
		var text bytes.Buffer
		_ = old.Write(&text) // a buffer takes everything
		l.soak.keep("jobs", text.Bytes())
	}
}

// storyOf returns the events of one job as text. A failure prints them, because CI keeps no files.
func storyOf(job history.Value, events []history.Event) string {
	var own history.Events
	for _, e := range events {
		if e.Job == job {
			own.Add(e)
		}
	}
	var text strings.Builder
	_ = own.Write(&text) // a builder takes everything
	return text.String()
}
