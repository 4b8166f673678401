//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestMirrorBringsOffsetsUntilTheGroupMoves(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c", "d"))
		for _, group := range []string{"joins", "commits", "stays"} {
			commitAt(r.source, group, 1)
		}
		commitAt(r.source, "ahead", 9)
		stop := r.run(r.config())
		r.awaitGroup("joins", mirrorwire.Ready)
		r.awaitWhy("ahead", mirrorwire.Ready, "beyond what the copy will get")
		if got := committedAt(r.target, "joins"); got.At != 1 || got.LeaderEpoch != -1 || got.Metadata != "note" {
			t.Errorf("the copied offset is %+v", got)
		}
		if got := committedAt(r.target, "ahead").At; got != 4 {
			t.Errorf("an offset beyond the copy became %d", got)
		}

		member := r.target.Connect(kgo.ConsumerGroup("joins"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		if got := member.PollFetches(t.Context()).Records(); len(got) != 3 || got[0].Offset != 1 {
			t.Errorf("the group goes on with %v", got)
		}
		member.Close()
		commitAt(r.target, "commits", 2)
		r.awaitGroup("joins", mirrorwire.Moved)
		r.awaitGroup("commits", mirrorwire.Moved)
		stop()
		if s := r.statusOf("orders"); s.State != admin.MirrorStopped {
			t.Errorf("after the mirror's end the topic is %s", s.State)
		}
		r.target.Node(1).Kill(crashfs.DropAll, true)
		r.target.Mend()
		retention := []kadm.AlterConfig{{Name: "retention.ms", Value: new("-1")}}
		_, err := r.source.Client.Admin.AlterTopicConfigs(t.Context(), retention, "orders")
		must(t, err)
		for _, group := range []string{"joins", "commits", "stays"} {
			commitAt(r.source, group, 3)
		}
		r.run(r.config())
		r.awaitWhy("joins", mirrorwire.Failing, "2 records further at the source")
		r.awaitWhy("commits", mirrorwire.Failing, "1 record further at the source")
		r.target.Await("the offset that stays is copied", func() bool { return committedAt(r.target, "stays").At == 3 })
		if joins, commits := committedAt(r.target, "joins").At, committedAt(r.target, "commits").At; joins != 1 || commits != 2 {
			t.Errorf("the groups that have moved are at %d and %d", joins, commits)
		}

		_, err = r.target.Client.Admin.DeleteGroup(t.Context(), "joins")
		must(t, err)
		r.target.Await("the deleted group comes again", func() bool { return committedAt(r.target, "joins").At == 3 })
		r.source.Connect(kgo.ConsumerGroup("stays"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		r.awaitGroup("stays", mirrorwire.Active)
	})
}

// One group has joined here before its topic was mirrored, and another one is deleted here.
func TestMirrorBringsOffsetsThatAGroupLacks(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c", "d"))
		commitAt(r.source, "early", 1)
		commitAt(r.source, "deleted", 2)
		there := r.source.Connect(kgo.ConsumerGroup("early"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		r.target.CreateTopic("payments", 1)
		must(t, write(r.target.Client, t, "payments", 0, "own"))
		here := r.target.Connect(kgo.ConsumerGroup("early"), kgo.ConsumeTopics("payments"))
		here.PollFetches(t.Context())
		must(t, here.CommitUncommittedOffsets(t.Context()))
		r.run(r.config())
		r.awaitWhy("early", mirrorwire.Both, "lacks some of its offsets")
		there.Close()
		commitAt(r.source, "early", 3)
		r.awaitGroup("early", mirrorwire.Moved)
		if got := committedAt(r.target, "early").At; got != 3 {
			t.Errorf("the group that had moved would begin at %d", got)
		}
		commitAt(r.source, "early", 4)
		r.target.Await("it has only paused at the source, and is followed", func() bool { return committedAt(r.target, "early").At == 4 })

		r.awaitGroup("deleted", mirrorwire.Ready)
		_, err := r.target.Client.Admin.DeleteGroup(t.Context(), "deleted")
		must(t, err)
		r.target.Pass(3 * time.Second)
		if got := committedAt(r.target, "deleted").At; got != 2 {
			t.Errorf("the deleted group is shown as ready, and is at %d", got)
		}
	})
}

func TestGroupThatCommitsWithoutJoiningIsActive(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b", "c", "d"))
		r.run(r.config())
		for offset := range int64(4) {
			commitAt(r.source, "flink", offset)
			r.source.Pass(30 * time.Second)
			if got := r.status().Groups[0].State; offset > 0 && got != mirrorwire.Active {
				t.Errorf("between two commits it is %s", got)
			}
		}
		r.awaitGroup("flink", mirrorwire.Ready)
	})
}

