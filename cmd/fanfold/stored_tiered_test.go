//go:build processes && unix

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func openStoredLevel10(t *testing.T, archive string, fromBackup bool) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	store := filepath.Join(s.root, "store")
	s.args = append(s.args, "--set", "remote.storage.url=file://"+store, "--apply", filepath.Join(s.root, "declared.yaml"))
	if backups := filepath.Join(s.root, "backups"); fromBackup {
		if err := errors.Join(os.RemoveAll(s.dataDir), os.RemoveAll(store)); err != nil {
			t.Fatal(err)
		}
		succeed(t, "", "backup", "verify", backups)
		succeed(t, "", "backup", "restore", backups, "--data-dir", s.dataDir, "--remote-storage-url", "file://"+store)
	}
	checkStored(t, s.root, s.address, s.start, func() { s.stop() }, s.dataDir)
	want(t, succeed(t, "", "topic", "describe", "orders", "--brokers", s.address), "local from offset 70 on")
	if strings.Contains(succeed(t, "", "topic", "list", "--brokers", s.address), "declared") {
		t.Error("a file was applied again")
	}
}
