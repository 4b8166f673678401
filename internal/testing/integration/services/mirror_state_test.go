//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// settleNext takes the next job of the jobs queue, and acknowledges it with a verb and further JSON fields.
func settleNext(r *simrig.Rig, verb, fields string) {
	receipt := r.Call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
	r.Call(http.MethodPost, "queues/jobs/"+verb, fmt.Sprintf(`{"receipts":[%q]%s}`, receipt, fields))
}

// holdBack keeps a mirror from copying the later records of a topic, by leaving a transaction open.
func holdBack(r *simrig.Rig, topic string) {
	producer := r.Connect(kgo.TransactionalID("holds "+topic), kgo.TransactionTimeout(10*time.Minute))
	r.Must(producer.BeginTransaction())
	r.Must(write(producer, r.T, topic, 0, "open"))
}

func TestFailoverKeepsTheStateOfEachJob(t *testing.T) {
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"max_deliveries":2,"backoff":"0"}`)
		r.source.Call(http.MethodPost, "topics/jobs/messages?delay=3m", "delayed")
		must(t, write(r.source.Client, t, "jobs", 0, "done", "snoozed", "failed", "running", "cancelled", "rescheduled", "ready"))
		settleNext(r.source, "ack", "")
		settleNext(r.source, "snooze", `,"delay":"3m"`)
		settleNext(r.source, "nack", `,"delay":"3m"`)
		r.source.Call(http.MethodPost, "queues/jobs/take?max=2&visibility=1m", "")
		r.source.Call(http.MethodPost, "jobs/jobs:0:5/cancel?running=true", "")
		r.source.Call(http.MethodPost, "jobs/jobs:0:6/reschedule?delay=3m", "")
		r.copyAll()
		for id := range r.target.Nodes {
			r.target.Node(id+1).Kill(crashfs.DropAll, true)
		}
		r.target.Mend()
		r.promoteByForce()
		r.target.WantJobs("jobs", "ready:1 ")
		r.target.Pass(time.Minute)
		settleNext(r.target, "nack", "") // this would be its last attempt if the failover counted as one
		r.target.WantJobs("jobs", "running:3 ")
		r.target.Pass(2 * time.Minute)
		got := strings.Fields(r.target.Take("jobs"))
		slices.Sort(got)
		if !slices.Equal(got, []string{"delayed:1", "failed:2", "rescheduled:1", "snoozed:1"}) {
			t.Errorf("the later jobs are %q", got)
		}

		topic := r.target.Node(1).Local().Image().Topic("jobs").ID
		a, err := r.target.Connect().CallMirrors(t.Context(), mirrorwire.Call{Queues: []mirrorwire.QueueOp{
			{Topic: topic, Group: "jobs", ReadState: &mirrorwire.ReadState{Copy: true}},
			{Topic: topic, Group: "jobs", WriteState: &mirrorwire.WriteState{}},
		}})
		must(t, err)
		if a.Queues[0].Version != 0 || a.Queues[0].Failure != nil || a.Queues[1].Failure == nil {
			t.Errorf("after the promotion the copy must be gone, and a late write refused: %+v", a.Queues)
		}
	})
}

func TestMovedJobStaysOpenUntilItsDeadLetterIsCopied(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("jobs", 1, "fanfold.delete.finished=true")
		r.source.Call(http.MethodPut, "queues/failed", `{"partitions":1}`)
		r.source.Call(http.MethodPut, "queues/jobs", `{"dead_letter_queue":"failed"}`)
		must(t, write(r.source.Client, t, "jobs", 0, "done", "moved"))
		settleNext(r.source, "ack", "")
		r.run(r.config())
		r.target.Await("the copy deletes the finished job", func() bool { return bounds(r.target, "jobs") == "1-2 " })
		holdBack(r.source, "failed")
		settleNext(r.source, "reject", "")
		r.source.Await("the source deletes the moved job", func() bool { return bounds(r.source, "jobs") == "2-2 " })
		r.awaitText("jobs", "the copy of failed, to which its jobs can move")
		r.source.Call(http.MethodPut, "queues/other", `{"partitions":1}`)
		r.source.Call(http.MethodPut, "queues/jobs", `{"dead_letter_queue":"other"}`) // a new mirror must know the former target
		r.failOver()
		r.target.WantJobs("jobs", "moved:1 ")
	})
}

func TestStandbyDoesNotCountFinishedJobsAsDropped(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		noneDropped := func() {
			t.Helper()
			s, err := admin.DescribeQueue(t.Context(), r.target.Client, admin.Queue{Topic: "jobs", Group: "jobs"}, false)
			must(t, err)
			if s.Removed != nil {
				t.Errorf("the standby reports %v", s.Removed)
			}
		}
		r.source.CreateTopic("jobs", 1, "fanfold.delete.finished=true")
		r.source.Call(http.MethodPut, "queues/jobs", "{}")
		must(t, write(r.source.Client, t, "jobs", 0, "first", "second", "open"))
		r.copyAll()
		r.run(r.config())
		r.target.Call(http.MethodPut, "queues/jobs", "{}")
		for _, left := range []string{"1-3 ", "2-3 "} {
			noneDropped()
			settleNext(r.source, "ack", "")
			r.target.Await("the copy deletes the finished job", func() bool { return bounds(r.target, "jobs") == left })
		}
		r.failOver()
		noneDropped()
	})
}

func TestRedrivenJobIsReopenedWhileACopyIsBehind(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "jobs", 0, "redriven"))
		settleNext(r.source, "reject", "")
		r.copyAll()
		r.source.Call(http.MethodPost, "queues/jobs/redrive", "{}")
		holdBack(r.source, "dlq.jobs") // each new state of the queue stays pending
		r.failOver()
		r.target.WantJobs("jobs", "redriven:1 ")
	})
}

func TestJobsStayOpenIfTheirDeadLettersAreNotMirrored(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "jobs", 0, "dead", "done", "deleted", "ready"))
		r.run(r.config("jobs"))
		for _, verb := range []string{"reject", "ack", "reject"} {
			settleNext(r.source, verb, "")
			r.source.Pass(5 * time.Second)
		}
		r.source.Call(http.MethodDelete, "jobs/jobs:0:2", "")
		r.source.Pass(10 * time.Second)
		r.promoteByForce()
		r.target.WantJobs("jobs", "dead:1 ready:1 ")
	})
}

func TestFailoverKeepsTheIDsOfCopiedJobs(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"dedup_window":"1h"}`)
		stop := r.run(r.config())
		for _, id := range []string{"early", "late"} {
			r.source.Call(http.MethodPost, "topics/jobs/messages?id="+id, id)
			settleNext(r.source, "ack", "")
			r.source.Pass(10 * time.Second)
		}
		holdBack(r.source, "jobs")
		r.source.Call(http.MethodPost, "topics/jobs/messages?id=uncopied", "uncopied")
		r.source.Pass(10 * time.Second)
		stop()
		r.target.Call(http.MethodPut, "queues/jobs", "{}")
		r.target.Call(http.MethodDelete, "queues/jobs", "")
		r.source.Pass(12 * time.Minute) // longer than a mirror keeps ids whose window it does not know
		r.promoteByForce()
		for _, id := range []string{"early", "late", "uncopied"} {
			r.target.Call(http.MethodPost, "topics/jobs/messages?id="+id, id)
		}
		r.target.WantJobs("jobs", "uncopied:1 ")
	})
}

