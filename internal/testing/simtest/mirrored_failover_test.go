//go:build ci

package simtest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// repeatedAtMost is how much work a failover may repeat while the copy is in sync.
	repeatedAtMost = 10 * time.Second
	failoverSnooze = 100 * time.Second
)

// TestFailoverOfQueues loses the source of a mirror at a random moment, while queues with random settings work there.
func TestFailoverOfQueues(t *testing.T) {
	longtest.FromCI(t, "it runs two whole clusters for minutes")
	first := longtest.Seed(t)
	for i := range uint64(longtest.Size(t, 0, 4, 60)) {
		seed := first + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if anomalies := simulateFailover(t, seed, false, func(kmsg.Request) {}); len(anomalies) > 0 {
				t.Error(strings.Join(anomalies, "\n"))
			}
		})
	}
}

// TestPlantedFaultsOfFailovers changes what mirrors send, as mistakes in them would.
func TestPlantedFaultsOfFailovers(t *testing.T) {
	longtest.FromCI(t, "it runs whole simulations to test the checker")
	for anomaly, plant := range map[string]func(kmsg.Request){"is lost": hideEnds("dlq."), "is repeated": promoteWithoutStates} {
		t.Run(anomaly, func(t *testing.T) {
			const tries = 30
			for i := range uint64(tries) {
				if strings.Contains(strings.Join(simulateFailover(t, 4*i+1, false, plant), "\n"), anomaly) {
					return
				}
			}
			t.Errorf("%d runs have not found it", tries)
		})
	}
}

// The copy of a topic lags in each of these runs, so the source has replaced jobs whose successors the target lacks.
func TestFailoverKeepsTheNewestJobOfEachKey(t *testing.T) {
	longtest.FromCI(t, "it runs two whole clusters for minutes")
	for i := range uint64(longtest.Size(t, 0, 2, 30)) {
		seed := (longtest.Seed(t) | 1) + 2*i // an odd seed loses the source while the copy lags
		if anomalies := simulateFailover(t, seed, true, func(kmsg.Request) {}); len(anomalies) > 0 {
			t.Errorf("seed %d: %s", seed, strings.Join(anomalies, "\n"))
		}
	}
}

// The fault is in one topic only, because it holds back the copy. In all three, too few jobs would be copied.
func TestPlantedFaultOfReplacedJobs(t *testing.T) {
	longtest.FromCI(t, "it runs whole simulations to test the checker")
	const tries = 30
	for i := range uint64(tries) {
		if strings.Contains(strings.Join(simulateFailover(t, 4*i+1, true, hideEnds("jobs0")), "\n"), "is lost") {
			return
		}
	}
	t.Errorf("%d runs have not found it", tries)
}

// hideEnds makes the mirror see no end offsets in the topics with a prefix, so no state waits for their copies.
func hideEnds(prefix string) func(kmsg.Request) {
	return func(req kmsg.Request) {
		if list, ok := req.(*kmsg.ListOffsetsRequest); ok {
			for _, t := range list.Topics {
				for i := 0; i < len(t.Partitions) && strings.HasPrefix(t.Topic, prefix); i++ {
					t.Partitions[i].Timestamp = -2
				}
			}
		}
	}
}

// promoteWithoutStates turns the placing of a queue into an ordinary rewind to its oldest open job.
func promoteWithoutStates(req kmsg.Request) {
	if place, ok := req.(*kmsg.AlterShareGroupOffsetsRequest); ok {
		place.UnknownTags = kmsg.Tags{}
	}
}

// failover is one run.
type failover struct {
	*mirroring
	t          *testing.T
	rng        *rand.Rand
	queues     []string
	deadQueues []string
	replaces   bool                   // the queues debounce their jobs
	lagging    atomic.Pointer[string] // the topic that the mirrors do not get

	mu   sync.Mutex
	jobs map[string]*failoverJob
}

type failoverJob struct {
	history.FailoverJob
	queue     string
	partition int
	key       int
	offset    int64 // −1: its publish was not confirmed
}

func simulateFailover(t *testing.T, seed uint64, replaces bool, plant func(kmsg.Request)) (anomalies []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &failover{t: t, replaces: replaces, rng: randOf(seed, "failover"), jobs: map[string]*failoverJob{}}
		tap := func(req kmsg.Request) {
			plant(req)
			f.tap(req)
		}
		nodes := []int{3, 1, 1, 3}[seed%4]
		f.mirroring = &mirroring{Simulation: Simulation{Seed: seed, Mirrored: &Mirrored{Plant: tap}}, seen: newCopyLog()}
		f.source = f.startCluster(seed, nodes)
		f.target = f.startCluster(seed+1<<32, nodes)
		anomalies = f.run(seed%2 == 0)
	})
	return anomalies
}

