//go:build ci

package simtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// limitedQueue is a story of a queue with limits or deduplication, on three nodes. Publishers and
// workers use HTTP, and know nothing of either.
type limitedQueue struct {
	rate, keyRate               int // in each period
	period                      time.Duration
	concurrency, keyConcurrency int
	copies                      int // how often each job is published; above 1, the queue finds duplicates
	configs                     map[string]string
	jobs, keys, workers         int
	work                        time.Duration // the longest job
	faults                      int
	faultEvery                  time.Duration

	t       *testing.T
	cluster *Cluster
	mu      sync.Mutex
	runs    []jobRun
	firsts  map[string]jobPlace // by job: where its publishers were told that it is
	done    map[string]bool
}

type jobPlace struct {
	Partition int32
	Offset    int64
}

// jobRun is one delivery, as its worker has seen it.
type jobRun struct {
	jobPlace
	Key, Value, Receipt string
	from, to            time.Time
}

// Below the long tier, a minute has ten seconds.
func TestAnAPIThatAllows100CallsAMinuteIsNeverCalledMoreOften(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	minute := 10 * time.Second
	if longtest.Long() {
		minute = time.Minute
	}
	q := &limitedQueue{rate: 100, period: minute, copies: 1, jobs: 210, keys: 7, workers: 20, work: 100 * time.Millisecond, faults: 2, faultEvery: minute / 2}
	q.tell(t, longtest.Seed(t))
	if took := q.runs[len(q.runs)-1].from.Sub(q.runs[0].from); took > 3*minute+30*time.Second {
		t.Errorf("%d calls took %s", len(q.runs), took)
	}
}

func TestAWebhookThatIsSentThreeTimesRunsOnce(t *testing.T) {
	q := &limitedQueue{copies: 3, jobs: 60, keys: 5, workers: 3, work: 50 * time.Millisecond, faults: 3, faultEvery: 2 * time.Second}
	q.tell(t, longtest.Seed(t))
}

func TestLimitsInAnyCombination(t *testing.T) {
	first := longtest.Seed(t)
	for i := range longtest.Count(t, 1, 1, 60) {
		seed := first + uint64(i)
		rng := rand.New(rand.NewPCG(seed, 1))
		perhaps := func(most int) int { return rng.IntN(2) * (1 + rng.IntN(most)) }
		q := &limitedQueue{
			rate: 10 * perhaps(3), keyRate: 2 * perhaps(3), period: 3 * time.Second, concurrency: perhaps(5), keyConcurrency: perhaps(2),
			copies: 1 + perhaps(2), jobs: 80, keys: 3 + rng.IntN(10), workers: 8, work: 300 * time.Millisecond, faults: 3, faultEvery: 3 * time.Second,
			configs: map[string]string{
				"fanfold.delivery.order": []string{"none", "key"}[rng.IntN(2)],
				"fanfold.delivery.fair":  fmt.Sprint(rng.IntN(2) == 0), "fanfold.delivery.priorities": fmt.Sprint(rng.IntN(2) == 0),
			},
		}
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Logf("rates %d and %d, concurrency %d and %d, %d copies, %v", q.rate, q.keyRate, q.concurrency, q.keyConcurrency, q.copies, q.configs)
			q.tell(t, seed)
		})
	}
}

func (q *limitedQueue) tell(t *testing.T, seed uint64) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		q.t, q.cluster = t, New(Config{Seed: seed, Nodes: 3, HTTP: true})
		q.firsts, q.done = map[string]jobPlace{}, map[string]bool{}
		if err := errors.Join(q.cluster.Start(), q.cluster.AwaitHealthy(ctx)); err != nil {
			t.Fatal(err)
		}
		q.run(ctx, seed)
		if err := q.cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	q.check(t)
}

// storyUser calls one node after the other.
type storyUser struct {
	*HTTPClient
	rng      *rand.Rand
	patience time.Duration // for one answer
}

// insist repeats a call until it has a final answer, and reports whether that is a success.
func (u storyUser) insist(ctx context.Context, method, path string, body []byte, answer any) bool {
	for {
		one, cancel := context.WithTimeout(ctx, u.patience)
		status, err := u.Call(one, 1+u.rng.Int32N(3), method, path, body, answer)
		if cancel(); err == nil && status != http.StatusServiceUnavailable && status != http.StatusNotFound {
			return status/100 == 2
		}
		if !wait.For(ctx, 100*time.Millisecond) {
			return false
		}
	}
}

func (q *limitedQueue) run(ctx context.Context, seed uint64) {
	ctx, stop := context.WithCancel(ctx)
	var users, workers sync.WaitGroup
	number := uint32(0)
	as := func(in *sync.WaitGroup, do func(storyUser)) {
		number++
		u := storyUser{q.cluster.NewHTTPClient(number), rand.New(rand.NewPCG(seed, uint64(number))), 2 * time.Second}
		in.Go(func() {
			defer u.Close()
			do(u)
		})
	}
	as(&users, func(u storyUser) { q.create(ctx, u) })
	users.Wait()
	for range q.copies {
		as(&users, func(u storyUser) { q.publish(ctx, u) })
	}
	for range q.workers {
		as(&workers, func(u storyUser) { q.workOn(ctx, u) })
	}
	q.disturb(ctx, rand.New(rand.NewPCG(seed, 0)))
	users.Wait()
	for finished := 0; finished < q.jobs && wait.For(ctx, time.Second); {
		q.mu.Lock()
		finished = len(q.done)
		q.mu.Unlock()
	}
	stop()
	workers.Wait()
}

