//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

const partitions = 8

// writers keep a cluster busy with writes that depend on each other.
type writers struct {
	all                   sync.WaitGroup
	stop                  atomic.Bool
	chained, transactions atomic.Int64 // that were confirmed
	longest               time.Duration
}

// chain writes to one partition after the other, each when the one before has confirmed.
func (w *writers) chain(t *testing.T, c *admin.Client) {
	for ; !w.stop.Load(); w.chained.Add(1) {
		began := time.Now()
		if err := c.ProduceSync(t.Context(), &kgo.Record{Topic: "chain", Partition: int32(w.chained.Load() % partitions)}).FirstErr(); err != nil {
			t.Error(err)
			return
		}
		w.longest = max(w.longest, time.Since(began))
	}
}

func (w *writers) transact(t *testing.T, c *admin.Client) {
	for ; !w.stop.Load(); w.transactions.Add(1) {
		err := c.BeginTransaction()
		for p := int32(0); p < partitions && err == nil; p++ {
			err = c.ProduceSync(t.Context(), &kgo.Record{Topic: "transactions", Partition: p}).FirstErr()
		}
		if err == nil {
			err = c.EndTransaction(t.Context(), kgo.TryCommit)
		}
		if err != nil {
			t.Error(err)
			return
		}
	}
}

// churn creates and deletes topics, so that a cut meets partitions without a leader.
func (w *writers) churn(t *testing.T, c *admin.Client) {
	for !w.stop.Load() {
		_, err := c.Admin.CreateTopic(t.Context(), 1, -1, nil, "brief")
		if err == nil {
			_, err = c.Admin.DeleteTopic(t.Context(), "brief")
		}
		if err != nil {
			t.Error(err)
			return
		}
	}
}

// counts returns the number of committed records in each partition, and in all.
func (r *backupRig) counts(topic string) (each []int64, sum int64) {
	each = make([]int64, partitions)
	for _, rec := range r.Read(topic) {
		each[rec.Partition]++
		sum++
	}
	return each, sum
}

func TestBackupIsOneMoment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, store, w := startForBackup(t, 4, nil), newStore(), &writers{}
		r.CreateTopic("chain", partitions)
		r.CreateTopic("transactions", partitions)
		chainer, transactor, churner := r.Connect(kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck())), r.Connect(kgo.TransactionalID("t")), r.Connect()
		_, _, err := transactor.ProducerID(t.Context())
		must(t, err)
		w.all.Go(func() { w.chain(t, chainer) })
		w.all.Go(func() { w.transact(t, transactor) })
		w.all.Go(func() { w.churn(t, churner) })
		r.Await("a transaction is committed", func() bool { return w.transactions.Load() > 0 })
		confirmed := map[*backup.Backup][2]int64{}
		for range longtest.Size(t, 6, 20, 100) {
			before := [2]int64{w.chained.Load(), w.transactions.Load()}
			confirmed[r.BackUp(store)] = before
		}
		w.stop.Store(true)
		w.all.Wait()
		r.Stop()
		if w.longest > 250*time.Millisecond {
			t.Errorf("a writer has waited for %v", w.longest)
		}
		for b, before := range confirmed {
			restored := startForBackup(t, 1, b)
			chain, sum := restored.counts("chain")
			slices.Reverse(chain)
			if !slices.IsSorted(chain) || chain[partitions-1] > chain[0]+1 || sum < before[0] {
				t.Errorf("the chain has %v records, from the last partition on; %d were confirmed", chain, before[0])
			}
			restored.Republish(b, admin.Queue{Topic: "transactions"}, "again")
			whole, _ := restored.counts("transactions")
			again, _ := restored.counts("again")
			if slices.Min(whole) != slices.Max(whole) || whole[0] < before[1] || !slices.Equal(whole, again) {
				t.Errorf("the partitions have %v transactions, and %v under a new name; %d were committed", whole, again, before[1])
			}
			restored.Stop()
		}
	})
}

func TestSlowCopyHasWhatIsDeletedMeanwhile(t *testing.T) {
	longtest.FromCI(t, "it fills three topics, and restores two backups")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, store := startForBackup(t, 3, nil), newStore()
		r.CreateTopic("compacted", 1, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
		r.CreateTopic("cut", 1, "segment.ms=1")
		r.CreateTopic("deleted", 1, "segment.ms=1")
		want := map[string]string{"compacted": "", "cut": "", "deleted": ""}
		for topic := range want {
			r.Publish(topic, 24) // more objects than a backup has in memory
		}
		deleteBelow := func(offset int64) {
			_, err := r.Client.Admin.DeleteRecords(t.Context(), kadm.Offsets{"cut": {0: {Topic: "cut", At: offset}}})
			must(t, err)
		}
		deleteBelow(5)
		r.Await("it is compacted", func() bool { return len(r.Read("compacted")) == 21 })
		for topic := range want {
			want[topic] = r.Dump(topic)
		}
		gate, open := context.WithCancel(t.Context())
		made := make(chan *backup.Backup, 1)
		go func() {
			defer close(made)
			made <- r.BackUp(watchedStore{store, func() { <-gate.Done() }})
		}()
		r.Await("the cut is taken", func() bool { return r.Gauge("fanfold_backups_running") == 3 })
		deleteBelow(-1)
		_, err := r.Client.Admin.DeleteTopic(t.Context(), "deleted")
		must(t, err)
		r.Publish("compacted", 10)
		_, err = backup.Prune(t.Context(), store, backup.PruneOptions{Keep: 1}, &backup.Progress{})
		wantError(t, err, "has no backup")
		wait.For(t.Context(), 70*time.Second) // longer than a lease
		open()
		restored := startForBackup(t, 1, <-made)
		for topic, dump := range want {
			restored.WantDump(topic, dump)
		}
		later := startForBackup(t, 1, r.BackUp(store))
		later.WantDump("compacted", r.Dump("compacted"))
	})
}

