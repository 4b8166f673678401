//go:build ci || processes

package services_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/protocol/record"
)

func TestMirrorKeepsOffsets(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 2, "max.message.bytes=2000000")
		r.source.CreateTopic("stamped", 1, "message.timestamp.type=LogAppendTime")
		must(t, sendBatch(r.source, "orders", false, batchAt(t, 0, record.Zstd, "gone", "gone", "first")))
		must(t, deleteBefore(r.source, "orders", 0, 2)) // within that batch
		must(t, sendBatch(r.source, "orders", false, batchAt(t, 0, record.None, strings.Repeat("x", 1_500_000))))
		producer := r.source.Connect(kgo.TransactionalID("shop"))
		transact(producer, t, "orders", kgo.TryAbort, "aborted")
		transact(producer, t, "orders", kgo.TryCommit, "committed", "too")
		transact(producer, t, "orders", kgo.TryAbort, "aborted", "at the end")
		must(t, write(r.source.Client, t, "orders", 1, "gone"))
		must(t, deleteBefore(r.source, "orders", 1, 1)) // empty, with an end above 0
		must(t, write(r.source.Client, t, "stamped", 0, "early"))
		_, err := r.source.Client.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("1000")}}, "orders")
		must(t, err)
		r.source.Pass(time.Second)

		r.run(r.config())
		r.awaitSame("orders", 4)
		r.awaitSame("stamped", 1)
		if s := r.statusOf("orders"); s.Lost != 0 {
			t.Errorf("what was deleted before the mirror began counts as lost: %q", s.Notes)
		}

		_, err = r.source.Client.Admin.UpdatePartitions(t.Context(), 3, "orders")
		must(t, err)
		_, err = r.source.Client.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("7776000000")}}, "orders")
		must(t, err)
		r.source.CreateTopic("later", 1)
		must(t, write(r.source.Connect(), t, "orders", 2, "in a new partition"))
		must(t, write(r.source.Client, t, "later", 0, "in a new topic"))
		must(t, deleteBefore(r.source, "orders", 0, 4))
		r.awaitSame("orders", 3)
		r.awaitSame("later", 1)
		r.target.Await("the new retention is here", func() bool {
			return r.target.Node(1).Local().Image().Topic("orders").Configs["retention.ms"] == "7776000000"
		})
	})
}

// The first cluster is a mirror too, because no producer gets to such offsets in a test.
func TestMirrorOfAFarStart(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		const start = 5_000_000_000
		follow := mirrorwire.Follow{Topic: "far", Source: mirrorwire.Source{Cluster: "other"}, Starts: []int64{0}}
		made, err := r.source.Client.CallMirrors(t.Context(), mirrorwire.Call{Follow: []mirrorwire.Follow{follow}})
		must(t, err)
		r.source.Pass(time.Second)
		for base := int64(0); base < start; base += record.MaxGap {
			must(t, sendBatch(r.source, "far", true, record.AppendGapMarker(nil, base, min(record.MaxGap, start-base), -1)))
		}
		_, err = r.source.Client.CallMirrors(t.Context(), mirrorwire.Call{Promote: []mirrorwire.Promote{{ID: made.Mirrors[0].ID, Ends: []int64{start}}}})
		must(t, err)
		must(t, deleteBefore(r.source, "far", 0, start))
		must(t, write(r.source.Client, t, "far", 0, "first", "second"))

		r.run(r.config())
		r.awaitSame("far", 2)
		r.target.Node(1).Kill(crashfs.DropAll, true)
		r.target.Mend()
		must(t, write(r.source.Client, t, "far", 0, "third"))
		r.awaitSame("far", 3)
		if got := bounds(r.target, "far"); got != "5000000000-5000000003 " {
			t.Errorf("the copy has the offsets %s", got)
		}
	})
}

// compactKeys writes keys that begin with the same letters again and again, and waits until one record of each is left.
func compactKeys(r *simrig.Rig, topic string, keys ...string) {
	for range 3 {
		for _, key := range keys {
			r.Must(write(r.Client, r.T, topic, 0, key))
		}
	}
	r.Pass(10 * time.Second)
}