func (f *failover) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *failover) startCluster(seed uint64, nodes int) *workload {
	c := New(Config{
		Seed: seed, Nodes: nodes, HTTP: true, Network: simnet.Config{MaxDelay: 4 * time.Millisecond},
		Static: map[string]string{"log.retention.check.interval.ms": "1000", "log.cleaner.backoff.ms": "1000"},
	})
	f.t.Cleanup(func() { f.must(errors.Join(c.Heal(), c.Close())) })
	f.must(f.heal(c))
	return newWorkload(c, seed, nil, nil)
}

// run has a time with faults, and then a calm one. Unless inSync is set, more faults come before the source is lost.
func (f *failover) run(inSync bool) []string {
	ctx, lose := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer lose()
	f.createQueues(ctx)
	rough, calm := context.WithCancel(ctx)
	defer calm()
	for _, until := range []context.Context{ctx, rough} {
		rng := f.target.derive()
		running.Go(func() { f.keepRunning(until, rough, rng, time.Second) })
	}
	for _, queue := range f.queues {
		for _, role := range []func(context.Context, *failoverUser){f.publish, f.work, f.redrive} {
			u := newFailoverUser(f.source, queue)
			running.Go(func() {
				defer u.Close()
				role(ctx, u)
			})
		}
	}
	f.disturb(ctx, 15*time.Second)
	calm()
	f.lagging.Store(nil)
	f.must(errors.Join(f.heal(f.source.cluster), f.heal(f.target.cluster)))
	wait.For(ctx, 30*time.Second+time.Duration(f.rng.Int64N(int64(4*time.Second))))
	lastInSync := time.Now()
	if !inSync {
		f.disturb(ctx, time.Duration(f.rng.Int64N(int64(30*time.Second))))
	}
	for _, n := range f.source.cluster.nodes {
		n.Kill(crashfs.DropAll, true)
	}
	lose()
	running.Wait()
	f.must(f.heal(f.target.cluster))
	f.promoteByForce()
	return f.drain(lastInSync, inSync)
}

// disturb gives both clusters faults, and lets the copy of one topic fall behind.
func (f *failover) disturb(ctx context.Context, lasts time.Duration) {
	topics := slices.Concat(f.queues, f.deadQueues)
	if f.replaces {
		topics = f.queues
	}
	f.lagging.Store(&topics[f.rng.IntN(len(topics))])
	var running sync.WaitGroup
	for _, w := range []*workload{f.source, f.target} {
		faults := newFaults(w.cluster, f.rng.Uint64())
		faults.choose([]string{"kill", "restart", "cut", "pause", "isolation", "lagging metadata"})
		running.Go(func() { faults.run(ctx, lasts, 6*time.Second) })
	}
	running.Wait()
}

var failoverJobName = regexp.MustCompile(`<jobs\d-\d+>`)

// tap sees each request of a mirror.
func (f *failover) tap(req kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.FetchRequest:
		if lagging := f.lagging.Load(); lagging != nil && req.MinBytes > 0 {
			req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.FetchRequestTopic) bool { return t.Topic == *lagging })
		}
	case *kmsg.ProduceRequest:
		for _, name := range failoverJobName.FindAll(req.AppendTo(nil), -1) {
			f.update(string(name), func(j *failoverJob) { j.Copied = true }) // promoteByForce corrects that
		}
	}
}

func (f *failover) update(name string, change func(*failoverJob)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.jobs[name] = cmp.Or(f.jobs[name], &failoverJob{FailoverJob: history.FailoverJob{Name: name}, offset: -1})
	change(f.jobs[name])
}

// failoverSettings are drawn for each queue. With all of them, a job that is removed becomes a dead letter.
var failoverSettings = []string{
	`"order_by_key":true`, `"priorities":true`, `"fair":true`, `"ttl":"20s"`, `"max_length":"12","overflow":"drop-oldest"`, `"dedup_window":"1h"`,
	`"max_deliveries":2`, `"concurrency":4`, `"rate":"50/1s"`, `"max_running_time":"20s"`, `"dead_letter_queue":"dlq.shared"`,
}

