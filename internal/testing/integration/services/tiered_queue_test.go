//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

const queuePath = "queues/" + topic

// next takes a job, which must have that value, and returns its receipt.
func (r *tieredRig) next(value string) string {
	r.T.Helper()
	taken := r.Call(http.MethodPost, queuePath+"/take?wait=2s&visibility=1h", "").Messages
	r.want("jobs", len(taken), 1)
	r.want("the job", taken[0].Value, value)
	return taken[0].Receipt
}

func (r *tieredRig) settle(verb, receipt string) {
	r.T.Helper()
	r.Call(http.MethodPost, queuePath+"/"+verb, fmt.Sprintf(`{"receipts":[%q]}`, receipt))
}

func (r *tieredRig) submit(value string) { r.Call(http.MethodPost, "topics/"+topic+"/messages", value) }

func TestRedrivenJobComesFromSlowStore(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered()...)
		r.Call(http.MethodPut, queuePath, `{}`)
		r.submit("old")
		r.settle("reject", r.next("old"))
		r.awaitDropped()
		r.submit("running")
		running := r.next("running")
		r.Call(http.MethodPost, queuePath+"/redrive", "{}")
		r.Pass(6 * time.Minute) // the download leaves the cache

		gets := r.watch("GET", storetest.Delay(3*time.Second))
		r.want("jobs at once", len(r.Call(http.MethodPost, queuePath+"/take?wait=100ms", "").Messages), 0)
		began := time.Now()
		r.settle("extend", running)
		r.settle("ack", running)
		r.want("the other job has not waited for a download", time.Since(began) < time.Second && len(gets()) == 1, true)
		r.Pass(2 * time.Second)
		again := r.next("old")
		r.Pass(6 * time.Minute)
		r.settle("reject", again)
		r.Await("the second dead letter is written", func() bool { return len(r.Read("dlq."+topic)) == 2 })
		r.want("its value", string(r.Read("dlq." + topic)[1].Value), "old")
	})
}

func TestWorkersThatKeepUpCauseNoUpload(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered("fanfold.delete.finished=true", "local.retention.ms=60000")...)
		r.Call(http.MethodPut, queuePath, `{}`)
		puts := r.watch("PUT", storetest.Delay(0))
		for range 30 {
			r.submit("job")
			r.settle("ack", r.next("job"))
			r.Pass(3 * time.Second)
		}
		r.awaitDropped()
		r.want("uploads", puts(), "[]")
	})
}

func TestUnfinishedJobsNeedNoStore(t *testing.T) {
	t.Parallel()
	jobs := longtest.Size(t, 1000, 20_000, 1_000_000)
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered()...)
		r.Call(http.MethodPut, queuePath, `{"fair":true,"priorities":true}`)
		r.submit("done")
		r.settle("ack", r.next("done"))
		r.awaitDropped()
		for range 10 {
			var batch []*kgo.Record
			for i := range jobs / 10 {
				batch = append(batch, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i%50), Headers: []kgo.RecordHeader{{Key: "fanfold.priority", Value: fmt.Append(nil, i%3)}}})
			}
			r.Must(r.Client.ProduceSync(r.T.Context(), batch...).FirstErr())
			r.Pass(3 * time.Second)
		}
		r.want("the local start", r.offset(earliestLocal), 1)
		r.want("jobs are uploaded, and are said to stay", r.offset(latestTiered) > 1 && r.Gauge("fanfold_tiered_unfinished_bytes") > 0, true)
		r.store.SetFault(storetest.Hang)
		r.failOver()
		seen := map[int64]bool{}
		for len(seen) < jobs {
			var receipts []string
			for _, job := range r.Call(http.MethodPost, queuePath+"/take?wait=2s&max=100", "").Messages {
				r.want("a job came twice", seen[job.Offset], false)
				seen[job.Offset], receipts = true, append(receipts, strconv.Quote(job.Receipt))
			}
			r.want("jobs are ready", len(receipts) > 0, true)
			r.Call(http.MethodPost, queuePath+"/ack", `{"receipts":[`+strings.Join(receipts, ",")+`]}`)
		}
		r.store.SetFault(nil)
		r.awaitDropped()
	})
}

func TestMetricsCauseNoDownload(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(8)
		r.Must(r.Client.Admin.CommitAllOffsets(r.T.Context(), "readers", kadm.Offsets{topic: {0: {Topic: topic, At: 1, LeaderEpoch: -1}}}))
		r.Call(http.MethodPut, queuePath, `{}`)
		r.next(string(r.written[0].Value))
		r.Pass(6 * time.Minute)
		gets := r.watch("GET", storetest.Delay(0))
		r.Await("the ages are shown", func() bool {
			return min(r.Gauge("fanfold_consumergroup_lag_seconds"), r.Gauge("fanfold_share_oldest_seconds")) > 400
		})
		r.want("downloads", gets(), "[]")
		r.next(string(r.written[1].Value))
	})
}

func TestGoingBackIsRefusedWhileStoreIsDown(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered()...)
		r.Call(http.MethodPut, queuePath, `{}`)
		r.submit("old")
		r.settle("reject", r.next("old"))
		r.awaitDropped()
		r.store.SetFault(storetest.Fail)
		api, answer := r.NewHTTPClient(2), httpwire.Answer{}
		defer api.Close()
		_, err := api.Call(r.T.Context(), 1, http.MethodPost, "/v1/"+queuePath+"/redrive", []byte("{}"), &answer)
		r.Must(err)
		r.wantText(answer.Detail, "SlowDown")
		rewind := admin.Rewind{Queue: admin.Queue{Topic: topic, Group: topic}, To: admin.Position{Kind: queuewire.AtBeginning}}
		for _, fault := range []storetest.Fault{storetest.Fail, storetest.Hang} {
			r.store.SetFault(fault)
			_, err := rewind.Run(r.T.Context(), r.Client)
			r.wantText(err, "when the object store responds")
			r.submit("new")
			r.settle("ack", r.next("new"))
		}
		r.store.SetFault(nil)
		r.Pass(time.Minute)
		_, err = rewind.Run(r.T.Context(), r.Client)
		r.Must(err)
		r.next("old")
	})
}
