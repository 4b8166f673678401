//go:build ci || processes

package gateways_test

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// hangsOnce makes the first request for each job whose value begins with "slow" hang.
func (r *pushRig) hangsOnce(q pushed, _ http.Header) int {
	if strings.HasPrefix(q.body, "slow") && len(r.requestsFor(q.body)) == 1 {
		<-q.Context().Done()
	}
	return http.StatusOK
}

func (r *pushRig) crashPusher() {
	r.Node(r.describe().Push.Node).Kill(crashfs.DropAll, false)
	r.Must(errors.Join(r.Start(), r.AwaitHealthy(r.T.Context())))
}

func (r *pushRig) restartPusher() { r.restart(r.describe().Push.Node) }

// fillSlots gives both slots of the queue to hanging requests, and puts a job behind each of their keys.
func (r *pushRig) fillSlots() {
	r.serve(r.hangsOnce)
	r.publishWithKey("a", "slow a", 1)
	r.publishWithKey("b", "slow b", 1)
	r.Pass(2 * time.Second)
	r.publishWithKey("a", "next", 1)
	r.publishWithKey("b", "next", 1)
	r.publishWithKey("c", "other", 10)
}

func (r *pushRig) wantRequests(when string, want map[string]int) {
	r.T.Helper()
	for body, n := range want {
		if got := len(r.requestsFor(body)); got != n {
			r.T.Errorf("%s, %q has had %d requests, want %d", when, body, got, n)
		}
	}
}

func TestCutOffJobsGiveUpTheirSlotsAndKeepTheirKeys(t *testing.T) {
	for name, c := range map[string]struct {
		nodes    int
		settings string
		cut      func(*pushRig)
		dead     int64
	}{
		"crash of the only node":    {1, `,"order_by_key":true`, (*pushRig).crashPusher, 0},
		"crash in a cluster":        {3, `,"order_by_key":true,"partitions":3`, (*pushRig).crashPusher, 0},
		"crash, key concurrency":    {3, `,"key_concurrency":1`, (*pushRig).crashPusher, 0},
		"crash in the last attempt": {1, `,"order_by_key":true,"max_deliveries":1`, (*pushRig).crashPusher, 2},
		"restart counts no attempt": {3, `,"order_by_key":true,"max_deliveries":1`, (*pushRig).restartPusher, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withPush(t, c.nodes, `,"concurrency":2`+c.settings, func(r *pushRig) {
				r.fillSlots()
				timeoutEnds := r.requests()[0].at.Add(5 * time.Minute)
				c.cut(r)
				r.Pass(30 * time.Second)
				r.wantRequests("after 30 s", map[string]int{"other": 10})
				s := r.describe()
				explained := slices.ContainsFunc(s.Advice, func(line string) bool {
					return strings.Contains(line, "2 jobs were cut off") && strings.Contains(line, "fanfold queue resume jobs")
				})
				if s.CutOff == nil || *s.CutOff != 2 || !explained || !strings.Contains(s.Status(), "requests cut off") {
					t.Errorf("the queue has %v cut-off jobs, and the advice %q", s.CutOff, s.Advice)
				}
				r.Pass(time.Until(timeoutEnds))
				r.wantRequests("at the push timeout", map[string]int{"slow a": 1, "slow b": 1, "next": 0})
				r.drain(c.dead)
				r.wantRequests("in the end", map[string]int{"slow a": 2 - int(c.dead/2), "next": 2, "other": 10})
			})
		})
	}
}

func (r *pushRig) wantResumeToSay(text string) {
	r.T.Helper()
	if notes := r.put(`"configs":{"fanfold.paused":"false"}`).Notes; !strings.Contains(strings.Join(notes, "; "), text) {
		r.T.Errorf("the resume reports %q, want %q", notes, text)
	}
}

func TestResumeEndsTheWaitOfCutOffJobs(t *testing.T) {
	withPush(t, 3, `,"concurrency":2,"order_by_key":true,"backoff":"10m"`, func(r *pushRig) {
		r.fillSlots()
		r.wantResumeToSay("nothing changes for 2 locked jobs")
		r.setPaused(true)
		r.crashPusher()
		r.Pass(time.Minute)
		r.wantResumeToSay("the wait for the push timeout continues")
		r.Pass(3 * time.Second)
		r.wantRequests("after the end of the pause", map[string]int{"slow a": 1, "slow b": 1, "next": 0})
		r.wantResumeToSay("the wait has ended for 2 jobs")
		r.Pass(3 * time.Second)
		r.wantRequests("after the resume", map[string]int{"slow a": 2, "slow b": 2, "next": 2})
		if s := r.describe(); s.CutOff != nil || len(s.Advice) > 0 {
			t.Errorf("the queue has %v cut-off jobs, and the advice %q", s.CutOff, s.Advice)
		}
	})
}

func TestOpenRequestsAreNeverCutOff(t *testing.T) {
	withPush(t, 3, `,"concurrency":2,"order_by_key":true`, func(r *pushRig) {
		r.fillSlots()
		r.Pass(2 * time.Minute)
		r.setPaused(false)
		r.Pass(time.Minute)
		r.wantRequests("while they are open", map[string]int{"slow a": 1, "slow b": 1, "other": 0})
	})
}

func TestCancelledPushGivesUpItsSlotAndKeepsItsKey(t *testing.T) {
	withPush(t, 1, `,"concurrency":1,"order_by_key":true,"partitions":1`, func(r *pushRig) {
		r.serve(r.hangsOnce)
		r.publishWithKey("a", "slow a", 1)
		r.publishWithKey("a", "next", 1)
		r.publishWithKey("c", "other", 3)
		r.Pass(2 * time.Second)
		r.call(http.MethodPost, "jobs/jobs:0:0/cancel?running=true", "", &struct{}{})
		r.Pass(30 * time.Second)
		r.wantRequests("after 30 s", map[string]int{"other": 3, "next": 0})
		r.drain(0)
		r.wantRequests("in the end", map[string]int{"slow a": 1, "next": 1})
	})
}
