//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// wantDelayed checks the counts of q at every node.
func (s *apiRig) wantDelayed(delayed, retrying int) {
	s.T.Helper()
	for node := int32(1); node <= 3; node++ {
		var got struct{ Delayed, Retrying int }
		if _, err := s.client.Call(s.T.Context(), node, "GET", "/v1/queues/q", nil, &got); err != nil || got.Delayed != delayed || got.Retrying != retrying {
			s.T.Errorf("node %d counts %+v, %v; want %d delayed and %d retrying", node, got, err, delayed, retrying)
		}
	}
}

// wantJobs checks the number of jobs that a request has found or changed.
func (s *apiRig) wantJobs(request string, want number) answer {
	s.T.Helper()
	a := s.want(2, request, "", http.StatusOK)
	if a.Jobs != want {
		s.T.Errorf("%s: %d jobs, want %d", request, a.Jobs, want)
	}
	return a
}

func TestRetryNowChangesOnlyRetryingJobs(t *testing.T) {
	withAPI(t, 3, `{"partitions":1,"backoff":"1h"}`, func(s *apiRig) {
		fail := func(value, reason string) {
			s.settle(1, "nack", s.takeFrom("q", value)[0], `,"reason":"`+reason+`","error":{"type":"TypeError","message":"`+reason+`"}`, http.StatusOK)
		}
		s.publish(1, "delay=2h", "scheduled")
		s.publish(1, "", "snoozed")
		fail("snoozed", "busy")
		s.job("POST q:0:1/run", "", "ready")
		s.settle(1, "snooze", s.takeFrom("q", "snoozed")[0], `,"delay":"1h"`, http.StatusOK)
		for _, name := range []string{"ada", "bob", "cy"} {
			s.publish(1, "header=fanfold.task:mail_"+name+"&key="+name, name)
			fail(name, "Timeout for "+name)
		}
		s.wantDelayed(5, 3)
		for query, want := range map[string]number{
			"state=retrying": 3, "state=delayed": 5, "q=error:timeout": 3, "q=error:busy": 1, "q=error:busy&state=retrying": 0,
			"q=task:mail_bob": 1, "q=task:mail": 0, "q=error:TypeError&state=retrying": 3,
		} {
			s.wantJobs("GET /v1/queues/q/jobs?"+query, want)
		}
		for query, want := range map[string]number{"": 3, "&key=bob": 1, "&reason=typeerror": 3, "&reason=FOR+CY": 1, "&q=value:ada": 1, "&key=bob&q=ada": 0} {
			s.wantJobs("POST /v1/queues/q/retry-now?dry_run=true"+query, want)
		}
		s.want(3, "POST /v1/queues/q/retry-now?after=17", "", http.StatusBadRequest)

		// A job that fails again during the change keeps its new backoff.
		first := s.wantJobs("POST /v1/queues/q/retry-now?max=1", 1)
		fail("ada", "again")
		s.wantJobs(fmt.Sprint("POST /v1/queues/q/retry-now?after=", first.Next), 2)
		s.restart()
		s.wantDelayed(3, 1)
		s.take(3, "max=10", 2)
	})
}

// fail nacks the next n jobs for an hour.
func (q testQueue) fail(n int, reason string) {
	q.t.Helper()
	for receipts := range slices.Chunk(q.take(n), queueapi.MaxBatch) {
		q.release(receipts, reason)
	}
}

func (q testQueue) release(receipts []string, reason string) {
	q.t.Helper()
	_, err := q.n.Queues.Settle(q.t.Context(), superUser, q.Queue, receipts, queueapi.Outcome{Verdict: queueapi.Release, Time: time.Hour, Reason: reason})
	must(q.t, err)
}

