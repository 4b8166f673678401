//go:build ci || processes

package services_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// clockRig is a cluster with one of each thing that ends after two hours: jobs with a time to live, delays,
// a deduplication id, records, and a committed offset.
type clockRig struct {
	*simrig.Rig
	published int // to each topic
}

func withClocks(t *testing.T, nodes int, test func(*clockRig)) {
	t.Parallel()
	cfg := simtest.Config{
		Seed: longtest.Seed(t), Nodes: nodes, HTTP: true, Metrics: true, Network: simnet.Config{MaxDelay: 2 * time.Millisecond},
		Static: map[string]string{
			"log.cleaner.backoff.ms": "60000", "log.retention.check.interval.ms": "2000",
			"offsets.retention.minutes": "120", "offsets.retention.check.interval.ms": "2000",
		},
	}
	simrig.Run(t, cfg, func(rig *simrig.Rig) {
		r := &clockRig{Rig: rig}
		r.Client = r.Connect(kgo.DisableIdempotentWrite())
		r.Call(http.MethodPut, "queues/expiring", `{"partitions":1,"ttl":"2h","on_expiry":"drop","ttl_headers":true}`)
		r.Call(http.MethodPut, "queues/delayed", `{"partitions":1}`)
		r.Call(http.MethodPut, "queues/unique", `{"partitions":1,"dedup_window":"2h"}`)
		r.CreateTopic("records", 1, "retention.ms=7200000", "message.timestamp.type=LogAppendTime")
		r.publishToAll(r.Node(1))
		var offsets kadm.Offsets
		offsets.AddOffset("records", 0, 1, -1)
		r.Must(kadm.NewClient(r.Client.Client).CommitAllOffsets(r.T.Context(), "readers", offsets))
		test(r)
	})
}

func (r *clockRig) post(n *simtest.Node, path string) (response httpwire.Answer) {
	r.T.Helper()
	api := r.NewHTTPClient(2)
	defer api.Close()
	var body []byte
	if strings.HasPrefix(path, "topics/") {
		body = []byte("job")
	}
	if status, err := api.Call(r.T.Context(), n.ID, http.MethodPost, "/v1/"+path, body, &response); err != nil || status > 299 {
		r.T.Fatalf("POST %s at node %d: %d, %v, %+v", path, n.ID, status, err, response)
	}
	return response
}

func (r *clockRig) wantRefusal(n *simtest.Node, why string) {
	r.T.Helper()
	results, err := n.Queues().Publish(r.T.Context(), queueapi.Itself(""), "expiring", []queueapi.Message{{}})
	r.Must(err)
	if !results[0].NotStored() || !strings.Contains(results[0].Err.Error(), why) {
		r.T.Errorf("the publish has the result %+v, want %q", results[0], why)
	}
}

func (r *clockRig) publishToAll(n *simtest.Node) {
	r.T.Helper()
	for _, path := range []string{"expiring/messages", "delayed/messages?delay=2h", "unique/messages?id=same", "records/messages"} {
		r.post(n, "topics/"+path)
	}
	r.published++
}

// remaining takes the ready jobs, and describes what the cluster still had.
func (r *clockRig) remaining() string {
	offsets, err := kadm.NewClient(r.Client.Client).FetchOffsets(r.T.Context(), "readers")
	if err != nil && !strings.Contains(err.Error(), "GROUP_ID_NOT_FOUND") {
		r.T.Fatal(err)
	}
	ready := func(queue string) int { return len(strings.Fields(r.Take(queue))) }
	return fmt.Sprintf("expiring=%d delayed=%d unique=%d records=%d offsets=%d", ready("expiring"), ready("delayed"), ready("unique"), len(r.Read("records")), len(offsets))
}

func (r *clockRig) wantRemaining(want string) {
	r.T.Helper()
	if got := r.remaining(); got != want {
		r.T.Errorf("the cluster has %s, want %s", got, want)
	}
}

func (r *clockRig) wantNothingEnded() {
	r.T.Helper()
	r.wantRemaining(fmt.Sprintf("expiring=%d delayed=0 unique=1 records=%[1]d offsets=1", r.published))
}

