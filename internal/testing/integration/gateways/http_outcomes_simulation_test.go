//go:build ci || processes

package gateways_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	outcomesLimit      = 3
	outcomesVisibility = 4 * time.Second
	outcomesMaxRunning = 5 * time.Second
)

// outcomesLoad has workers that end their attempts in every way, and records what they have done.
type outcomesLoad struct {
	*apiRig
	mu    sync.Mutex
	tries map[string][]*history.Try // by the name of the job
}

// TestOutcomesUnderFaults checks the counts, the isolation and the histories while nodes crash and restart.
func TestOutcomesUnderFaults(t *testing.T) {
	t.Parallel()
	first := longtest.Seed(t)
	for seed := range uint64(longtest.Count(t, 1, 2, 50)) {
		simrig.Run(t, simtest.Config{Seed: first + seed, Nodes: 3, HTTP: true}, func(r *simrig.Rig) {
			l := &outcomesLoad{apiRig: &apiRig{r, r.NewHTTPClient(1)}, tries: map[string][]*history.Try{}}
			defer l.client.Close()
			l.run(first + seed)
		})
	}
}

func (l *outcomesLoad) run(seed uint64) {
	spec := fmt.Sprintf(`{"partitions":2,"max_deliveries":%d,"backoff":"100ms","max_running_time":%q}`, outcomesLimit, outcomesMaxRunning)
	l.want(1, "PUT /v1/queues/q", spec, http.StatusCreated)
	var names []string
	for i := range 60 {
		names = append(names, l.publish(1, "", strconv.Itoa(i)).Job)
	}
	working, stop := context.WithCancel(l.T.Context())
	var workers sync.WaitGroup
	for number := range uint64(6) {
		workers.Go(func() { l.work(working, rand.New(rand.NewPCG(seed, number))) })
	}
	rng := rand.New(rand.NewPCG(seed, 99))
	for range 4 {
		l.Pass(time.Duration(rng.IntN(8000)) * time.Millisecond)
		if victim := l.Node(1 + rng.Int32N(3)); rng.IntN(2) == 0 {
			victim.Kill(crashfs.DropAll, true)
		} else {
			l.Must(victim.Stop())
		}
		l.Pass(time.Duration(rng.IntN(3000)) * time.Millisecond)
		l.Mend()
	}
	for end := time.Now().Add(10 * time.Minute); time.Now().Before(end) && !l.isEmpty(); {
		l.Pass(2 * time.Second)
	}
	stop()
	workers.Wait()
	l.client.Close()
	l.check(names)
}

func (l *outcomesLoad) isEmpty() bool {
	var counts struct{ Ready, Locked, Delayed, Dying int }
	status, _ := l.client.Call(l.T.Context(), 1, http.MethodGet, "/v1/queues/q", nil, &counts)
	return status == http.StatusOK && counts.Ready+counts.Locked+counts.Delayed+counts.Dying == 0
}

// post reports whether a random node has confirmed a request.
func (l *outcomesLoad) post(rng *rand.Rand, path, body string) bool {
	ctx, cancel := context.WithTimeout(l.T.Context(), 20*time.Second)
	defer cancel()
	status, err := l.client.Call(ctx, 1+rng.Int32N(3), http.MethodPost, "/v1/"+path, []byte(body), nil)
	return err == nil && status == http.StatusOK
}

func (l *outcomesLoad) work(ctx context.Context, rng *rand.Rand) {
	for ctx.Err() == nil {
		id := strconv.FormatUint(rng.Uint64(), 36)
		taking, cancel := context.WithTimeout(ctx, 10*time.Second)
		var a answer
		status, err := l.client.Call(taking, 1+rng.Int32N(3), http.MethodPost, "/v1/queues/q/take?wait=2s&visibility="+outcomesVisibility.String(), nil, &a,
			"Fanfold-Isolation", "true", "Fanfold-Take-Id", id)
		cancel()
		responseLost := err != nil || status != http.StatusOK || len(a.Messages) > 0 && rng.IntN(10) == 0
		for responseLost && !l.post(rng, "queues/q/abandon", fmt.Sprintf(`{"take":%q}`, id)) {
			responseLost = wait.For(ctx, 200*time.Millisecond)
		}
		if !responseLost && len(a.Messages) > 0 && ctx.Err() == nil {
			l.try(rng, a.Messages[0])
		}
	}
}