func TestBackupOutlastsANode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, rng := startForBackup(t, 3, nil), rand.New(rand.NewPCG(longtest.Seed(t), 0))
		r.CreateTopic("orders", 1)
		r.Publish("orders", 20)
		want, began := r.Dump("orders"), time.Now()
		r.BackUp(newStore())
		takes, rounds := time.Since(began), longtest.Size(t, 6, 20, 100)
		for round := range rounds {
			victim := r.Node(1 + rng.Int32N(3))
			var killing sync.WaitGroup
			killing.Go(func() {
				wait.For(t.Context(), takes*time.Duration(round)/time.Duration(rounds))
				victim.Kill(crashfs.DropAll, round%2 == 0)
			})
			b := r.BackUp(newStore())
			killing.Wait()
			r.Mend()
			restored := startForBackup(t, 1, b)
			restored.WantDump("orders", want)
			restored.Stop()
		}
		r.Await("no node keeps files", func() bool { return r.Gauge("fanfold_backups_running") == 0 })
	})
}

func TestPartitionWithoutLeaderFailsTheBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 3, nil)
		_, err := r.Client.Admin.CreateTopic(t.Context(), 1, 1, nil, "lonely")
		must(t, err)
		r.Publish("lonely", 1)
		must(t, r.LeaderOf("lonely").Stop())
		_, err = r.CreateBackup(newStore(), backup.CreateOptions{})
		wantError(t, err, "partition lonely-0 has no leader")
	})
}

func TestDistantNodesNeedALongerPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 3, nil)
		r.CreateTopic("orders", 3)
		for i := range 9 {
			r.Net.Slow(r.Net.Host(1+i/3), r.Net.Host(1+i%3), 50*time.Millisecond)
		}
		_, err := r.CreateBackup(newStore(), backup.CreateOptions{})
		wantError(t, err, "raise --max-pause")
		_, err = r.CreateBackup(newStore(), backup.CreateOptions{MaxPause: time.Minute})
		wantError(t, err, "from 1ms to 5s")
		_, err = r.CreateBackup(newStore(), backup.CreateOptions{MaxPause: time.Second})
		must(t, err)
	})
}

func TestLaterBackupsAddOnlyWhatIsNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, store := startForBackup(t, 3, nil), newStore()
		r.CreateTopic("orders", 1, "segment.ms=3000", "segment.jitter.ms=2500") // replicas roll at their own places
		r.Publish("orders", 40)
		first := r.BackUp(store)
		must(t, r.LeaderOf("orders").Stop())
		r.Publish("orders", 1)
		second := r.BackUp(store)
		if second.AddedBytes > 6000 || second.Bytes < first.Bytes {
			t.Errorf("3 KB are new, and the backups are %+v and %+v", first.Summary, second.Summary)
		}
		startForBackup(t, 1, second).WantDump("orders", r.Dump("orders"))

		// The first backup goes on with other records at the same offsets.
		other := startForBackup(t, 1, first)
		other.Publish("orders", 2)
		_, err := other.CreateBackup(store, backup.CreateOptions{})
		wantError(t, err, "--new-cluster")
		_, err = other.CreateBackup(store, backup.CreateOptions{NewCluster: true})
		must(t, err)
		startForBackup(t, 1, other.BackUp(store)).WantDump("orders", other.Dump("orders"))
	})
}

func TestCopiesGoOnWithTheNewest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := startForBackup(t, 3, nil)
		r.CreateTopic("orders", 1)
		var restores []func() error
		for id := range r.Nodes {
			r.Publish("orders", 2)
			restores = append(restores, r.Node(id+1).Copy("drill"))
		}
		want := r.Dump("orders")
		for _, restore := range restores {
			must(t, restore())
		}
		must(t, r.Node(1).Start())
		must(t, r.Node(2).Start())
		wait.For(t.Context(), 20*time.Second) // they are a majority
		r.Mend()
		r.WantDump("orders", want)
		ended, err := backup.Resume(t.Context(), r.Connect())
		must(t, err)
		must(t, r.Node(2).Stop())
		r.Mend()
		if got := fmt.Sprint(ended, " ", r.Gauge("fanfold_cluster_held")); got != "posts 0" {
			t.Errorf("the hold, and what is left of it after a restart: %s", got)
		}
	})
}