func TestRepeatedJobsDoNotPushOutAnOpenOne(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"max_length":"1","overflow":"drop-oldest"}`)
		for _, job := range []string{"a", "b", "c"} {
			r.source.Call(http.MethodPost, "topics/jobs/messages", job)
			r.source.Call(http.MethodPost, "queues/jobs/take?wait=5s&visibility=1m", "") // a running job does not count towards the limit
		}
		r.failOver()
		r.target.Pass(time.Minute)
		r.target.WantJobs("jobs", "a:2 b:2 c:2 ")
		r.target.Pass(10 * time.Minute)
		must(t, write(r.target.Connect(), t, "jobs", 0, "dropped", "kept"))
		r.target.Pass(time.Second)
		r.target.WantJobs("jobs", "kept:1 ")
	})
}

func TestCopyThatIsBehindDoesNotRepeatFinishedJobs(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		for range 20 {
			must(t, write(r.source.Client, t, "jobs", 0, strings.Repeat("x", 50_000)))
			settleNext(r.source, "ack", "")
		}
		cfg := r.config()
		cfg.Rate = 20_000
		stop := r.run(cfg)
		r.target.Pass(20 * time.Second)
		stop()
		if n := len(r.target.Read("jobs")); n == 0 || n == 20 {
			t.Fatalf("the copy has %d of 20 jobs", n)
		}
		r.promoteByForce()
		r.target.Call(http.MethodPost, "topics/jobs/messages", "new")
		r.target.WantJobs("jobs", "new:1 ")
	})
}

func TestWorkerThatJoinsAMirrorEarlyGetsNoDelayedJob(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		r.source.Call(http.MethodPost, "topics/jobs/messages?delay=30d", "delayed")
		r.source.Call(http.MethodPost, "topics/jobs/messages", "ready")
		r.copyAll()
		worker := r.target.Connect(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
		r.target.Pass(15 * time.Second)
		r.promoteByForce()
		var got []*kgo.Record
		for len(got) == 0 {
			got = worker.PollFetches(t.Context()).Records()
		}
		if string(got[0].Value) != "ready" {
			t.Errorf("the worker gets %s", got[0].Value)
		}
	})
}

// The state is read, written and adopted in several parts, while a worker already waits at the target.
func TestFailoverOfALargeState(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		const total = 90_000
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"dedup_window":"1h"}`)
		records := make([]*kgo.Record, total)
		for i := range records { // every second one is a duplicate, and so is finished
			records[i] = &kgo.Record{Topic: "jobs", Headers: []kgo.RecordHeader{{Key: queuewire.HeaderID, Value: fmt.Append(nil, i/2)}}}
		}
		must(t, r.source.Client.ProduceSync(t.Context(), records...).FirstErr())
		_, err := admin.DescribeQueue(t.Context(), r.source.Client, jobsQueue, false)
		must(t, err)
		r.source.Pass(5 * time.Second)
		settleNext(r.source, "ack", "")
		r.copyAll()
		r.target.Call(http.MethodPut, "queues/jobs", `{"dedup_window":"0"}`) // only the copied state knows the duplicates
		_, err = admin.CreateQueue(t.Context(), r.target.Client, queuewire.Spec{Queue: jobsQueue, Configs: map[string]string{setting.Paused: "true"}})
		must(t, err)
		r.target.Connect(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
		r.source.Pass(time.Minute)
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		must(t, err)
		s, err := admin.DescribeQueue(t.Context(), r.target.Client, jobsQueue, false)
		must(t, err)
		if want := int64(total/2 - 1); *s.Ready != want || promoted[1].Queues[0].Jobs != want {
			t.Errorf("%d jobs are ready, want %d; promoted: %+v", *s.Ready, want, promoted)
		}
	})
}