// One node at a time has a wrong clock, while it or another node restarts. Nothing is removed or runs early.
func TestSingleWrongClocks(t *testing.T) {
	withClocks(t, 3, func(r *clockRig) {
		rng := rand.New(rand.NewPCG(longtest.Seed(r.T), 0))
		for round := range int32(longtest.Size(r.T, 8, 14, 120)) {
			wrong := r.Node(1 + round%3)
			step := []time.Duration{3 * time.Hour, 8 * day, 3650 * day}[rng.IntN(3)]
			if round%2 == 1 {
				step = -step
			}
			wrong.StepClock(step)
			r.publishToAll(wrong) // before any comparison
			r.Pass(8 * time.Second)
			if round >= 6 { // the first rounds move no leader, so each leader is once ahead and once behind
				r.Node(1+rng.Int32N(3)).Kill(crashfs.DropAll, true)
				r.Pass(time.Duration(rng.IntN(6)) * time.Second)
				r.Mend()
				r.Pass(8 * time.Second)
			}
			r.publishToAll(wrong)
			if skew := time.Duration(r.Gauge("fanfold_clock_skew_seconds") * float64(time.Second)); (skew - step).Abs() > time.Second {
				r.T.Errorf("the metric shows a skew of %v, want %v", skew, step)
			}
			wrong.StepClock(-step)
			r.Pass(time.Second)
		}
		for _, record := range r.Read("records") {
			if age := time.Since(record.Timestamp); age < 0 || age > 2*time.Hour {
				r.T.Errorf("record %d has the timestamp %v", record.Offset, record.Timestamp)
			}
		}
		r.wantNothingEnded()
	})
}

func TestCorrectedClockIsOnlyARisk(t *testing.T) {
	withClocks(t, 3, func(r *clockRig) {
		r.Node(2).StepClock(-3 * time.Hour)
		r.Pass(2 * time.Second)
		s, err := admin.CheckCluster(r.T.Context(), r.Client)
		r.Must(err)
		if !s.Well || s.Safe || len(s.Risks) != 1 || !strings.Contains(s.Risks[0].What, "is 3h0m behind") {
			r.T.Errorf("the status has %+v", s.Findings)
		}
		for id := range r.Nodes {
			if verdict, err := admin.CheckStop(r.T.Context(), r.Client, id+1); err != nil || !verdict.Safe {
				r.T.Errorf("can-stop %d: %+v, %v", id+1, verdict, err)
			}
		}
		r.Node(2).StepClock(3 * time.Hour)
		r.Pass(2 * time.Second)
		if s, err = admin.CheckCluster(r.T.Context(), r.Client); err != nil || !s.Safe {
			r.T.Errorf("after the correction: %+v, %v", s, err)
		}
	})
}

// After a power failure only two nodes start, and nobody can tell which of their clocks is right.
func TestStartWithDisputedClocks(t *testing.T) {
	for _, step := range []time.Duration{8 * day, -8 * day} {
		t.Run(step.String(), func(t *testing.T) {
			withClocks(t, 3, func(r *clockRig) {
				for id := range r.Nodes {
					r.Node(id+1).Kill(crashfs.DropAll, true)
				}
				r.Node(1).StepClock(step)
				r.Must(r.Node(1).Start())
				r.Must(r.Node(2).Start())
				r.Pass(30 * time.Second)
				r.wantRefusal(r.Node(1), "cannot confirm the time")
				if early := r.post(r.Node(1), "queues/delayed/take?wait=5s").Messages; len(early) > 0 {
					r.T.Errorf("a delayed job ran early: %+v", early)
				}
				r.Mend()
				r.Pass(10 * time.Second)
				r.wantNothingEnded()
			})
		})
	}
}

