//go:build ci || processes

package gateways_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// publishWithKey publishes a value several times. The key may be empty.
func (r *pushRig) publishWithKey(key, value string, count int) {
	if key != "" {
		key = "?key=" + key
	}
	for range count {
		r.call(http.MethodPost, "topics/jobs/messages"+key, value, &struct{}{})
	}
}

func (r *pushRig) requestsFor(body string) []pushed {
	return slices.DeleteFunc(r.requests(), func(q pushed) bool { return q.body != body })
}

func (r *pushRig) setPaused(paused bool) {
	r.put(fmt.Sprintf(`"configs":{"fanfold.paused":"%t"}`, paused))
}

func (r *pushRig) restart(node int32) {
	r.Node(node).Drain()
	r.Must(errors.Join(r.Node(node).Stop(), r.Start(), r.AwaitHealthy(r.T.Context())))
}

func TestLimitedJobsHoldUpNoOthers(t *testing.T) {
	for name, c := range map[string]struct{ settings, limitedKey, goodKey string }{
		"keys":                {"", "big", "small"},
		"no keys":             {"", "", ""},
		"fair":                {`,"fair":true`, "big", "small"},
		"ordered":             {`,"order_by_key":true`, "big", "small"},
		"a rate":              {`,"rate":"10/1s"`, "big", "small"},
		"a rate for each key": {`,"key_rate":"20/1s"`, "", ""},
		"one at a time":       {`,"concurrency":1`, "big", "small"},
	} {
		t.Run(name, func(t *testing.T) {
			withPush(t, 1, `,"max_deliveries":1`+c.settings, func(r *pushRig) {
				var limited atomic.Bool
				limited.Store(true)
				r.serve(func(q pushed, answer http.Header) int {
					if q.body == "good" || !limited.Load() {
						return http.StatusOK
					}
					answer.Set("Retry-After", "900")
					return http.StatusTooManyRequests
				})
				r.setPaused(true)
				r.publishWithKey(c.limitedKey, "limited", 120)
				r.publishWithKey(c.goodKey, "good", 30)
				r.setPaused(false)
				r.Pass(10 * time.Second)
				if name == "a rate" { // the first attempts of the limited jobs use 12 seconds of the rate
					r.Pass(12 * time.Second)
				}
				if n, s := len(r.requestsFor("good")), r.describe(); n != 30 || !strings.Contains(s.Push.Notice+s.Push.Problem, "429") {
					t.Errorf("%d of 30 good jobs were posted: %+v", n, s.Push)
				}
				limited.Store(false)
				began := time.Now()
				r.setPaused(false) // although it is not paused
				r.drain(0)
				if s := r.describe(); time.Since(began) > 25*time.Second || s.Push.Notice+s.Push.Problem != "" {
					t.Errorf("the others were done %v after the resume: %+v", time.Since(began), s.Push)
				}
			})
		})
	}
}

func TestFailuresWithoutOtherJobsCountAfterTheGracePeriod(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"order_by_key":true,"push_grace":"1m"`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int { return map[string]int{"good": 200, "crash": 502}[q.body] })
		r.publish("crash", "good")
		r.Pass(59 * time.Second)
		if slices.ContainsFunc(r.requests(), func(q pushed) bool { return q.body == "good" || q.Header.Get("Fanfold-Deliveries") != "1" }) {
			t.Error("a failure has counted too early")
		}
		r.drain(1)
	})
}

func TestHandlerSnoozesAJob(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":1`, func(r *pushRig) {
		r.serve(func(q pushed, answer http.Header) int {
			if len(r.requestsFor(q.body)) == 1 {
				answer.Set("Fanfold-Snooze", q.body)
			}
			return http.StatusOK
		})
		r.publish("30", "0.5m", "tomorrow")
		r.drain(1)
		for _, delay := range []string{"30", "0.5m"} {
			if got := r.requestsFor(delay); len(got) != 2 || got[1].at.Sub(got[0].at).Truncate(time.Second) != 30*time.Second {
				t.Errorf("the job that was snoozed for %s has not come once more after that time", delay)
			}
		}
	})
}

func TestGoneJobPausesTheQueueOnce(t *testing.T) {
	withPush(t, 1, `,"max_deliveries":2,"order_by_key":true`, func(r *pushRig) {
		r.serve(func(q pushed, _ http.Header) int { return map[string]int{"good": 200, "gone": 410}[q.body] })
		r.publish("gone", "good")
		r.Pass(2 * time.Second)
		r.restart(1)
		r.Pass(time.Second)
		if s := r.describe(); !s.Paused || !strings.Contains(s.Push.Problem, "410 Gone to job jobs:") {
			t.Fatalf("after a restart the queue is %+v", s.Push)
		}
		r.setPaused(false)
		r.drain(1)
		r.setPaused(true)
		if s := r.describe(); s.Push.Problem != "" {
			t.Errorf("a later pause has the reason %q", s.Push.Problem)
		}
		r.setPaused(false)
		r.publish("gone")
		r.Pass(2 * time.Second)
		if !r.describe().Paused {
			t.Error("another job has not paused the queue")
		}
	})
}

