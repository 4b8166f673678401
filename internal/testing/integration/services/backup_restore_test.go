//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// fillQueue makes jobs in each state. Two are due in a minute.
func (r *backupRig) fillQueue() {
	r.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
	for _, job := range [][3]string{{"retried", "nack", `,"delay":"1m"`}, {"done", "ack"}, {"dead", "reject"}} {
		r.Call(http.MethodPost, "topics/jobs/messages", job[0])
		receipt := r.Call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
		r.Call(http.MethodPost, "queues/jobs/"+job[1], fmt.Sprintf(`{"receipts":[%q]%s}`, receipt, job[2]))
	}
	r.Call(http.MethodPost, "topics/jobs/messages?delay=1m", "delayed")
	r.Call(http.MethodPost, "topics/jobs/messages", "ready")
	r.Await("the dead letter is written", func() bool { return len(r.Read("dlq.jobs")) == 1 })
}

func (r *backupRig) commit(offset int64) {
	must(r.T, r.Client.Admin.CommitAllOffsets(r.T.Context(), "readers", kadm.Offsets{"orders": {0: {Topic: "orders", At: offset, LeaderEpoch: -1}}}))
}

func (r *backupRig) committed() int64 {
	offsets, _ := r.Client.Admin.Client.FetchOffsets(r.T.Context(), "readers") // a group that has expired has none
	return offsets["orders"][0].At
}

func TestFiveNodesBecomeOneAndThree(t *testing.T) {
	longtest.FromCI(t, "it runs clusters of five, one and three nodes")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		five := startForBackup(t, 5, nil)
		five.CreateTopic("orders", 1)
		five.Publish("orders", 10)
		five.commit(7)
		five.fillQueue()
		_, err := five.Client.Admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: "ada", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "test"}})
		must(t, err)
		want, one := five.Dump("orders"), startForBackup(t, 1, five.BackUp(newStore()))
		five.Stop()
		b := one.BackUp(newStore())
		three := startForBackup(t, 3, b)
		three.WantDump("orders", want)
		image := three.Node(2).Local().Image()
		if got := fmt.Sprint(three.committed(), len(image.Credentials("ada")), len(image.Topic("orders").Partitions[0].Replicas), len(three.Read("dlq.jobs"))); got != "7 1 3 1" {
			t.Errorf("committed offset, passwords, replicas and dead letters are %s", got)
		}
		three.Republish(b, admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		three.WantJobs("jobs", "ready:1 ")
		three.WantJobs("again", "ready:1 ")
		must(t, three.Node(1).Stop())
		three.Publish("orders", 1)
		three.Mend()
		wait.For(t.Context(), time.Minute)
		three.WantJobs("jobs", "retried:2 delayed:1 ")
		three.WantJobs("again", "retried:1 delayed:1 ")

		// A node that is restored once more has forgotten what it has acknowledged.
		must(t, three.Node(2).Restore(b))
		must(t, three.Node(2).Start())
		three.Await("the node is refused", three.Node(2).Ended)
		wantError(t, three.Node(2).Failure(), "newer state")
		must(t, three.Node(2).Restore(b))
	})
}

func TestOldBackupKeepsAllUntilResumed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.CreateTopic("orders", 1, "retention.ms=60000")
		r.Publish("orders", 3)
		r.commit(2)
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"ttl":"1m"}`)
		r.Call(http.MethodPost, "topics/jobs/messages", "old")
		never := r.Gauge("fanfold_backup_age_seconds")
		b := r.BackUp(newStore())
		wait.For(t.Context(), 10*time.Second)
		if age := r.Gauge("fanfold_backup_age_seconds"); never != -1 || int(age) != 10 {
			t.Errorf("the age of the backup is %v before it, and %v ten seconds after it", never, age)
		}
		r.Stop()
		wait.For(t.Context(), 30*24*time.Hour)
		r = startForBackup(t, 1, b)
		wait.For(t.Context(), 2*time.Minute)
		state := func() string { return fmt.Sprint(len(r.Read("orders")), r.committed(), len(r.Read("dlq.jobs"))) }
		status, err := admin.CheckCluster(t.Context(), r.Client)
		must(t, err)
		if got := state(); got != "9 2 0" || status.Hold != cluster.HoldAll || !status.Well {
			t.Errorf("records, committed offset and expired jobs are %s, and the status is %+v", got, status)
		}
		r.Republish(b, admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		removes, err := admin.WouldRemove(t.Context(), r.Client, queuewire.Preview{Resume: true})
		if err != nil || removes.Total() != "1 job and 9 records" {
			t.Errorf("to resume removes %s: %v", removes, err)
		}
		_, err = backup.Resume(t.Context(), r.Client)
		must(t, err)
		r.Await("all has expired", func() bool { return state() == "0 0 1" })
		r.WantJobs("again", "old:1 ")
	})
}

func TestPausedQueueComesBackByItsOwnName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		topic := catalog.Name{Name: "my jobs:1"}.Queue().Topic
		r.Call(http.MethodPut, "queues/"+topic, `{"partitions":1}`)
		_, _, err := admin.PauseQueue(t.Context(), r.Client, admin.Queue{Topic: topic, Group: topic}, true)
		must(t, err)
		r.Call(http.MethodPost, "topics/"+topic+"/messages", "old")
		b, q := r.BackUp(newStore()), admin.Queue{Topic: "my jobs:1", Group: "my jobs:1"}
		r.Republish(b, q, "again")
		r.WantJobs("again", "old:1 ")
		plan, err := b.PlanRepublish(q, "again")
		must(t, err)
		_, err = plan.Run(t.Context(), r.Client, &backup.Progress{})
		wantError(t, err, "choose a new name")
	})
}

func TestRestoredJobsDoNotReplaceEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"replace_waiting":"10m"}`)
		r.Call(http.MethodPost, "topics/jobs/messages?key=k", "started")
		r.Call(http.MethodPost, "queues/jobs/take?wait=5s", "")
		r.Call(http.MethodPost, "topics/jobs/messages?key=k", "waiting")
		r.Republish(r.BackUp(newStore()), admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		taken := r.Call(http.MethodPost, "queues/again/take?max=2&wait=5s", "").Messages
		if len(taken) != 1 || taken[0].Offset != 0 {
			t.Errorf("took %+v, want only the first job of the key", taken)
		}
	})
}