func TestStreamsApplicationMovesWithItsTopics(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		for _, topic := range []string{"orders", "app-x-repartition"} {
			r.source.CreateTopic(topic, 1)
			must(t, r.source.Client.Admin.CommitAllOffsets(t.Context(), "app", kadm.Offsets{topic: {0: {Topic: topic}}}))
		}
		stop := r.run(r.config("orders"))
		r.awaitWhy("app", mirrorwire.Failing, "app-x-repartition would be lost")
		stop()
		r.run(r.config())
		r.awaitGroup("app", mirrorwire.Writes)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "app-*")
		must(t, err)
		r.awaitGroup("app", mirrorwire.Ready)
	})
}

func TestPromotionChecksTheSource(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		stop := r.run(r.config())
		r.awaitSame("orders", 0)
		promote := func() ([]mirror.Promoted, error) { return r.promote(r.config(), mirror.PromoteOptions{}, "orders") }

		var writing sync.WaitGroup
		writing.Go(func() {
			wait.For(t.Context(), 3*time.Second)
			must(t, write(r.source.Client, t, "orders", 0, "still written"))
		})
		_, err := promote()
		writing.Wait()
		wantError(t, err, "stop its producers first")

		producer := r.source.Connect(kgo.TransactionalID("shop"), kgo.TransactionTimeout(5*time.Minute))
		must(t, producer.BeginTransaction())
		must(t, write(producer, t, "orders", 0, "open"))
		const held = `open transaction "shop" holds partition 0 back at offset 1`
		r.awaitText("orders", held)
		commitAt(r.source, "uncommitted", 2)
		r.awaitGroup("uncommitted", mirrorwire.Behind)
		if s := r.statusOf("orders"); s.Lag != 1 || s.State != admin.MirrorCopying {
			t.Errorf("behind an open transaction the status is %+v", s)
		}
		_, err = promote()
		wantError(t, err, held)

		stop()
		must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
		r.source.Pass(time.Second)
		_, err = promote()
		wantError(t, err, "the copy is 2 records behind")

		stop = r.run(r.config())
		r.awaitSame("orders", 2)
		stop()
		commitAt(r.source, "last", 2)
		promoted, err := promote()
		if err != nil || promoted[0].Missing != 0 || committedAt(r.target, "last").At != 2 {
			t.Fatalf("%+v, %v; the last commit became %d", promoted, err, committedAt(r.target, "last").At)
		}
		must(t, write(r.target.Connect(), t, "orders", 0, "written here"))

		r.run(r.config())
		must(t, write(r.source.Client, t, "orders", 0, "forgotten", "producer"))
		commitAt(r.source, "last", 5)
		r.awaitText("orders", "the source has 2 records that this topic did not get")
		r.awaitWhy("last", mirrorwire.Ready, "beyond what the copy will get")
		if got := bounds(r.target, "orders"); got != "0-4 " || committedAt(r.target, "last").At != 3 {
			t.Errorf("the topic has the offsets %s, and the group would skip to %d", got, committedAt(r.target, "last").At)
		}
	})
}

