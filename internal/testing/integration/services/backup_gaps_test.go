//go:build ci || processes

package services_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

// backUpWith makes a backup as the command does, and opens it.
func (r *tieredRig) backUpWith(target objectstore.Store, keys backupKeys) (*backup.Created, *backup.Backup) {
	r.T.Helper()
	made, err := r.CreateBackup(target, backup.CreateOptions{AllowGaps: true, Recipients: keys.public})
	r.Must(err)
	b, err := backup.Open(r.T.Context(), target, made.Summary, keys.secret)
	r.Must(err)
	return made, b
}

// backupKeys is zero for a backup without encryption.
type backupKeys struct {
	public backup.Recipients
	secret backup.Identities
}

func newBackupKeys(t *testing.T) (k backupKeys) {
	file, public, err := backup.NewKey()
	must(t, err)
	k.public, err = backup.ParseRecipients(public)
	must(t, err)
	k.secret, err = backup.ParseIdentities(file)
	must(t, err)
	return k
}

// damage overwrites the objects that have some bytes, and returns how many there are.
func (r *tieredRig) damage(store *storetest.Store, with []byte) (objects int) {
	for key, data := range store.Objects() {
		if bytes.Contains(data, with) {
			r.Must(store.Put(r.T.Context(), key, make([]byte, len(data))))
			objects++
		}
	}
	return objects
}

func TestPartitionWithoutLeaderIsLeftOut(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.CreateTopic(topic, 1)
		r.Call(http.MethodPut, "queues/lonely", `{"replicas":1,"partitions":1}`)
		r.Call(http.MethodPost, "topics/lonely/messages", "done")
		taken := r.Call(http.MethodPost, "queues/lonely/take?wait=5s", "").Messages[0]
		r.Call(http.MethodPost, "queues/lonely/ack", fmt.Sprintf(`{"receipts":[%q]}`, taken.Receipt))
		target := storetest.New()
		complete := r.BackUp(target)
		r.write(3)
		r.Must(r.LeaderOf("lonely").Stop())
		r.backUpWith(target, backupKeys{})
		made, b := r.backUpWith(target, backupKeys{})
		r.wantText(made.Missing, "lonely-0, all records")
		r.wantText(made.Doubts, "redriven from dlq.lonely")
		r.Mend()
		r.want("the metric has the complete one", r.Gauge("fanfold_backup_age_seconds")/3 > time.Since(made.Time).Seconds()+1, true)

		pruned, err := backup.Prune(r.T.Context(), target, backup.PruneOptions{Keep: 1}, &backup.Progress{})
		r.Must(err)
		r.want("the kept backups", pruned.Kept, []string{complete.ID, made.ID})
		found, err := backup.Find(r.T.Context(), target, "", &backup.Progress{})
		r.Must(err)
		r.want("the one to restore", found.ID, complete.ID)
		r.Must(target.Delete(r.T.Context(), "backups/"+complete.ID+".json"))
		wantError(t, restoreTo(r.T, target, crashfs.NewMem(crashfs.MemOptions{})), "is incomplete")

		b.AllowGaps = true
		restored := startTiered(r.T, 1, storetest.New(), b)
		restored.written = r.written
		restored.wantFrom(0)
		restored.Call(http.MethodPost, "topics/lonely/messages", "new") // at the offset of the finished job
		restored.WantJobs("lonely", "new:1 ")
	})
}

func TestBackupGoesOnWithoutTheTieredStore(t *testing.T) {
	t.Parallel()
	for _, keys := range []backupKeys{{}, newBackupKeys(t)} {
		withStore(t, 1, func(r *tieredRig) {
			r.fill(8)
			target := storetest.New()
			r.backUpWith(target, keys)
			r.write(8)
			r.awaitDropped()
			r.store.SetFault(storetest.Fail)
			r.write(2)
			made, b := r.backUpWith(target, keys)
			r.wantText(made.Missing, "[orders-0, offsets 8 to 15: ")
			b.AllowGaps = true
			restored := startTiered(r.T, 1, storetest.New(), b)
			restored.written = append(r.written[:8:8], r.written[16:]...)
			_, err := backup.Resume(r.T.Context(), restored.Client)
			r.Must(err)
			restored.awaitDropped()
			restored.wantFrom(0)

			r.store.SetFault(nil)
			made, b = r.backUpWith(target, keys)
			r.want("the next one is incomplete", made.Incomplete, false)
			r.Republish(b, admin.Queue{Topic: topic}, "again")
			r.want("its records", len(r.Read("again")), 18)
		})
	}
}