var compacted = []string{"cleanup.policy=compact", "segment.ms=1000", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1000"}

func TestMirrorOfACompactedTopic(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("prices", 1, compacted...)
		compactKeys(r.source, "prices", "a", "b")
		stop := r.run(r.config())
		r.awaitSame("prices", 2)
		compactKeys(r.source, "prices", "a", "c")
		r.awaitSame("prices", 3)
		if notes := r.statusOf("prices").Notes; len(notes) > 0 {
			t.Errorf("a mirror that keeps up says %q", notes)
		}

		stop()
		must(t, r.source.Client.ProduceSync(t.Context(), &kgo.Record{Topic: "prices", Key: []byte("b")}).FirstErr())
		for range 4 {
			compactKeys(r.source, "prices", "d")
		}
		r.run(r.config())
		r.awaitText("prices", "may have keys that were deleted at the source")
		if r.target.Gauge("fanfold_mirror_missed_tombstones") != 1 {
			t.Error("the metric does not show the missed tombstones")
		}
	})
}

func TestMirrorTakesNothingElse(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		r.target.CreateTopic("orders", 1, "segment.ms=1000") // as an applied export makes it
		r.target.CreateTopic("own", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
		r.run(r.config())
		r.awaitSame("orders", 2)

		const reason = "is a mirror of one in another cluster"
		wantError(t, sendBatch(r.target, "orders", false, batchAt(t, 0, record.None, "mine")), reason)
		wantError(t, sendBatch(r.target, "orders", true, batchAt(t, 1, record.None, "again")), "the copy ends at 2")
		wantError(t, sendBatch(r.target, "orders", true, batchAt(t, 3, record.None, "ahead")), "the copy ends at 2")
		wantError(t, sendBatch(r.target, "own", true, batchAt(t, 0, record.None, "a copy")), "is not a mirror")
		api := r.target.NewHTTPClient(2)
		defer api.Close()
		var answer httpwire.Answer
		if status, _ := api.Call(t.Context(), 1, http.MethodPost, "/v1/topics/orders/messages", []byte("mine"), &answer); !strings.Contains(answer.Detail, reason) {
			t.Errorf("HTTP answers %d: %+v", status, answer)
		}
		if err := deleteBefore(r.target, "orders", 0, 1); !errors.Is(err, kerr.InvalidTopicException) {
			t.Errorf("a deletion of records: %v", err)
		}
		if grown, _ := r.target.Client.Admin.UpdatePartitions(t.Context(), 2, "orders"); grown.Error() == nil {
			t.Error("a mirror has got more partitions than its source")
		}

		producer := r.target.Connect(kgo.TransactionalID("early"))
		must(t, producer.BeginTransaction())
		must(t, write(producer, t, "own", 0, "mine"))
		if err := write(producer, t, "orders", 0, "mine"); !errors.Is(err, kerr.InvalidTopicException) {
			t.Fatalf("a transaction: %v", err)
		}
		must(t, producer.EndTransaction(t.Context(), kgo.TryAbort))
		_, err := r.target.Client.Admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}, "orders")
		must(t, err)
		r.target.Pass(time.Minute)
		if open, _ := admin.ListTransactions(t.Context(), r.target.Client, nil, nil); len(open) != 1 || open[0].IsOpen() {
			t.Errorf("the transaction has not ended: %+v", open)
		}
		must(t, write(r.source.Client, t, "orders", 0, "c"))
		r.awaitSame("orders", 3)
	})
}

