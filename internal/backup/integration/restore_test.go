package integration

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

func (r *rig) call(method, path, body string) (answer httpwire.Answer) {
	r.t.Helper()
	api := r.NewHTTPClient(2)
	defer api.Close()
	if status, err := api.Call(r.t.Context(), r.nodes, method, "/v1/"+path, []byte(body), &answer); err != nil || status > 299 {
		r.t.Fatalf("%s %s: %d, %v, %+v", method, path, status, err, answer)
	}
	return answer
}

// take returns the jobs that are ready, each with its number of deliveries.
func (r *rig) take(queue string) (jobs string) {
	for {
		taken := r.call(http.MethodPost, "queues/"+queue+"/take?wait=1s&visibility=1h", "").Messages
		if len(taken) == 0 {
			return jobs
		}
		jobs += fmt.Sprintf("%s:%d ", taken[0].Value, taken[0].Deliveries)
	}
}

func (r *rig) wantJobs(queue, want string) {
	r.t.Helper()
	if got := r.take(queue); got != want {
		r.t.Errorf("%s delivers %q, want %q", queue, got, want)
	}
}

// fillQueue makes jobs in each state. Two are due in a minute.
func (r *rig) fillQueue() {
	r.call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
	for _, job := range [][3]string{{"retried", "nack", `,"delay":"1m"`}, {"done", "ack"}, {"dead", "reject"}} {
		r.call(http.MethodPost, "topics/jobs/messages", job[0])
		receipt := r.call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
		r.call(http.MethodPost, "queues/jobs/"+job[1], fmt.Sprintf(`{"receipts":[%q]%s}`, receipt, job[2]))
	}
	r.call(http.MethodPost, "topics/jobs/messages?delay=1m", "delayed")
	r.call(http.MethodPost, "topics/jobs/messages", "ready")
	r.await("the dead letter is written", func() bool { return len(r.read("dlq.jobs")) == 1 })
}

func (r *rig) commit(offset int64) {
	must(r.t, r.client.Admin.CommitAllOffsets(r.t.Context(), "readers", kadm.Offsets{"orders": {0: {Topic: "orders", At: offset, LeaderEpoch: -1}}}))
}

func (r *rig) committed() int64 {
	offsets, _ := r.client.Admin.Client.FetchOffsets(r.t.Context(), "readers") // a group that has expired has none
	return offsets["orders"][0].At
}

func (r *rig) republish(b *backup.Backup, q admin.Queue, name string) {
	r.t.Helper()
	plan, err := b.PlanRepublish(q, name)
	must(r.t, err)
	c := r.connect(append(plan.ClientOptions(), kgo.DisableIdempotentWrite())...)
	defer c.Close()
	_, err = plan.Run(r.t.Context(), c, &backup.Progress{})
	must(r.t, err)
}

func TestFiveNodesBecomeOneAndThree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		five := start(t, 5, nil)
		five.createTopic("orders", 1)
		five.publish("orders", 10)
		five.commit(7)
		five.fillQueue()
		_, err := five.client.Admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: "ada", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "test"}})
		must(t, err)
		want, one := five.dump("orders"), start(t, 1, five.backUp(newStore()))
		five.stop()
		b := one.backUp(newStore())
		three := start(t, 3, b)
		three.wantDump("orders", want)
		image := three.Node(2).Local().Image()
		if got := fmt.Sprint(three.committed(), len(image.Credentials("ada")), len(image.Topic("orders").Partitions[0].Replicas), len(three.read("dlq.jobs"))); got != "7 1 3 1" {
			t.Errorf("committed offset, passwords, replicas and dead letters are %s", got)
		}
		three.republish(b, admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		three.wantJobs("jobs", "ready:1 ")
		three.wantJobs("again", "ready:1 ")
		must(t, three.Node(1).Stop())
		three.publish("orders", 1)
		three.heal()
		wait.For(t.Context(), time.Minute)
		three.wantJobs("jobs", "retried:2 delayed:1 ")
		three.wantJobs("again", "retried:1 delayed:1 ")

		// A node that is restored once more has forgotten what it has acknowledged.
		must(t, three.Node(2).Restore(b))
		must(t, three.Node(2).Start())
		three.await("the node is refused", three.Node(2).Ended)
		wantError(t, three.Node(2).Failure(), "newer state")
		must(t, three.Node(2).Restore(b))
	})
}

func TestOldBackupKeepsAllUntilResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, 1, nil)
		r.createTopic("orders", 1, "retention.ms=60000")
		r.publish("orders", 3)
		r.commit(2)
		r.call(http.MethodPut, "queues/jobs", `{"partitions":1,"ttl":"1m"}`)
		r.call(http.MethodPost, "topics/jobs/messages", "old")
		never := r.gauge("fanfold_backup_age_seconds")
		b := r.backUp(newStore())
		wait.For(t.Context(), 10*time.Second)
		if age := r.gauge("fanfold_backup_age_seconds"); never != -1 || int(age) != 10 {
			t.Errorf("the age of the backup is %v before it, and %v ten seconds after it", never, age)
		}
		r.stop()
		wait.For(t.Context(), 30*24*time.Hour)
		r = start(t, 1, b)
		wait.For(t.Context(), 2*time.Minute)
		state := func() string { return fmt.Sprint(len(r.read("orders")), r.committed(), len(r.read("dlq.jobs"))) }
		status, err := admin.CheckCluster(t.Context(), r.client)
		must(t, err)
		if got := state(); got != "9 2 0" || status.Hold != cluster.HoldAll || !status.Well {
			t.Errorf("records, committed offset and expired jobs are %s, and the status is %+v", got, status)
		}
		r.republish(b, admin.Queue{Topic: "jobs", Group: "jobs"}, "again")
		_, err = backup.Resume(t.Context(), r.client)
		must(t, err)
		r.await("all has expired", func() bool { return state() == "0 0 1" })
		r.wantJobs("again", "old:1 ")
	})
}

func TestPausedQueueComesBackByItsOwnName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, 1, nil)
		topic := catalog.Name{Name: "my jobs:1"}.Queue().Topic
		r.call(http.MethodPut, "queues/"+topic, `{"partitions":1}`)
		_, err := admin.PauseQueue(t.Context(), r.client, admin.Queue{Topic: topic, Group: topic}, true)
		must(t, err)
		r.call(http.MethodPost, "topics/"+topic+"/messages", "old")
		b, q := r.backUp(newStore()), admin.Queue{Topic: "my jobs:1", Group: "my jobs:1"}
		r.republish(b, q, "again")
		r.wantJobs("again", "old:1 ")
		plan, err := b.PlanRepublish(q, "again")
		must(t, err)
		_, err = plan.Run(t.Context(), r.client, &backup.Progress{})
		wantError(t, err, "choose a new name")
	})
}

func TestTopicComesBackCompressedAndNotCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, 1, nil)
		r.createTopic("orders", 1)
		gzip, err := kgo.DefaultCompressor(kgo.GzipCompression())
		must(t, err)
		writer := r.connect(kgo.WithCompressor(gzip), kgo.DisableIdempotentWrite())
		must(t, writer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, 4096)}).FirstErr())
		_, err = r.client.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, "orders")
		must(t, err)
		r.republish(r.backUp(newStore()), admin.Queue{Topic: "orders"}, "again")
		if got := r.read("again"); len(got) != 1 || got[0].Attrs.CompressionType() != uint8(kgo.CodecGzip) {
			t.Errorf("the new topic has %+v", got)
		}
	})
}

func TestOldReceiptFinishesNoNewJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, 1, nil)
		r.fillQueue()
		r.wantJobs("jobs", "ready:1 ")
		wait.For(t.Context(), 5*time.Second) // its lock is stored
		restored := start(t, 1, r.backUp(newStore()))
		r.call(http.MethodPost, "topics/jobs/messages", "lost")
		receipt := r.call(http.MethodPost, "queues/jobs/take?wait=5s", "").Messages[0].Receipt
		restored.call(http.MethodPost, "topics/jobs/messages", "new")
		api := restored.NewHTTPClient(2)
		defer api.Close()
		_, err := api.Call(t.Context(), 1, http.MethodPost, "/v1/queues/jobs/ack", fmt.Appendf(nil, `{"receipts":[%q]}`, receipt), &httpwire.Answer{})
		must(t, err)
		restored.wantJobs("jobs", "new:1 ")
	})
}