func TestJobThatWasCutOffWaitsForItsHandler(t *testing.T) {
	const takes = 70 * time.Second
	restart := func(r *pushRig) { r.restart(r.describe().Push.Node) }
	for name, c := range map[string]struct {
		settings string
		cut      func(*pushRig)
		requests int
	}{
		"restart, by key":             {`,"order_by_key":true,"max_deliveries":1`, restart, 3},
		"restart, by key concurrency": {`,"key_concurrency":1,"max_deliveries":1`, restart, 3},
		"crash": {`,"order_by_key":true`, func(r *pushRig) {
			r.Node(r.describe().Push.Node).Kill(crashfs.DropAll, false)
			r.Must(errors.Join(r.Start(), r.AwaitHealthy(r.T.Context())))
		}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			withPush(t, 3, `,"push_timeout":"75s"`+c.settings, func(r *pushRig) {
				r.serve(func(pushed, http.Header) int {
					if len(r.requests()) == 1 {
						r.Pass(takes) // whatever becomes of the request
					}
					return http.StatusOK
				})
				r.publish("one", "two")
				r.Pass(time.Second)
				c.cut(r)
				r.drain(0)
				if got := r.requests(); len(got) != c.requests || got[1].at.Sub(got[0].at) < takes {
					t.Errorf("there are %d requests, and the second came after %v", len(got), got[1].at.Sub(got[0].at))
				}
			})
		})
	}
}

func TestLibraryDeclaresAPush(t *testing.T) {
	withPush(t, 1, "", func(r *pushRig) {
		r.serve(accept)
		c, err := client.New(client.Config{Brokers: r.Addresses(), Options: []kgo.Opt{kgo.Dialer(r.ClientHost(2).Dialer())}})
		r.Must(err)
		defer c.Close()
		ctx := r.T.Context()
		r.Must(c.CreateQueue(ctx, "jobs", client.QueueOptions{PushURL: client.NoPush}))
		secret := "whsec_" + base64.StdEncoding.EncodeToString(make([]byte, 24))
		r.Must(c.CreateQueue(ctx, "jobs", client.QueueOptions{PushURL: r.url, PushSecret: secret, PushTimeout: time.Minute, PushGrace: time.Hour}))
		r.publish("one")
		r.drain(0)
		if push := r.describe().Push; !r.requests()[0].signedWith(secret) || push.TimeoutMillis != 60_000 {
			t.Errorf("the request has another secret, or the push is %+v", push)
		}
		for want, options := range map[string]client.QueueOptions{
			"push.allowed.hosts": {PushURL: "http://other.test"}, "no PushURL": {PushSecret: secret}, "PushTimeout": {PushURL: r.url, PushTimeout: 30},
		} {
			if err := c.CreateQueue(ctx, "other", options); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the error does not say %q: %v", want, err)
			}
		}
	})
}

func TestJobsThatWereLookedAtUseNoDeliveryAndNoRate(t *testing.T) {
	withAPI(t, 1, `{"partitions":1,"max_deliveries":1,"rate":"3/1h"}`, func(s *apiRig) {
		for range 5 {
			s.publish(1, "", "job")
		}
		for _, end := range []func(){func() { s.Pass(5 * time.Second) }, s.crash} {
			look := queueapi.Take{Max: 10, Wait: 20 * time.Second, Look: true}
			jobs, err := s.Node(1).Queues().Take(s.T.Context(), queueapi.Itself("test"), queueapi.Queue{Topic: "q", Group: "q"}, look)
			if err != nil || len(jobs) != 5 {
				s.T.Fatalf("a look has got %d jobs: %v", len(jobs), err)
			}
			s.Pass(time.Second)
			end()
		}
		if j := s.take(1, "wait=20s", 1)[0]; j.Deliveries != 1 || *s.state().Dead != 0 {
			s.T.Errorf("afterwards comes %+v", j)
		}
	})
}

func TestJobWaitsAfterAProxyHasGivenUp(t *testing.T) {
	withPush(t, 1, `,"push_timeout":"1m"`, func(r *pushRig) {
		r.serve(func(pushed, http.Header) int {
			if len(r.requests()) > 1 {
				return http.StatusOK
			}
			r.Pass(10 * time.Second)
			return http.StatusGatewayTimeout
		})
		r.publish("one")
		r.drain(0)
		if got := r.requests(); got[1].at.Sub(got[0].at) < 59*time.Second {
			t.Errorf("it was posted again after %v", got[1].at.Sub(got[0].at))
		}
	})
}
