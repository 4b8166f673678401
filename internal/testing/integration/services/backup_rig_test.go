//go:build ci || processes

package services_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("the error is %v, want one with %q", err, text)
	}
}

type backupRig struct{ *simrig.Rig }

// startForBackup runs a cluster until the test ends. It is empty if from is nil.
func startForBackup(t *testing.T, nodes int32, from *backup.Backup) *backupRig {
	t.Helper()
	return &backupRig{simrig.Start(t, from, simtest.Config{Seed: longtest.Seed(t), Nodes: int(nodes), Static: map[string]string{
		"log.retention.check.interval.ms": "1000", "log.segment.delete.delay.ms": "0",
		"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000",
	}})}
}

func newStore() objectstore.Store {
	return objectstore.NewFolder(crashfs.NewMem(crashfs.MemOptions{}), "/backup")
}

// watchedStore calls a function before each object of records is written.
type watchedStore struct {
	objectstore.Store
	before func()
}

func (s watchedStore) Put(ctx context.Context, key string, data []byte) error {
	if strings.HasPrefix(key, "data/") {
		s.before()
	}
	return s.Store.Put(ctx, key, data)
}

// problems returns what verify says about all backups.
func problems(t *testing.T, store objectstore.Store) (err error) {
	t.Helper()
	all, err := backup.Verify(t.Context(), store, "", nil, &backup.Progress{})
	for _, v := range all {
		for _, problem := range v.Problems {
			err = errors.Join(err, errors.New(problem))
		}
	}
	return err
}
