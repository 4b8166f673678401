//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func (n *console) groupAt(group, topic string, offset int64) {
	n.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	if err := n.admin.Admin.CommitAllOffsets(n.t.Context(), group, offsets); err != nil {
		n.t.Fatal(err)
	}
}

func TestResetCommitsWhatThePreviewHasShown(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	const group = "../<script> & co"
	site.topicWith("reset", numberedRecords(10)...)
	site.groupAt(group, "reset", 4)
	b, name := site.browser("admin"), "?name="+url.QueryEscape(group)
	b.get("/groups?q=co").want(http.StatusOK, "../&lt;script&gt; &amp; co")
	b.get("/group"+name).want(http.StatusOK, "Lag in records</dt><dd>6<")
	b.get("/group/reset"+name).want(http.StatusOK, "<option>reset</option>")
	b.get("/group/reset/preview"+name+"&from=shift&shift=-9").want(http.StatusOK, "read 4 records again", "before the log")
	preview := b.get("/group/reset/preview" + name + "&from=newest")
	preview.want(http.StatusOK, "skip 6")

	if err := site.admin.ProduceSync(t.Context(), &kgo.Record{Topic: "reset"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	b.post("/group/reset"+name, "offsets", "reset zero").want(http.StatusBadRequest)
	b.post("/group/reset"+name, "offsets", firstMatch(t, preview.body, `name="offsets" value="([^"]*)"`)).want(http.StatusOK, "Moved 1 offset")
	b.get("/group"+name).want(http.StatusOK, "Lag in records</dt><dd>1<")

	b.get("/group/delete"+name).want(http.StatusOK, "1 partition")
	b.post("/group/delete"+name).want(http.StatusOK, "was deleted")
	b.get("/group"+name).want(http.StatusNotFound, "does not exist")
}

func TestLagOfAGroupThatHasNeverCommittedIsUnknown(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	site.topicWith("unread", numberedRecords(3)...)
	options := append(site.admin.Opts(), kgo.ConsumerGroup("hangs"), kgo.ConsumeTopics("unread"), kgo.DisableAutoCommit())
	member, err := kgo.NewClient(options...)
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	if err := member.PollRecords(t.Context(), 1).Err(); err != nil {
		t.Fatal(err)
	}
	site.browser("admin").get("/group?name=hangs").want(http.StatusOK, "Lag in records</dt><dd>unknown<", "Lag in time</dt><dd>unknown<")
}

func TestGroupPagesNeedRights(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	site.topicWith("watched", numberedRecords(3)...)
	site.groupAt("watchers", "watched", 1)
	consumer := site.user("group-consumer", "read topic watched", "read group watchers")
	consumer.post("/group/reset?name=watchers", "offsets", "watched 0 0").want(http.StatusForbidden)
	consumer.post("/group/delete?name=watchers").want(http.StatusForbidden)
	consumer.get("/group?name=another").want(http.StatusForbidden)
	site.user("group-counter", "describe topic watched", "describe group watchers").get("/group?name=watchers").want(http.StatusOK, "Lag in records</dt><dd>2<")
}

func TestTransactionsPage(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	b := site.browser("admin")
	b.get("/transactions").want(http.StatusOK, "no open transactions")
	b.get("/transaction/abort?topic=x&partition=0&offset=5").want(http.StatusOK, "in partition 0")
}

func TestARecordSaysThatItIsNotCommitted(t *testing.T) {
	t.Parallel()
	n, ctx := startConsole(t, nil), t.Context()
	b := n.visitor()
	b.post("/topic/create", "name", "paid").want(http.StatusOK)
	producer, err := kgo.NewClient(kgo.SeedBrokers(n.Broker.Addr("PLAINTEXT").String()), kgo.TransactionalID("payer"))
	must(t, err)
	defer producer.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		must(t, producer.BeginTransaction())
		record, err := producer.ProduceSync(ctx, &kgo.Record{Topic: "paid"}).First()
		must(t, err)
		page := fmt.Sprint("/record?topic=paid&partition=0&offset=", record.Offset)
		b.get(page).want(http.StatusOK, "an open transaction")
		must(t, producer.EndTransaction(ctx, end))
		eventually(t, "the transaction has ended", func() bool { return !strings.Contains(b.get(page).body, "an open transaction") })
		if aborted := strings.Contains(b.get(page).body, "was aborted"); aborted != (end == kgo.TryAbort) {
			t.Errorf("offset %d is shown as aborted: %v", record.Offset, aborted)
		}
	}
}