func TestRestoredSourceDoesNotReplaceNewerSettings(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"ttl":"5s"}`)
		backup := r.source.BackUp(newStore())
		r.source.Call(http.MethodPut, "queues/jobs", `{"ttl":"1d"}`)
		r.source.Call(http.MethodPost, "topics/jobs/messages", "open")
		r.copyAll()

		r.source = simrig.Start(t, backup, simtest.Config{Seed: 2, Nodes: 1})
		must(t, write(r.source.Client, t, "jobs", 0, "other", "records"))
		must(t, deleteBefore(r.source, "jobs", 0, 2)) // so that nothing is left to compare
		r.run(r.config())
		r.awaitText("dlq.jobs", "restored from a backup, and does not match the copies of jobs")
		r.target.Pass(15 * time.Second)
		_, err := r.promote(r.config(), mirror.PromoteOptions{Force: true}, "*")
		must(t, err)
		r.target.WantJobs("jobs", "open:1 ")
	})
}

func TestGoingBackKeepsNewerSettings(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"ttl":"5s"}`)
		r.failOver()
		r.target.Call(http.MethodPut, "queues/jobs", `{"ttl":"0"}`)
		r.target.Call(http.MethodPost, "topics/jobs/messages", "open")
		r.failBack("jobs", "dlq.jobs")
		r.source.WantJobs("jobs", "open:1 ")
	})
}
