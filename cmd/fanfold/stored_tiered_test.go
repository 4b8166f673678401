//go:build processes && unix

package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func openStoredLevel10(t *testing.T, archive string, fromBackup bool) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	s.args = append(s.args, "--set", "remote.storage.url="+storeOf(s.root), "--apply", filepath.Join(s.root, "declared.yaml"))
	if fromBackup {
		restoreStored(t, s.root, []*server{s}, nil)
	}
	checkStored(t, s.root, s.address, s.start, func() { s.stop() }, s.dataDir)
	want(t, succeed(t, "", "topic", "describe", "orders", "--brokers", s.address), "local from offset 70 on")
	if strings.Contains(succeed(t, "", "topic", "list", "--brokers", s.address), "declared") {
		t.Error("a file was applied again")
	}
}