func TestRestoreSkipsDamagedObjects(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(12)
		r.Must(r.alter("local.retention.ms=-1"))
		r.Call(http.MethodPut, "queues/"+topic, `{"from":"end"}`)
		r.write(12)
		target := storetest.New()
		b := r.BackUp(target)
		r.want("damaged objects", r.damage(target, r.written[5].Value)+r.damage(target, r.written[17].Value), 2)
		b.SkipDamaged = true
		plan, err := b.PlanRepublish(admin.Queue{Topic: topic, Group: topic}, "again")
		r.Must(err)
		done, err := plan.Run(r.T.Context(), r.Connect(plan.ClientOptions()...), &backup.Progress{})
		r.Must(err)
		missing := done.Loss.Missing
		r.want("gaps", len(missing), 2)
		r.want("the jobs", []any{missing[0].Jobs, missing[1].Jobs}, fmt.Sprintf("[map[] map[orders:[orders:0:%d to %d]]]", missing[1].First, *missing[1].Last))

		restored := startTiered(r.T, 3, storetest.New(), b)
		for _, rec := range r.written {
			if o := rec.Offset; o < missing[0].First || o > *missing[0].Last && o < missing[1].First || o > *missing[1].Last {
				restored.written = append(restored.written, rec)
			}
		}
		restored.failOver()
		restored.wantFrom(0)
		r.want("the other jobs", strings.Count(restored.Take(topic), ":1 "), done.Records)
		r.want("the problems", restored.problems(), "[]")
		restored.BackUp(storetest.New())
	})
}

func TestBackupReplacesDamagedObjects(t *testing.T) {
	t.Parallel()
	for _, overwrites := range []bool{true, false} {
		withStore(t, 1, func(r *tieredRig) {
			r.fill(4)
			r.Must(r.alter("local.retention.ms=-1"))
			r.write(1)
			target := storetest.New()
			r.BackUp(target)
			r.want("damaged objects", r.damage(target, r.written[0].Value)+r.damage(target, r.written[4].Value), 2)
			r.write(1)
			target.SetFault(func(_ context.Context, req storetest.Request, do func() error) error {
				if _, exists := target.Objects()[req.Key]; req.Verb == "PUT" && exists && !overwrites {
					return objectstore.ErrRefused
				}
				if req.Verb == "PUT" && strings.HasPrefix(req.Key, "data/contents") {
					r.Pass(2 * time.Minute) // the lock must be renewed
				}
				return do()
			})
			b := r.BackUp(target)
			r.want("the first backup is whole again", problems(r.T, target) == nil, overwrites)
			restored := startTiered(r.T, 1, storetest.New(), b)
			restored.written = r.written
			restored.wantFrom(0)
		})
	}
}

func TestEncryptedBackup(t *testing.T) {
	t.Parallel()
	keys, others := newBackupKeys(t), newBackupKeys(t)
	withStore(t, 1, func(r *tieredRig) {
		r.fill(8)
		r.Must(r.alter("local.retention.ms=-1"))
		r.write(8)
		target := storetest.New()
		r.BackUp(target)
		r.backUpWith(target, keys)
		before := len(target.Objects())
		r.write(1)
		made, b := r.backUpWith(target, keys)
		r.want("new objects: records, contents and summary", len(target.Objects())-before, 3)
		_, err := backup.Prune(r.T.Context(), target, backup.PruneOptions{Keep: 1}, &backup.Progress{})
		r.Must(err)
		r.Must(problems(r.T, target))
		r.want("objects with records in clear", r.damage(target, bytes.Repeat([]byte(" "), 100)), 0)

		_, err = backup.Open(r.T.Context(), target, made.Summary, nil)
		r.wantText(err, "add --identity")
		_, err = backup.Open(r.T.Context(), target, made.Summary, others.secret)
		r.wantText(err, "needs the secret key of "+made.Recipients[0])
		_, err = r.CreateBackup(target, backup.CreateOptions{})
		r.wantText(err, "add --encrypt-to")
		_, rotated := r.backUpWith(target, others)
		verified, err := backup.Verify(r.T.Context(), target, "", others.secret, &backup.Progress{})
		r.Must(err)
		r.want("the new key opens them", []bool{verified[0].WrongKey == "", verified[1].WrongKey == ""}, "[false true]")
		r.want("damaged summaries", r.damage(target, []byte(`"cluster_id"`)), 2)
		_, err = r.CreateBackup(target, backup.CreateOptions{})
		r.wantText(err, "keys are not known")
		for _, from := range []*backup.Backup{b, rotated} {
			restored := startTiered(r.T, 1, storetest.New(), from)
			restored.written = r.written
			restored.wantFrom(0)
		}
	})
}

func TestGapsGetTheirMarkersAndAnEnd(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.CreateTopic(topic, 1)
		target := storetest.New()
		c := r.Connect(kgo.TransactionalID("shop"), kgo.TransactionTimeout(time.Minute))
		for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			r.Must(c.BeginTransaction())
			r.Must(c.ProduceSync(r.T.Context(), &kgo.Record{Topic: topic, Value: fmt.Append(nil, "commits: ", end)}).FirstErr())
			r.BackUp(target) // each backup ends an object
			r.Must(c.EndTransaction(r.T.Context(), end))
			r.Pass(time.Second)
			r.Must(r.Client.ProduceSync(r.T.Context(), &kgo.Record{Topic: topic, Value: []byte("beside the marker")}).FirstErr())
			r.BackUp(target)
		}
		b := r.BackUp(target)
		r.want("damaged objects", r.damage(target, []byte("beside the marker")), 2)
		b.SkipDamaged = true
		restored := startTiered(r.T, 1, storetest.New(), b)
		got := restored.Read(topic)
		r.want("committed records", len(got), 1)
		r.want("its value", string(got[0].Value), "commits: true")
		all := restored.poll(restored.Connect(kgo.ConsumeTopics(topic), kgo.KeepControlRecords()), 6)
		r.want("records and markers, up to the end", len(all), restored.offset(latest))
	})
}
