//go:build processes && unix

package main

import (
	"path/filepath"
	"regexp"
	"testing"
)

// openStoredBackupFormat3 opens what testdata/stored/make-backup-format-3.sh writes. The sample's tiered store is gone.
func openStoredBackupFormat3(t *testing.T, archive string) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	s.args = append(s.args, "--set", "remote.storage.url="+storeOf(s.root))
	s.start()
	ask := func(args ...string) string { return succeed(t, "", append(args, "--brokers", s.address)...) }
	ask("cluster", "declare-store-lost", "--yes")
	backups := filepath.Join(s.root, "backups")
	listed := ask("backup", "list", backups)
	want(t, listed, "INCOMPLETE, encrypted")
	id := regexp.MustCompile(`\d{8}-\d{6}-\w{4}`).FindString(listed)
	told := ask("backup", "restore", backups, "--backup", id, "--identity", filepath.Join(s.root, "sample.key"), "--topic", "orders", "--as", "again")
	want(t, told, "missing: orders-0, offsets 1 to 1")
	want(t, ask("consume", "again", "-q", "-e"), "tiered 1\ntiered 3\nlocal\n")
}