func (f *failover) createQueues(ctx context.Context) {
	c, err := connectTapped(ctx, f.source.cluster, f.newMachine().atSource, func(kmsg.Request) {})
	f.must(err)
	defer c.Close()
	create := func(name string, settings ...string) {
		u := newFailoverUser(f.source, name)
		defer u.Close()
		f.t.Log(name, settings)
		if answer, ok := u.call(ctx, http.MethodPut, "queues/"+name, "{"+strings.Join(settings, ",")+"}"); !ok {
			f.t.Fatalf("create %s: %s", name, answer.Detail)
		}
	}
	create("dlq.shared", `"partitions":1`)
	f.deadQueues = []string{"dlq.shared"}
	for i, configs := range []map[string]*string{
		{},
		{"fanfold.delete.finished": new("true")},
		{"cleanup.policy": new("compact"), "segment.ms": new("1000"), "min.cleanable.dirty.ratio": new("0.01")},
	} {
		name := fmt.Sprint("jobs", i)
		_, err := c.Admin.CreateTopic(ctx, 2, -1, configs, name)
		f.must(err)
		settings := slices.DeleteFunc(slices.Clone(failoverSettings), func(string) bool { return f.rng.IntN(3) > 0 })
		if f.replaces {
			settings = append(settings, `"replace_waiting":"5s"`)
		}
		create(name, append(settings, `"visibility":"5s"`)...)
		f.queues = append(f.queues, name)
		if !strings.Contains(strings.Join(settings, ""), "dlq.shared") {
			f.deadQueues = append(f.deadQueues, "dlq."+name)
		}
	}
}

// failoverUser calls random nodes about one queue.
type failoverUser struct {
	*HTTPClient
	rng   *rand.Rand
	queue string
}

func newFailoverUser(w *workload, queue string) *failoverUser {
	return &failoverUser{w.cluster.NewHTTPClient(w.newNumber()), w.derive(), queue}
}

func (u *failoverUser) call(ctx context.Context, method, path, body string) (answer httpwire.Answer, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	status, err := u.Call(ctx, 1+u.rng.Int32N(int32(len(u.cluster.nodes))), method, "/v1/"+path, []byte(body), &answer)
	return answer, err == nil && status < 300
}

func (u *failoverUser) take(ctx context.Context) []httpwire.Job {
	answer, _ := u.call(ctx, http.MethodPost, "queues/"+u.queue+"/take?wait=1s&max=20", "")
	return answer.Messages
}

// settle reports whether the acknowledgement was confirmed.
func (u *failoverUser) settle(ctx context.Context, job httpwire.Job, verb string) bool {
	fields := map[string]any{"receipts": []string{job.Receipt}}
	switch verb {
	case "snooze":
		fields["delay"] = failoverSnooze.String()
	case "reject":
		fields["reason"] = "to be redriven"
	}
	body, _ := json.Marshal(fields)
	answer, _ := u.call(ctx, http.MethodPost, "queues/"+u.queue+"/"+verb, string(body))
	return answer.Outcome(0, 1) == history.OK
}

func (f *failover) publish(ctx context.Context, u *failoverUser) {
	for n := 0; wait.For(ctx, 250*time.Millisecond); n++ {
		name := fmt.Sprintf("<%s-%d>", u.queue, n)
		key := n/8 + u.rng.IntN(4)
		path := fmt.Sprintf("topics/%s/messages?key=%d&partition=%d&id=%d&priority=%d", u.queue, key, key%2, n, u.rng.IntN(3))
		if u.rng.IntN(20) == 0 {
			path += "&delay=12s"
		} else if f.replaces {
			path += "&delay=2s"
		}
		f.update(name, func(j *failoverJob) {
			j.queue = u.queue
			j.key = key
			j.partition = key % 2
		})
		if answer, ok := u.call(ctx, http.MethodPost, path, name); ok {
			f.update(name, func(j *failoverJob) { j.offset = answer.Offset })
		}
	}
}

func (f *failover) work(ctx context.Context, u *failoverUser) {
	verbs := slices.Concat(slices.Repeat([]string{"ack", "ack", "ack", "ack", "nack", "reject"}, 8), []string{"extend"})
	if u.rng.IntN(2) == 0 { // a snoozed job keeps the topic from deleting and compacting
		verbs = append(verbs, "snooze")
	}
	for wait.For(ctx, 100*time.Millisecond) {
		for _, job := range u.take(ctx) {
			verb := verbs[u.rng.IntN(len(verbs))]
			sent := time.Now()
			confirmed := u.settle(ctx, job, verb)
			f.update(job.Value, func(j *failoverJob) {
				j.MaybeAcked = j.MaybeAcked || verb == "ack"
				j.Rejected = j.Rejected || verb == "reject"
				if confirmed && verb == "ack" {
					j.Acked = time.Now()
				} else if confirmed && verb == "snooze" {
					j.Snoozed = time.Now()
					j.Due = sent.Add(failoverSnooze - time.Millisecond)
				}
			})
		}
	}
}