// The nodes start together, and no two of their clocks agree.
func TestStartWithClocksSecondsApart(t *testing.T) {
	const apart = 8 * time.Second
	for _, nodes := range []int{2, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			withClocks(t, nodes, func(r *clockRig) {
				r.Call(http.MethodPut, "queues/brief", `{"partitions":1,"ttl":"5s","on_expiry":"drop"}`)
				r.Call(http.MethodPut, "queues/ticks", `{"partitions":1}`)
				r.CreateTopic("short", 1, "retention.ms=3000")
				for id := range r.Nodes {
					r.Node(id+1).Kill(crashfs.DropAll, true)
					r.Node(id + 1).StepClock(time.Duration(id) * apart)
				}
				r.Mend()
				r.Pass(10 * time.Second)
				_, err := r.Node(1).Queues().Schedules(r.T.Context(), queueapi.Itself("test"), queuewire.ScheduleCall{
					Action: queuewire.CreateSchedule, Name: "often", Rules: queuewire.ScheduleRules{Topic: "ticks", Every: "10s"},
				})
				r.Must(err)
				for id := range r.Nodes {
					r.post(r.Node(id+1), "topics/brief/messages")
				}
				r.post(r.Node(1), "topics/short/messages")
				r.WantJobs("brief", strings.Repeat("job:1 ", nodes)) // none has expired early
				r.post(r.Node(1), "topics/brief/messages")
				r.Pass(time.Minute)

				r.WantJobs("brief", "")
				if ticks := len(r.Read("ticks")); ticks < 5 {
					r.T.Errorf("the schedule has fired %d times in a minute", ticks)
				}
				if len(r.Read("short")) > 0 || r.Gauge("fanfold_clock_deletions_postponed") != 0 {
					r.T.Error("retention is postponed")
				}
				r.wantNothingEnded()
				if skew := r.Gauge("fanfold_clock_skew_seconds"); skew < apart.Seconds() {
					r.T.Errorf("the metric shows a skew of %v", skew)
				}
				s, err := admin.CheckCluster(r.T.Context(), r.Client)
				r.Must(err)
				want := fmt.Sprintf("by %v, and no majority of the nodes agrees on the time, so delayed jobs", time.Duration(nodes-1)*apart)
				if !s.Well || !strings.Contains(fmt.Sprintf("%+v", s.Risks), want) {
					r.T.Errorf("the status has %+v", s.Findings)
				}
			})
		})
	}
}

func TestJumpOfAllClocksTakesEffect(t *testing.T) {
	withClocks(t, 3, func(r *clockRig) {
		for id := range r.Nodes {
			r.Node(id + 1).StepClock(3 * time.Hour)
		}
		r.post(r.Node(r.LeaderOf("expiring").ID%3+1), "topics/expiring/messages") // before any comparison
		r.Pass(10 * time.Second)
		r.wantRemaining("expiring=1 delayed=1 unique=1 records=0 offsets=0")
	})
}

// A node has missed three hours with both of its clocks, and had assigned a timestamp before it could notice.
func TestPublishAtAPausedMachine(t *testing.T) {
	withClocks(t, 3, func(r *clockRig) {
		paused := r.Node(r.LeaderOf("expiring").ID%3 + 1)
		for id := range r.Nodes {
			if other := r.Node(id + 1); other != paused {
				r.Net.Slow(r.Net.Host(int(paused.ID)), r.Net.Host(int(other.ID)), 200*time.Millisecond)
				other.StepClock(3 * time.Hour)
			}
		}
		r.LeaderOf("expiring").Local().Clock().CompareSoon()
		r.Pass(100 * time.Millisecond) // the job is stamped before this node's comparison ends, and arrives after the leader's
		r.wantRefusal(paused, "differs from the leader's by 3h")
	})
}

func TestSingleNodeWhoseClockIsSetBackInTime(t *testing.T) {
	withClocks(t, 1, func(r *clockRig) {
		r.Node(1).StepClock(8 * day)
		r.Pass(time.Minute)
		r.WantJobs("delayed", "job:1 ")
		r.Node(1).StepClock(-8 * day)
		r.publishToAll(r.Node(1))
		r.wantNothingEnded()
	})
}

func TestSingleNodeAfterSleep(t *testing.T) {
	withClocks(t, 1, func(r *clockRig) {
		const slept = 8 * time.Hour
		r.Call(http.MethodPut, "queues/brief", `{"partitions":1,"ttl":"1s","on_expiry":"drop"}`)
		r.post(r.Node(1), "topics/brief/messages")
		r.CreateTopic("short", 1, "retention.ms=3000")
		r.post(r.Node(1), "topics/short/messages")
		r.Node(1).StepClock(slept)
		first := &kgo.Record{Topic: "brief", Timestamp: time.Now().Add(slept + time.Second)}
		r.Must(r.Client.ProduceSync(r.T.Context(), first).FirstErr())
		r.Pass(10 * time.Second)
		r.WantJobs("brief", "") // both jobs are old enough without the jump
		r.WantJobs("delayed", "job:1 ")
		if len(r.Read("records")) != 1 || r.Gauge("fanfold_clock_deletions_postponed") != 1 {
			r.T.Error("retention was not postponed")
		}
		if len(r.Read("short")) > 0 {
			r.T.Error("a record is kept that is too old even without the jump")
		}
		r.Pass(clock.Postponement)
		r.wantRemaining("expiring=0 delayed=0 unique=1 records=0 offsets=0")
	})
}
