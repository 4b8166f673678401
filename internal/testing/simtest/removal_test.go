//go:build ci

package simtest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// Login codes come faster than their worker sends them, and nodes are killed meanwhile. No code is
// sent after its time. Each of the others is in the queue for late ones, once.
func TestLateJobsThroughKills(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	first := longtest.Seed(t)
	until := time.Now().Add(longtest.Size(t, 0, 0, 2*time.Minute))
	for seed := first; !t.Failed() && (seed < first+2 || time.Now().Before(until)); seed++ {
		if synctest.Test(t, func(t *testing.T) { lateJobs(t, seed) }); t.Failed() {
			t.Logf("again with FANFOLD_SEED=%d", seed)
		}
	}
}

const codeTTL = 3 * time.Second

// codes is one run of TestLateJobsThroughKills. A code is a number.
type codes struct {
	t       *testing.T
	cluster *Cluster

	mu        sync.Mutex
	confirmed map[int]time.Time // when the publisher was answered
	refused   map[int]bool
	accepted  map[int]bool // false: the answer to the worker's acknowledgement was lost
}

type codeAnswer struct {
	Messages []struct{ Receipt, Value string }
}

func lateJobs(t *testing.T, seed uint64) {
	c := New(Config{Seed: seed, Nodes: 3, HTTP: true, Trace: NewTrace(io.Discard)})
	run := &codes{t: t, cluster: c, confirmed: map[int]time.Time{}, refused: map[int]bool{}, accepted: map[int]bool{}}
	defer func() { run.must(c.Close()) }()
	run.must(c.Start())
	run.heal()
	overflow := []string{"refuse", "drop-oldest"}[seed%2]
	run.create("late", `{"partitions":1}`)
	run.create("codes", fmt.Sprintf(`{"partitions":2,"ttl":%q,"visibility":"1s","max_length":"16,60B","overflow":%q,"dead_letter_queue":"late"}`, codeTTL, overflow))

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	clients.Go(func() { run.publish(ctx) })
	clients.Go(func() { run.work(ctx) })
	rng := randOf(seed, "kills")
	for last := 2; last >= 0; last-- {
		wait.For(ctx, 2*time.Second+time.Duration(rng.IntN(3000))*time.Millisecond)
		if last == 0 { // what is left has to expire without any request
			stop()
			clients.Wait()
		}
		for i, n := range c.nodes {
			if last == 0 || i == int(seed+uint64(last))%3 {
				n.Kill(crashfs.DropAll, true)
			}
		}
		run.heal()
	}
	stop()
	wait.For(t.Context(), 20*time.Second) // a stored lock lasts for 10 s
	run.judge(overflow)
}

func (r *codes) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Error(err)
	}
}

func (r *codes) heal() {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	r.must(r.cluster.Heal())
	r.must(r.cluster.AwaitHealthy(ctx))
}

// call sends one request, on a new connection. The status is 0 if there is no answer.
func (r *codes) call(ctx context.Context, node int, method, path, body string) (status int, a codeAnswer) {
	client := r.cluster.NewHTTPClient(1)
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	status, err := client.Call(ctx, int32(node%3+1), method, "/v1/"+path, []byte(body), &a)
	if err != nil {
		return 0, codeAnswer{}
	}
	return status, a
}

func (r *codes) create(queue, spec string) {
	if status, _ := r.call(r.t.Context(), 0, http.MethodPut, "queues/"+queue, spec); status != http.StatusCreated {
		r.t.Errorf("create %s: status %d", queue, status)
	}
}

func (r *codes) publish(ctx context.Context) {
	for code := 0; wait.For(ctx, 100*time.Millisecond); code++ {
		status, _ := r.call(ctx, code, http.MethodPost, "topics/codes/messages", strconv.Itoa(code))
		r.mu.Lock()
		if r.refused[code] = status == http.StatusTooManyRequests; status == http.StatusOK {
			r.confirmed[code] = time.Now()
		}
		r.mu.Unlock()
	}
}

func (r *codes) work(ctx context.Context) {
	for node := 0; wait.For(ctx, 400*time.Millisecond); node++ {
		asked := time.Now()
		_, a := r.call(ctx, node, http.MethodPost, "queues/codes/take", "")
		for _, m := range a.Messages {
			code, _ := strconv.Atoi(m.Value) // publish wrote it
			status, _ := r.call(ctx, node+1, http.MethodPost, "queues/codes/ack", fmt.Sprintf(`{"receipts":[%q]}`, m.Receipt))
			r.mu.Lock()
			if at, ok := r.confirmed[code]; ok && asked.Sub(at) > codeTTL {
				r.t.Errorf("code %d is delivered after %v", code, asked.Sub(at))
			}
			r.accepted[code] = status == http.StatusOK
			r.mu.Unlock()
		}
	}
}

func (r *codes) judge(overflow string) {
	late, refusals := map[int]int{}, 0
	for more := true; more; {
		_, a := r.call(r.t.Context(), 0, http.MethodPost, "queues/late/take?max=100&wait=2s&visibility=1h", "")
		for _, m := range a.Messages {
			code, _ := strconv.Atoi(m.Value) // publish wrote it
			late[code]++
		}
		more = len(a.Messages) > 0
	}
	for code, refused := range r.refused {
		_, confirmed := r.confirmed[code]
		accepted, delivered := r.accepted[code]
		if refused {
			refusals++
		}
		if late[code] > 1 || accepted && late[code] > 0 || confirmed && !delivered && late[code] == 0 || refused && (delivered || late[code] > 0) {
			r.t.Errorf("code %d: confirmed %v, refused %v, delivered %v, accepted %v, and late %d times", code, confirmed, refused, delivered, accepted, late[code])
		}
	}
	if len(late) == 0 || len(r.accepted) == 0 || refusals > 0 && overflow != "refuse" {
		r.t.Errorf("with %s, %d codes are late, %d delivered and %d refused", overflow, len(late), len(r.accepted), refusals)
	}
}
