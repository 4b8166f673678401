//go:build ci || processes

package services_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

func TestNewLeadersCountEachByteOnce(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered("local.retention.ms=-1", "local.retention.bytes=8000", "retention.bytes=26000")...)
		r.write(24) // of 1,070 bytes
		for range longtest.Size(t, 3, 20, 100) {
			r.failOver()
			r.Pass(3 * time.Second)
		}
		r.want("some records are only in the store", r.offset(earliestLocal) > 0, true)
		r.wantFrom(0)
		r.write(12)
		r.Await("retention deletes the oldest", func() bool { return r.offset(earliest) > 4 })
		r.wantFrom(12)
		r.wantTidy()
	})
}

func TestIndexesOfIndexesAreDeleted(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(330, "segment.ms=1")
		m := r.leading().Manifest()
		r.want("roots were folded", len(m.Roots) < 2*manifest.Fanout && len(r.keys()) > 200, true)
		r.checkTimes(0)
		for _, start := range []int64{0, 110, 300} {
			r.deleteBefore(start)
			r.Pass(5 * time.Second)
			r.wantTidy()
			r.wantFrom(start)
		}
		r.Must(r.alter("retention.ms=3000"))
		r.Await("the store is empty", func() bool { return len(r.keys()) == 0 })
	})
}

func TestLogStartPassesRunningUpload(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(2)
		puts := r.watch("PUT", storetest.Delay(10*time.Second))
		r.write(12)
		r.Await("an upload runs", func() bool { return len(puts()) > 0 })
		began := time.Now()
		r.deleteBefore(9)
		r.want("the deletion has not waited", time.Since(began) < time.Second, true)
		r.store.SetFault(nil)
		r.awaitDropped()
		r.wantFrom(9)
		r.wantTidy()
	})
}

func TestTurningOffAndOn(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(6)
		for config, reason := range map[string]string{
			"cleanup.policy=compact": "compact", "remote.storage.enable=false": "remote.log.delete.on.disable",
			"remote.log.copy.disable=true": "to -2", "retention.ms=1000": "local.retention.ms",
		} {
			r.wantText(r.alter(config), reason)
		}
		r.Must(r.alter("remote.log.copy.disable=true", "local.retention.ms=-2"))
		r.write(12)
		r.want("the last upload", r.offset(latestTiered), 5)
		r.wantFrom(0)
		r.Must(r.alter(tiered("remote.log.copy.disable=false")...))
		r.awaitDropped()
		r.wantFrom(0)

		r.store.SetFault(storetest.Hang)
		r.write(6)
		r.Must(r.alter("remote.storage.enable=false", "remote.log.delete.on.disable=true"))
		r.Await("the log starts with the local records", func() bool { return r.offset(earliest) == 18 })
		r.store.SetFault(nil)
		r.Must(r.alter(tiered()...))
		r.awaitDropped()
		r.wantFrom(18)
		r.wantTidy()
	})
}

func TestTopicIsDeletedWhileStoreIsDown(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.fill(6)
		r.store.SetFault(storetest.Fail)
		r.deleteTopic()
		r.Await("it is told", func() bool { return strings.Contains(r.problems(), "deleted topic orders") })
		r.CreateTopic(topic, 1, tiered()...)
		r.write(3)
		r.blackOut()
		r.Mend()
		r.wantFrom(0)
		r.store.SetFault(nil)
		r.awaitDropped()
		r.Pass(5 * time.Second)
		r.wantTidy()
		r.wantFrom(0)
	})
}

func TestStoreThatNeverWorkedIsNamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := storetest.New()
		store.SetFault(storetest.Fail)
		r := startTiered(t, 1, store, nil)
		r.CreateTopic(topic, 1)
		r.wantText(r.alter(tiered()...), "SlowDown")
		r.wantText(r.problems(), "SlowDown")
		store.SetFault(nil)
		r.Await("it is taken", func() bool { return r.alter(tiered()...) == nil })
	})
}

func TestStoreThatIsNotSharedIsRefused(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1)
		for key := range r.store.Objects() {
			if !strings.HasSuffix(key, "node-1") {
				r.Must(r.store.Delete(r.T.Context(), key))
			}
		}
		r.wantText(r.alter(tiered()...), "a folder must be shared")
	})
}

func TestInheritedCompactionIsReported(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(2)
		_, err := r.Client.Admin.AlterBrokerConfigs(r.T.Context(), []kadm.AlterConfig{{Name: "log.cleanup.policy", Value: new("compact")}})
		r.Must(err)
		r.Await("it is told", func() bool { return strings.Contains(r.problems(), "cleanup.policy=delete") })
		r.wantFrom(0)
	})
}