// outcomeChoices favours lost workers, so that some jobs are isolated.
var outcomeChoices = []queuewire.Outcome{
	queuewire.OutcomeSucceeded, queuewire.OutcomeCancelled, queuewire.OutcomeRejected, queuewire.OutcomeFailed, queuewire.OutcomeFailed,
	queuewire.OutcomeTimedOut, queuewire.OutcomeSnoozed, queuewire.OutcomeInterrupted, queuewire.OutcomeNotStarted,
	queuewire.OutcomeWorkerLost, queuewire.OutcomeWorkerLost, queuewire.OutcomeWorkerLost, queuewire.OutcomeWorkerLost, queuewire.OutcomeWorkerLost,
}

func (l *outcomesLoad) try(rng *rand.Rand, j job) {
	t := &history.Try{Attempt: j.Attempt, Alone: j.RunAlone, Outcome: outcomeChoices[rng.IntN(len(outcomeChoices))]}
	l.mu.Lock()
	l.tries[j.Job] = append(l.tries[j.Job], t)
	l.mu.Unlock()
	settle := func(verb, more string) bool {
		return l.post(rng, "queues/q/"+verb, fmt.Sprintf(`{"receipts":[%q]%s}`, j.Receipt, more))
	}
	if j.RunAlone && !settle("extend", `,"alone":true,"visibility":"4s"`) {
		t.Outcome = queuewire.OutcomeWorkerLost
		return
	}
	if t.Outcome == queuewire.OutcomeInterrupted && rng.IntN(2) == 0 { // it is killed during its shutdown
		t.Certain = settle("extend", `,"shutting_down":true,"visibility":"1s"`)
		return
	}
	t.Certain = l.end(t.Outcome, settle, func() bool { return l.post(rng, "jobs/"+j.Job+"/cancel?running=true", "") })
}

// end brings an outcome about, and reports whether that is confirmed.
func (l *outcomesLoad) end(o queuewire.Outcome, settle func(verb, more string) bool, cancel func() bool) bool {
	switch o {
	case queuewire.OutcomeSucceeded:
		return settle("ack", "")
	case queuewire.OutcomeCancelled:
		return cancel() && settle("nack", "")
	case queuewire.OutcomeRejected:
		return settle("reject", "")
	case queuewire.OutcomeFailed:
		return settle("nack", `,"error":{"type":"Failure"}`)
	case queuewire.OutcomeTimedOut:
		return l.hang(settle)
	case queuewire.OutcomeSnoozed:
		return settle("snooze", `,"delay":"500ms"`)
	case queuewire.OutcomeInterrupted:
		return settle("nack", `,"interrupted":true`)
	case queuewire.OutcomeNotStarted:
		return settle("nack", `,"not_started":true`)
	default:
		return true
	}
}

// hang keeps a job for far longer than it may run, because its clock stops during failovers.
func (l *outcomesLoad) hang(settle func(verb, more string) bool) bool {
	if !settle("extend", `,"visibility":"2m"`) {
		return false
	}
	l.Pass(time.Minute)
	return settle("nack", "")
}

func (l *outcomesLoad) check(names []string) {
	var jobs []history.JobOutcomes
	seen := map[string]int{}
	for i, name := range names {
		j := history.JobOutcomes{Job: history.Value(i + 1)}
		for _, t := range l.tries[name] {
			j.Tries = append(j.Tries, *t)
			seen[t.Outcome.String()]++
		}
		if h := l.history(1, name); len(h.Attempts) > 0 {
			j.Dead = &h
		}
		jobs = append(jobs, j)
	}
	l.T.Logf("outcomes: %v", seen)
	for _, anomaly := range history.CheckOutcomes("q", outcomesLimit, jobs) {
		l.T.Error(anomaly)
	}
}