func TestMirrorReportsWhatItCannotCopy(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		for _, topic := range []string{"expired", "remade", "taken", "good"} {
			r.source.CreateTopic(topic, 1)
			must(t, write(r.source.Client, t, topic, 0, "a"))
		}
		r.target.CreateTopic("taken", 1)
		must(t, write(r.target.Client, t, "taken", 0, "own"))
		stop := r.run(r.config())
		r.awaitSame("expired", 1)
		r.awaitSame("remade", 1)
		stop()
		r.target.Pass(30 * time.Second)
		if behind := r.target.Gauge("fanfold_mirror_behind_seconds"); behind < 3*30 || r.statusOf("good").State != admin.MirrorStopped {
			t.Errorf("three mirrors that do not run are %v seconds behind together", behind)
		}

		must(t, write(r.source.Client, t, "expired", 0, "b", "c", "d"))
		must(t, deleteBefore(r.source, "expired", 0, 3))
		_, err := r.source.Client.Admin.DeleteTopic(t.Context(), "remade")
		must(t, err)
		r.source.CreateTopic("remade", 1)
		must(t, write(r.source.Connect(), t, "remade", 0, "x", "y"))
		must(t, write(r.source.Client, t, "good", 0, "b"))
		r.run(r.config())
		r.awaitText("expired", "the source deleted offsets 1 to 2 of partition 0")
		r.awaitText("remade", "a copy of another topic with this name")
		r.awaitSame("expired", 1)
		r.awaitSame("good", 2)
		s := r.status()
		if len(s.Left) != 1 || s.Left[0].Topic != "taken" || !s.HasProblem() || r.statusOf("expired").Lost != 2 {
			t.Errorf("the status leaves out %+v, and counts %d as lost", s.Left, r.statusOf("expired").Lost)
		}
		if got := bounds(r.target, "remade") + bounds(r.target, "taken"); got != "0-1 0-1 " {
			t.Errorf("the topics that it must leave alone have the offsets %s", got)
		}

		_, err = r.target.Client.Admin.DeleteTopics(t.Context(), "remade", "taken")
		must(t, err)
		r.awaitSame("remade", 2)
		r.awaitSame("taken", 1)
		r.target.Await("all is well", func() bool { return !r.status().HasProblem() })
	})
}

// At the second look the source is back at the same end, with another record.
func TestMirrorStopsWhereTheSourceHasGoneBack(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 2)
		must(t, write(r.source.Client, t, "orders", 0, "kept"))
		restore := r.source.Node(1).Backup()
		must(t, write(r.source.Client, t, "orders", 0, "lost at the source"))
		stop := r.run(r.config())
		r.awaitSame("orders", 2)
		stop()
		restore()
		r.source.Mend()
		stop = r.run(r.config())
		r.awaitText("orders", "the source ends at offset 1, and the copy at 2")
		stop()
		must(t, write(r.source.Connect(), t, "orders", 0, "in its place"))

		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "orders")
		wantError(t, err, "the source has other records at offset 1")
		r.run(r.config())
		must(t, write(r.source.Connect(), t, "orders", 0, "later"))
		must(t, write(r.source.Connect(), t, "orders", 1, "of the other partition"))
		r.awaitText("orders", "partition 0: the source has other records at offset 1")
		if got := bounds(r.target, "orders"); got != "0-2 0-1 " {
			t.Errorf("the copy has the offsets %s", got)
		}
	})
}

func TestMirrorGoesOnBesideALostLeader(t *testing.T) {
	longtest.FromCI(t, "it runs two clusters of three nodes")
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		_, err := r.source.Client.Admin.CreateTopic(t.Context(), 3, 1, nil, "orders")
		must(t, err)
		down := r.source.LeaderOf("orders")
		r.run(r.config())
		r.run(r.config()) // two at once do no harm
		r.awaitSame("orders", 0)
		down.Kill(crashfs.DropAll, true)
		r.target.LeaderOf("orders").Kill(crashfs.DropAll, true)
		r.target.Pass(5 * time.Second)
		r.source.Client = r.source.Connect()
		r.target.Client = r.target.Connect()
		for i := range 20 {
			must(t, write(r.source.Client, t, "orders", int32(1+i%2), fmt.Sprint(i)))
		}
		r.awaitText("orders", "partition 0: ")
		r.target.Await("the others are copied", func() bool { return bounds(r.target, "orders") == "0-0 0-10 0-10 " })
		r.source.Mend()
		r.target.Mend()
		must(t, write(r.source.Client, t, "orders", 0, "back"))
		r.awaitSame("orders", 21)
	})
}

func TestMirrorKeepsItsRate(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		for range 40 {
			must(t, write(r.source.Client, t, "orders", 0, strings.Repeat("x", 10_000)))
		}
		cfg := r.config()
		cfg.Rate = 20_000
		began := time.Now()
		r.run(cfg)
		r.target.Await("all is copied", func() bool { return bounds(r.target, "orders") == "0-40 " })
		if took := time.Since(began); took < 19*time.Second || took > 25*time.Second {
			t.Errorf("400 kB at 20 kB a second took %v", took)
		}
	})
}
