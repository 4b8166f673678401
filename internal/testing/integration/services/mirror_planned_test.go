//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func (r *mirrorRig) holdSource() { must(r.t, backup.Hold(r.t.Context(), r.source.Client)) }

func TestPromotionWaitsForOpenPushes(t *testing.T) {
	for name, stop := range map[string]func(*mirrorRig){"hold": (*mirrorRig).holdSource, "pause": func(r *mirrorRig) { pauseIn(r.source, "hooks") }} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				createHooks(r.source)
				h := serveHooks(r.source, false)
				r.run(r.config())
				h.Pass(15 * time.Second)
				h.send("slow", 3)
				h.Pass(3 * time.Second)
				stop(r)
				promoted, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
				must(t, err)
				if jobs := promoted[1].Queues[0].Jobs; jobs != 0 {
					t.Errorf("%d jobs run again", jobs)
				}
			})
		})
	}
}

func TestPromotionMovesHeldSNSDeliveries(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		r.holdSource()
		d := &apply.Definitions{Confirmed: true}
		declareIn(r.source, "sns_topics: [{name: news}]")
		d.File.Add(&declared.Subscription{Topic: "news", URL: "http://127.0.0.1:21999/"})
		_, err := apply.Adopt(t.Context(), r.source.Client, d, false)
		must(t, err)
		must(t, write(r.source.Client, t, r.check().Topics[0].Topic, 0, "pending"))
		r.copyAll()
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{DryRun: true}, "*")
		must(t, err)
		if promoted[0].Queues[0].Jobs != 1 {
			t.Errorf("promoted: %+v", promoted)
		}
	})
}

func TestOnlyAPlannedPromotionPublishesHeldTicks(t *testing.T) {
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprint("force=", force), func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				declareIn(r.source, "queues: [{name: jobs}]\nschedules: [{name: tick, topic: jobs, every: 4s, missed: all, value: x}]")
				r.source.Pass(10 * time.Second)
				r.holdSource()
				r.copyAll()
				_, err := r.promote(r.config(), mirror.PromoteOptions{Force: force}, "*")
				must(t, err)
				r.target.Pass(10 * time.Second)
				var ticks []time.Time
				unbroken := true
				for i, job := range r.target.Read("jobs") {
					at, err := time.Parse(time.RFC3339, string(job.Headers[2].Value))
					must(t, err)
					ticks = append(ticks, at)
					unbroken = unbroken && at.Sub(ticks[0]) == time.Duration(i)*4*time.Second
				}
				if len(ticks) < 4 || unbroken == force {
					t.Errorf("the ticks are %v", ticks)
				}
			})
		})
	}
}

func TestPromotionRefusedForATTLChangesNothing(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		const policy = "policies: [{name: keep, pattern: '^work', definition: {message-ttl: %d}}]"
		declareIn(r.source, fmt.Sprintf(policy, 86_400_000))
		declareIn(r.target, fmt.Sprintf(policy, 1000))
		declareIn(r.source, "amqp_queues: [{name: work}]\nqueues: [{name: jobs}]\nschedules: [{name: tick, topic: jobs, every: 24h, value: x}]")
		must(t, write(r.source.Client, t, "work", 0, "waiting"))
		r.copyAll()
		before := definitionsIn(r.target)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		wantError(t, err, "time to live is shorter here")
		if after := definitionsIn(r.target); after != before {
			t.Errorf("the standby now has:\n%s", after)
		}
		declareIn(r.target, "policies: [{name: keep, absent: true}]")
		_, err = r.promote(r.config(), mirror.PromoteOptions{}, "*")
		must(t, err)
	})
}

func TestCountsAfterAReversalExcludeTheGap(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/orders", `{"partitions":1}`)
		r.failOver()
		back := r.swapped()
		finishOrders(back.source, "a", "b")
		removes, err := admin.WouldRemove(t.Context(), back.source.Client, queuewire.Preview{Topic: "orders", TopicConfigs: map[string]*string{"cleanup.policy": new("compact")}})
		must(t, err)
		if removes == nil || removes.Records != 2 {
			t.Errorf("the preview counts %+v", removes)
		}

		back.reverse()
		must(t, deleteBefore(back.source, "orders", 0, 1e9+1))
		_, err = back.promote(back.config(), mirror.PromoteOptions{DryRun: true}, "orders")
		wantError(t, err, "is 1 record behind")

		cfg := back.config()
		cfg.Source = nil
		promoted, err := back.promote(cfg, mirror.PromoteOptions{Force: true, DryRun: true}, "orders")
		must(t, err)
		if !promoted[0].NeverSeen || !promoted[0].NeverComplete {
			t.Errorf("a mirror that has never copied is described as %+v", promoted[0])
		}
	})
}

func TestPromotedScheduleWaitsForItsCopiedJob(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, "queues: [{name: jobs}]\nschedules: [{name: tick, topic: jobs, every: 4s, overlap: skip, value: x}]")
		r.source.Pass(10 * time.Second)
		r.holdSource()
		r.copyAll()
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		must(t, err)
		for want := 1; want <= 2; want++ {
			r.target.Pass(10 * time.Second)
			if got := len(r.target.Read("jobs")); got != want {
				t.Fatalf("the schedule has published %d jobs, want %d", got, want)
			}
			settleNext(r.target, "ack", "")
		}
	})
}

// The copy has none of the source's retry tokens.
func TestPromotedTopicRefusesARepeatOfAnEarlierPublish(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		publish := func(to *simrig.Rig, query string, want int) {
			t.Helper()
			api := to.NewHTTPClient(2)
			defer api.Close()
			var response httpwire.Answer
			status, err := api.Call(t.Context(), 1, http.MethodPost, "/v1/topics/jobs/messages"+query, []byte("a"), &response, "Fanfold-Retry-Token", "0123456789abcdef.0")
			if err != nil || status != want {
				t.Errorf("publish%s: status %d, %v, %+v; want %d", query, status, err, response, want)
			}
		}
		r.source.CreateTopic("jobs", 1)
		r.run(r.config())
		began := time.Now()
		publish(r.source, "", http.StatusOK)
		r.awaitSame("jobs", 1)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		must(t, err)
		r.target.Pass(10 * time.Second)
		publish(r.target, fmt.Sprintf("?repeat=%dms", time.Since(began).Milliseconds()), http.StatusConflict)
		publish(r.target, "?repeat=1s", http.StatusOK)
	})
}