// Alternating errors give each job a run of its own, so the state is paged out and needs several requests.
func TestManyRetryingJobs(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.queueCalled("many")
	const all = 5000
	for range all / 100 {
		q.publish(100)
		var halves [2][]string
		for i, receipt := range q.take(100) {
			halves[i%2] = append(halves[i%2], receipt)
		}
		q.release(halves[0], "timeout")
		q.release(halves[1], "declined")
	}
	found := 0
	for find := (queuewire.FindJobs{Queue: q.Queue, Filter: "error:declined"}); ; {
		page, err := site.Queues.FindJobs(t.Context(), superUser, find)
		must(t, err)
		found += len(page.Jobs)
		if page.Next == "" {
			break
		}
		find.After = page.Next
	}
	retry := steps.RetryNow{Queue: q.Queue, Reason: "timeout"}
	retried, err := retry.Run(t.Context(), jobs.StepsOf(site.Queues.Cluster(t.Context(), superUser), 0))
	must(t, err)
	if n := q.counts(); found != all/2 || retried.Jobs != all/2 || !retried.Complete || n.Ready != all/2 || n.Retrying != all/2 {
		t.Errorf("found %d, retried %+v, and left %+v; want half of %d each", found, retried, n, all)
	}
}

func TestRetryingTab(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("mail"), site.browser("admin")
	q.publish(14)
	for i := range 10 {
		q.fail(1, fmt.Sprintf("Timeout: user%d did not respond", i))
	}
	q.fail(2, "<b>Declined</b>")
	q.fail(1, strings.Repeat("long ", 70)+"needle"+strings.Repeat(" long", 70))
	q.reject(1, "no such card")

	tab := b.get(q.path("/jobs", "state", "retrying")).want(200, "13 of 13 jobs", "user3 did not respond", "Next attempt", "!<b>Declined")
	frequent := b.get(tab.find(`data-live="(/jobs/errors[^"]*)"`)).want(200, "Of 13 retrying jobs", "&lt;b&gt;Declined", "!no such card")
	b.get(q.path("/jobs/errors", "state", "dead")).want(200, "no such card", "!Timeout")
	b.get(q.path("/jobs", "state", "retrying", "q", "error:needle")).want(200, "No retrying job matches", jobs.ShortenedNote)
	b.get(q.path("/jobs/search", "q", "error:needle")).want(200, jobs.ShortenedNote)
	b.get(q.path("/jobs/search", "q", "error:needle key:nobody")).want(200, "!"+jobs.ShortenedNote)

	counter := site.user("counter", "describe topic mail", "describe group mail")
	counter.get(q.path("/jobs/errors", "state", "retrying")).want(403, "!Timeout")

	timeouts := b.get(frequent.find(`>10</td><td><a class="mono" href="([^"]*)">Timeout: \* did not respond`)).want(200, "10 found")
	b.agree(b.get(timeouts.dialogOf("retry-all")).want(200, "Run 10 retrying jobs")).want(200, "10 jobs retried.")
	q.wantReady(10)
}

func TestWorkerSeesThatItsJobIsDead(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.queueCalled("photos")
	q.publish(2)
	_, err := site.Queues.Settle(t.Context(), superUser, q.Queue, q.take(1), queueapi.Outcome{Verdict: queueapi.Ack})
	must(t, err)
	q.reject(1, "not a photo")
	b := site.user("worker", "read topic photos", "read group photos")
	b.get("/job?name=photos:0:0").want(200, ">finished<", "!may be dead")
	b.get("/job?name=photos:0:1").want(200, ">dead<", "not a photo", ">rejected<", "!dlq.photos")

	worker := queueapi.Caller{Principal: principal.User("worker"), Listener: "test"}
	found, err := site.Queues.FindJobs(t.Context(), worker, queuewire.FindJobs{Queue: q.Queue})
	must(t, err)
	if len(found.Jobs) != 2 || found.Jobs[0].State != queuewire.Dead || found.Jobs[0].DeadLetter != nil {
		t.Errorf("a search finds %+v", found.Jobs)
	}
	if _, err := site.Queues.RetryNow(t.Context(), worker, steps.RetryNow{Queue: q.Queue}); err == nil {
		t.Error("a worker may end backoffs")
	}
}
