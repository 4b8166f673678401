//go:build processes

package services_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/s3test"
)

func TestBackupInSeaweedFS(t *testing.T) {
	s3test.Start(t)
	open := func(location string) objectstore.Store {
		store, err := objectstore.Open(location)
		must(t, err)
		t.Cleanup(store.Close)
		return store
	}
	r, store := startForBackup(t, 1, nil), open("s3://"+s3test.Bucket+"/shop/daily")
	r.CreateTopic("orders", 1, "segment.ms=3600000")
	publish := func(c *admin.Client, records int) {
		for range records {
			must(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, 900_000)}).FirstErr())
		}
	}
	publish(r.Client, 11)
	r.BackUp(store)
	publish(r.Client, 1)
	if b := r.BackUp(store); b.AddedBytes > 1e6 || b.Bytes < 10e6 {
		t.Errorf("the second backup is %+v", b.Summary)
	}
	pruned, err := backup.Prune(t.Context(), store, backup.PruneOptions{Within: time.Nanosecond}, &backup.Progress{})
	must(t, err)
	checkDamageIsNamed(t, store)
	disk := crashfs.NewMem(crashfs.MemOptions{})
	must(t, restoreTo(t, store, disk))
	if records, err := restoredRecords(t, disk); records != 12 || len(pruned.Removed) != 1 {
		t.Errorf("%d records after %+v: %v", records, pruned, err)
	}

	_, err = r.CreateBackup(open("s3://misspelt/shop"), backup.CreateOptions{})
	wantError(t, err, "create the bucket")
	for _, name := range []string{"AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"} {
		t.Setenv(name, "wrong")
		_, err = r.CreateBackup(open("s3://"+s3test.Bucket), backup.CreateOptions{})
		wantError(t, err, "check "+name)
	}
}
