//go:build ci || processes

package services_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func commitOffset(r *simrig.Rig, group, topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	r.Must(kadm.NewClient(r.Client.Client).CommitAllOffsets(r.T.Context(), group, offsets))
}

// Stock clients commit the offset after their last record, and never pass the markers and aborted records behind it.
func TestOnlyUnreadRecordsMakeAGroupLate(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 3, Metrics: true}, func(r *simrig.Rig) {
		r.Client = r.Connect()
		defer r.Client.Close()
		r.CreateTopic("events", 1)
		producer := r.Connect(kgo.TransactionalID("shop"), kgo.DefaultProduceTopic("events"))
		defer producer.Close()
		transact := func(end kgo.TransactionEndTry) {
			r.Must(producer.BeginTransaction())
			r.Must(producer.ProduceSync(r.T.Context(), kgo.StringRecord("event")).FirstErr())
			r.Must(producer.EndTransaction(r.T.Context(), end))
		}
		describe := func() *admin.Group {
			g, err := admin.DescribeGroup(r.T.Context(), r.Client, "ledger", true)
			r.Must(err)
			admin.AddFindings(r.T.Context(), r.Client, g)
			return g
		}
		transact(kgo.TryCommit)
		transact(kgo.TryAbort)
		commitOffset(r, "ledger", "events", 1)
		r.Pass(90 * time.Second)
		_, found := findingsFrom(r, finding.Consumers)
		seconds := r.Gauge("fanfold_consumergroup_lag_seconds")
		if g := describe(); g.Lag != 3 || g.LagMillis == nil || *g.LagMillis != 0 || g.Finding != nil || seconds != 0 || len(found) > 0 {
			t.Errorf("after the last record: %+v, %v s in the metric, and the findings %+v", g, seconds, found)
		}

		transact(kgo.TryCommit)
		r.Pass(time.Minute)
		seconds = r.Gauge("fanfold_consumergroup_lag_seconds")
		if g := describe(); g.LagMillis == nil || *g.LagMillis/10_000 != 6 || g.Finding == nil || seconds < 60 || seconds >= 70 {
			t.Errorf("a minute after another record: %+v, and %v s in the metric", g, seconds)
		}
		status, found := findingsFrom(r, finding.Consumers)
		if len(found) != 1 || found[0].Severity != finding.Note || !strings.Contains(found[0].What, "no consumers") || !status.Well {
			t.Errorf("the findings are %+v, and well is %t", found, status.Well)
		}
	})
}

func TestOvertakenConsumerIsCounted(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 1, Metrics: true}, func(r *simrig.Rig) {
		r.Client = r.Connect()
		defer r.Client.Close()
		r.CreateTopic("events", 1)
		for range 5 {
			r.Must(r.Client.ProduceSync(r.T.Context(), &kgo.Record{Topic: "events"}).FirstErr())
		}
		commitOffset(r, "slow", "events", 1)
		var before kadm.Offsets
		before.AddOffset("events", 0, 4, -1)
		_, err := kadm.NewClient(r.Client.Client).DeleteRecords(r.T.Context(), before)
		r.Must(err)
		consumer := r.Connect(kgo.ConsumerGroup("slow"), kgo.ConsumeTopics("events"))
		defer consumer.Close()
		r.Must(consumer.PollFetches(r.T.Context()).Err())
		if got := r.Gauge("fanfold_fetch_deleted_records_total"); got != 3 {
			t.Errorf("the metric counts %v deleted records, want 3", got)
		}
	})
}