func TestTopicComesBackCompressedAndNotCompacted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.CreateTopic("orders", 1)
		gzip, err := kgo.DefaultCompressor(kgo.GzipCompression())
		must(t, err)
		writer := r.Connect(kgo.WithCompressor(gzip), kgo.DisableIdempotentWrite())
		must(t, writer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, 4096)}).FirstErr())
		_, err = r.Client.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, "orders")
		must(t, err)
		r.Republish(r.BackUp(newStore()), admin.Queue{Topic: "orders"}, "again")
		if got := r.Read("again"); len(got) != 1 || got[0].Attrs.CompressionType() != uint8(kgo.CodecGzip) {
			t.Errorf("the new topic has %+v", got)
		}
	})
}

func TestOldReceiptFinishesNoNewJob(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.fillQueue()
		r.WantJobs("jobs", "ready:1 ")
		wait.For(t.Context(), 5*time.Second) // its lock is stored
		restored := startForBackup(t, 1, r.BackUp(newStore()))
		r.Call(http.MethodPost, "topics/jobs/messages", "lost")
		receipt := r.Call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
		restored.Call(http.MethodPost, "topics/jobs/messages", "new")
		api := restored.NewHTTPClient(2)
		defer api.Close()
		_, err := api.Call(t.Context(), 1, http.MethodPost, "/v1/queues/jobs/ack", fmt.Appendf(nil, `{"receipts":[%q]}`, receipt), &httpwire.Answer{})
		must(t, err)
		restored.WantJobs("jobs", "new:1 ")
	})
}

func TestRestoredJobsKeepTheirTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		for _, value := range []string{"running", "due", "later"} {
			r.Call(http.MethodPost, "topics/jobs/messages?delay=1h", value)
		}
		r.Call(http.MethodPost, "jobs/jobs:0:0/run", "")
		r.WantJobs("jobs", "running:1 ")
		r.Call(http.MethodPost, "jobs/jobs:0:1/run", "")
		r.Republish(r.BackUp(newStore()), admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		r.WantJobs("again", "running:1 due:1 ")
	})
}

func TestRestoredDeadLettersAreRedriven(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 1, nil)
		r.fillQueue()
		b := r.BackUp(newStore())
		r.Call(http.MethodDelete, "jobs/jobs:0:2", "")
		r.Republish(b, admin.Queue{Topic: "dlq.jobs", Group: "dlq.jobs"}, "again")
		r.Call(http.MethodPost, "queues/jobs/redrive?from=again", "")
		finish := func(want string) {
			t.Helper()
			job := r.Call(http.MethodPost, "queues/jobs/take?wait=1s", "").Messages[0]
			r.Call(http.MethodPost, "queues/jobs/ack", fmt.Sprintf(`{"receipts":[%q]}`, job.Receipt))
			if job.Value != want {
				t.Fatalf("the job is %q, want %q", job.Value, want)
			}
		}
		finish("dead")
		r.WantJobs("again", "")

		r.Republish(b, admin.Queue{Topic: "dlq.jobs", Group: "dlq.jobs"}, "once-more")
		r.Republish(b, admin.Queue{Topic: "jobs", Group: "jobs"}, "other")
		result, err := jobs.Redrive{Queue: admin.Queue{Topic: "other", Group: "other"}, From: "once-more"}.Run(t.Context(), r.Client.ChangeJobs)
		if must(t, err); result.Jobs != 0 || !strings.Contains(result.Note, `is from queue "jobs"`) {
			t.Errorf("a redrive of another queue's dead letters says %+v", result)
		}
		r.Call(http.MethodPost, "jobs/jobs:0:2/retry?from=once-more", "")
		finish("dead")
	})
}
