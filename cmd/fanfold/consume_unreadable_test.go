//go:build processes && unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestConsumeSaysThatARecordCannotBeRead(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it waits for the command's time-out")
	store := t.TempDir()
	s := newServer(t, "--set", "remote.storage.url=file://"+store, "--set", "remote.log.manager.task.interval.ms=100")
	s.start()
	useBrokers(t, s.address)
	await(t, "the store works", func() bool {
		return fanfold(t, "", "topic", "create", "old", "-c", "remote.storage.enable=true", "-c", "local.retention.ms=1").status == exitOK
	})
	succeed(t, "a\n", "produce", "old")
	await(t, "the record has left the disk", func() bool {
		return strings.Contains(succeed(t, "", "topic", "describe", "old"), "local from offset 1 on")
	})
	s.stop()
	if err := os.RemoveAll(filepath.Join(store, "tiered")); err != nil {
		t.Fatal(err)
	}
	s.start()
	r := fanfold(t, "", "consume", "old", "--from", "beginning", "--exit", "--timeout", "10s")
	if r.status != exitFailed || !strings.Contains(r.stderr, "offset 0: the broker cannot read it") {
		t.Errorf("%+v", r)
	}
	s.Kill()
}