func (f *failover) redrive(ctx context.Context, u *failoverUser) {
	for wait.For(ctx, time.Duration(u.rng.Int64N(int64(20*time.Second)))) {
		u.call(ctx, http.MethodPost, "queues/"+u.queue+"/redrive?reason=redriven", "")
	}
}

// promoteByForce promotes all topics, and works out which jobs the target has stored.
func (f *failover) promoteByForce() {
	ctx := f.t.Context()
	target, err := connectTapped(ctx, f.target.cluster, f.newMachine().atTarget, func(req kmsg.Request) {
		if _, places := req.(*kmsg.AlterShareGroupOffsetsRequest); places {
			f.Mirrored.Plant(req)
		}
	})
	f.must(err)
	defer target.Close()
	mirrors, err := mirror.Promotable(ctx, target, mirror.Choice{}, f.note)
	f.must(err)
	_, err = mirror.Promote(ctx, f.configOf(nil, target), mirrors, mirror.PromoteOptions{Force: true})
	f.must(err)
	mirrors, _, err = admin.ListMirrors(ctx, target, "")
	f.must(err)
	for _, j := range f.jobs {
		stored := false
		for i := range mirrors {
			m := &mirrors[i]
			if f.replaces && m.Topic == j.queue {
				j.Superseded = f.hasNewer(j, m.PromotedAt[j.partition])
			}
			stored = stored || m.Topic == j.queue && j.offset >= 0 && j.offset >= m.Starts[j.partition] && j.offset < m.PromotedAt[j.partition]
		}
		j.Copied = j.Copied && stored
	}
}

// hasNewer reports whether a newer job with the same key may be below an offset. An unconfirmed job can be anywhere.
func (f *failover) hasNewer(j *failoverJob, end int64) bool {
	for _, other := range f.jobs {
		if other.queue == j.queue && other.key == j.key && (other.offset < 0 || other.offset > j.offset && other.offset < end) {
			return true
		}
	}
	return false
}

// drain finishes the jobs and dead letters of the target, and returns the anomalies.
func (f *failover) drain(lastInSync time.Time, inSync bool) []string {
	ctx, stop := context.WithCancel(f.t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop()
	for _, queue := range slices.Concat(f.queues, f.deadQueues) {
		u := newFailoverUser(f.target, queue)
		workers.Go(func() { f.finishAll(ctx, u) })
	}
	const longestHold = 11 * time.Minute // of a redrive that the failover has interrupted
	for began := time.Now(); ; {
		wait.For(ctx, 30*time.Second)
		jobs, copied, repeated := f.tally(lastInSync)
		anomalies := history.CheckFailover(jobs, lastInSync.Add(-repeatedAtMost))
		if strings.Contains(strings.Join(anomalies, ""), "is lost") && time.Since(began) < longestHold {
			continue
		}
		if copied < 100 {
			f.t.Errorf("only %d jobs were copied", copied)
		}
		if inSync {
			f.t.Logf("%d jobs were copied; the work of the last %v was repeated", copied, repeated.Round(time.Millisecond))
		}
		return anomalies
	}
}

func (f *failover) finishAll(ctx context.Context, u *failoverUser) {
	defer u.Close()
	for ctx.Err() == nil {
		jobs := u.take(ctx)
		if len(jobs) == 0 {
			wait.For(ctx, 3*time.Second)
		}
		for _, job := range jobs {
			f.update(job.Value, func(j *failoverJob) {
				if slices.Contains(f.deadQueues, u.queue) {
					j.Dead = true
				} else {
					j.Ran = cmp.Or(j.Ran, time.Now())
				}
			})
			u.settle(ctx, job, "ack")
		}
	}
}

// tally returns all jobs, how many were copied, and how long before a time the first repeated one was finished.
func (f *failover) tally(at time.Time) (jobs []history.FailoverJob, copied int, repeated time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, j := range f.jobs {
		jobs = append(jobs, j.FailoverJob)
		if j.Copied {
			copied++
		}
		if !j.Acked.IsZero() && !j.Ran.IsZero() && !j.Rejected {
			repeated = max(repeated, at.Sub(j.Acked))
		}
	}
	return jobs, copied, repeated
}