// fillJobs makes a queue with jobs that are done, dead, unfinished, done and ready.
func fillJobs(r *simrig.Rig) {
	r.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"max_deliveries":7}`)
	for _, job := range [][3]string{{"done", "ack"}, {"dead", "reject"}, {"retried", "nack", `,"delay":"1h"`}, {"also done", "ack"}} {
		r.Call(http.MethodPost, "topics/jobs/messages", job[0])
		receipt := r.Call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
		r.Call(http.MethodPost, "queues/jobs/"+job[1], fmt.Sprintf(`{"receipts":[%q]%s}`, receipt, job[2]))
	}
	r.Call(http.MethodPost, "topics/jobs/messages", "ready")
	r.Await("the dead letter is written", func() bool { return len(r.Read("dlq.jobs")) == 1 })
}

var jobsQueue = admin.Queue{Topic: "jobs", Group: "jobs"}

func TestQueueMovesAtThePromotion(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		fillJobs(r.source)
		r.run(r.config())
		r.awaitSame("jobs", 5)
		r.awaitSame("dlq.jobs", 1)
		r.source.Pass(time.Minute) // the source forgets its worker
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		must(t, err)
		if len(promoted) != 2 || promoted[1].Queues[0].Jobs != 2 || *promoted[1].Queues[0].Again != 0 {
			t.Fatalf("promoted: %+v", promoted)
		}
		r.target.WantJobs("jobs", "ready:1 ")
		s, err := admin.DescribeQueue(t.Context(), r.target.Client, jobsQueue, false)
		must(t, err)
		if s.AllConfigs.Value("share.delivery.count.limit") != "7" || s.DeadTopic != "dlq.jobs" || *s.Dead != 1 {
			t.Errorf("the queue here: %+v", s)
		}
		r.target.Call(http.MethodPost, "queues/jobs/redrive", "{}")
		r.target.WantJobs("jobs", "dead:1 ")
	})
}

// The queue exists here already, as after `fanfold apply`, with a worker, a schedule and settings that remove jobs.
func TestQueueOnAMirrorWaits(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		fillJobs(r.source)
		r.run(r.config())
		r.awaitSame("jobs", 5)
		r.target.Call(http.MethodPut, "queues/jobs", `{"max_length":"1","overflow":"drop-oldest","ttl":"10s"}`)
		_, err := admin.CallSchedules(t.Context(), r.target.Client, queuewire.ScheduleCall{
			Action: queuewire.CreateSchedule, Name: "tick", Rules: queuewire.ScheduleRules{Topic: "jobs", Every: "1m"}, Message: queuewire.ScheduleMessage{Value: []byte("tick")},
		})
		must(t, err)
		worker := r.target.Connect(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
		waiting, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if got := worker.PollFetches(waiting).Records(); len(got) > 0 {
			t.Fatalf("a mirror delivers %v", got)
		}
		s, err := admin.DescribeQueue(t.Context(), r.target.Client, jobsQueue, false)
		must(t, err)
		if *s.Ready != 5 || !slices.ContainsFunc(s.Findings, func(f jobs.Finding) bool { return f.Kind == jobs.OnMirror }) {
			t.Errorf("%d jobs are ready, and it says %+v", *s.Ready, s.Findings)
		}

		_, err = r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		wantError(t, err, "time to live is shorter here")
		r.target.Call(http.MethodPut, "queues/jobs", `{"max_length":"100","ttl":"0"}`)
		_, err = r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		must(t, err)
		var got []string
		for len(got) < 2 {
			for _, job := range worker.PollFetches(t.Context()).Records() {
				got = append(got, string(job.Value))
			}
		}
		if want := []string{"ready", "tick"}; !slices.Equal(got, want) {
			t.Errorf("the worker gets %q, want %q", got, want)
		}
		tick := r.target.Read("jobs")[5].Headers[2]
		if at, err := time.Parse(time.RFC3339, string(tick.Value)); err != nil || at.Before(*r.statusOf("jobs").PromotedAt) {
			t.Errorf("the source had the tick %s", tick.Value)
		}
	})
}

func TestPromotionWithoutTheSource(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		fillJobs(r.source)
		r.source.Connect(kgo.ShareGroup("jobs"), kgo.ConsumeTopics("jobs"))
		r.run(r.config())
		r.awaitSame("jobs", 5)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "jobs")
		wantError(t, err, "workers at the source")
		producer := r.source.Connect(kgo.TransactionalID("shop"))
		must(t, producer.BeginTransaction())
		must(t, write(producer, t, "jobs", 0, "never", "copied"))
		r.target.Await("the lag is reported", func() bool { return r.statusOf("jobs").Lag == 2 })

		cfg := r.config()
		cfg.Source = nil
		r.source.Node(1).Kill(crashfs.DropAll, true)
		r.target.Pass(2 * time.Minute)
		if s := r.statusOf("jobs"); s.State != admin.MirrorFailing || !strings.Contains(s.Problems[0], "the source") {
			t.Errorf("without a source the status is %+v", s)
		}
		promoted, err := r.promote(cfg, mirror.PromoteOptions{Force: true}, "*")
		must(t, err)
		if p := promoted[1]; p.Missing != 2 || *p.SeenAgo < 120_000 || *p.SeenAgo > 140_000 || *p.Behind < *p.SeenAgo {
			t.Errorf("it lacks %d as of %d ms ago, and is %d ms behind", p.Missing, *p.SeenAgo, *p.Behind)
		}
		r.target.WantJobs("jobs", "ready:2 ") // the source's worker had it
		r.source.Mend()
	})
}

func TestMirrorOfAMirrorIsRefused(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("unused", 1)
		r.target.CreateTopic("own", 1)
		r.run(r.config("unused"))
		r.awaitSame("unused", 0)
		back := &mirrorRig{t: t, source: r.target, target: r.source}
		back.run(back.config())
		back.awaitSame("own", 0)
		if left := back.status().Left; len(left) != 1 || !strings.Contains(left[0].Why, "a mirror at the source too") {
			t.Errorf("left out: %+v", left)
		}
		must(t, write(r.source.Client, t, "unused", 0, "still written"))
	})
}

// After a failover the first cluster has lost its topic, and still knows the group.
func TestMirrorReplacesAGroupWithoutOffsets(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.target.CreateTopic("orders", 1)
		must(t, write(r.target.Client, t, "orders", 0, "old"))
		member := r.target.Connect(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
		member.PollFetches(t.Context())
		must(t, member.CommitUncommittedOffsets(t.Context()))
		member.Close()
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
		commitAt(r.source, "billing", 1)
		r.source.Connect(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		_, err := r.target.Client.Admin.DeleteTopic(t.Context(), "orders")
		must(t, err)
		r.run(r.config())
		r.awaitGroup("billing", mirrorwire.Active)
		r.target.Await("the offset is copied", func() bool { return committedAt(r.target, "billing").At == 1 })
	})
}

func TestForcedPromotionLeavesOutOnlyWhatFails(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/good", `{"partitions":1}`)
		r.source.Call(http.MethodPut, "queues/failed", `{"partitions":1}`)
		r.source.Call(http.MethodPut, "queues/bad", `{"partitions":1,"dead_letter_queue":"failed"}`)
		r.run(r.config("good", "bad"))
		r.awaitGroup("bad", mirror.IsQueue)
		for _, dryRun := range []bool{true, false} {
			promoted, err := r.promote(r.config(), mirror.PromoteOptions{Force: true, DryRun: dryRun}, "*")
			wantError(t, err, "bad is not promoted")
			if len(promoted) != 1 || promoted[0].Topic != "good" {
				t.Errorf("promoted: %+v", promoted)
			}
		}
		must(t, write(r.target.Connect(), t, "good", 0, "written here"))
	})
}