func (q *limitedQueue) create(ctx context.Context, u storyUser) {
	spec := map[string]any{
		"partitions": 4, "replicas": 3, "visibility": "5s", "max_deliveries": 100, "configs": q.configs,
		"concurrency": q.concurrency, "key_concurrency": q.keyConcurrency,
	}
	for name, rate := range map[string]int{"rate": q.rate, "key_rate": q.keyRate} {
		if rate > 0 {
			spec[name] = fmt.Sprintf("%d/%s", rate, q.period)
		}
	}
	if q.copies > 1 {
		spec["dedup_window"] = "5m"
	}
	body, _ := json.Marshal(spec)
	u.patience = time.Minute
	var answer struct{ Detail string }
	if !u.insist(ctx, http.MethodPut, "/v1/queues/q", body, &answer) {
		q.t.Errorf("the queue is not made: %s", answer.Detail)
	}
}

// publish sends each job to any partition, so that keys and ids meet only at the limiter.
func (q *limitedQueue) publish(ctx context.Context, u storyUser) {
	for i := 0; i < q.jobs && wait.For(ctx, time.Duration(q.faults)*min(q.faultEvery, 3*time.Second)/time.Duration(q.jobs)); i++ {
		job, path := fmt.Sprint("job", i), fmt.Sprintf("/v1/topics/q/messages?key=k%d&partition=%d", i%q.keys, u.rng.IntN(4))
		if q.copies > 1 {
			path += "&id=" + job
		}
		var first jobPlace
		if !u.insist(ctx, http.MethodPost, path, []byte(job), &first) {
			q.t.Errorf("%s is not published", job)
		}
		q.mu.Lock()
		if before, told := q.firsts[job]; told && before != first {
			q.t.Errorf("the publishers of %s are told %v and %v", job, before, first)
		}
		q.firsts[job] = first
		q.mu.Unlock()
	}
}

func (q *limitedQueue) workOn(ctx context.Context, u storyUser) {
	for ctx.Err() == nil {
		taker := storyUser{u.HTTPClient, u.rng, 12 * time.Second}
		var taken struct{ Messages []jobRun }
		if !taker.insist(ctx, http.MethodPost, "/v1/queues/q/take?wait=10s", nil, &taken) || len(taken.Messages) == 0 {
			continue
		}
		r := taken.Messages[0]
		r.from = time.Now()
		wait.For(ctx, time.Duration(u.rng.Int64N(int64(q.work))))
		r.to = time.Now()
		verdict := "ack"
		if u.rng.IntN(20) == 0 {
			verdict = "nack"
		}
		q.mu.Lock()
		if q.runs = append(q.runs, r); verdict == "ack" {
			q.done[r.Value] = true
		}
		q.mu.Unlock()
		u.insist(ctx, http.MethodPost, "/v1/queues/q/"+verdict, fmt.Appendf(nil, `{"receipts":[%q]}`, r.Receipt), nil)
	}
}

// disturb first kills the node that decides on the limits. Then any node is killed, stopped or cut off.
func (q *limitedQueue) disturb(ctx context.Context, rng *rand.Rand) {
	c := q.cluster
	for i := 0; i < q.faults && wait.For(ctx, q.faultEvery/2+time.Duration(rng.Int64N(int64(q.faultEvery)))); i++ {
		n, how := c.Node(1+rng.Int32N(3)), rng.IntN(4)
		if t := n.Local().Image().Topic(node.ShareLimitsTopic); t != nil && i == 0 {
			n, how = c.Node(max(1, n.Local().Leader(t.ID, int32(shard.PartitionOf("q", len(t.Partitions)))).Node)), 0
		}
		switch how {
		case 0, 1:
			n.Kill(crashfs.DropAll, false)
		case 2:
			if err := n.Stop(); err != nil {
				q.t.Error(err)
			}
		default:
			for _, other := range c.nodes {
				c.Net.Block(n.host, other.host)
				c.Net.Block(other.host, n.host)
			}
		}
		wait.For(ctx, 3*time.Second)
		if err := c.Heal(); err != nil {
			q.t.Error(err)
		}
	}
}

func (q *limitedQueue) check(t *testing.T) {
	if len(q.done) < q.jobs {
		t.Fatalf("%d of %d jobs are done", len(q.done), q.jobs)
	}
	slices.SortFunc(q.runs, func(a, b jobRun) int { return a.from.Compare(b.from) })
	for i, r := range q.runs {
		if q.copies > 1 && r.jobPlace != q.firsts[r.Value] {
			t.Errorf("%s runs from %v, and its publishers were told %v", r.Value, r.jobPlace, q.firsts[r.Value])
		}
		counts := map[string]int{}
		for _, before := range q.runs[:i+1] {
			for name, counted := range map[string]bool{"rate": r.from.Sub(before.from) < q.period, "concurrency": before.to.After(r.from)} {
				if counted {
					counts[name]++
				}
				if counted && before.Key == r.Key {
					counts["key "+name]++
				}
			}
		}
		for name, limit := range map[string]int{"rate": q.rate, "key rate": q.keyRate, "concurrency": q.concurrency, "key concurrency": q.keyConcurrency} {
			if limit > 0 && counts[name] > limit {
				t.Fatalf("at %s, %s makes %d against a %s of %d", r.from.Format("04:05.000"), r.Value, counts[name], name, limit)
			}
		}
	}
	t.Logf("%d runs in %s", len(q.runs), q.runs[len(q.runs)-1].to.Sub(q.runs[0].from))
}
