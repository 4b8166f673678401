//go:build processes

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The audit log has who was refused and who changed what, and no value of a config.
func TestAuditLog(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "audit.log")
	s := newServer(t, "--set", "audit.log.file="+file, "--set", "authorizer.class.name=StandardAuthorizer", "--set", "allow.everyone.if.no.acl.found=true")
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "topic", "create", "orders", "--config", "retention.ms=86400123")
	succeed(t, "", "acl", "add", "alice", "write", "topic", "orders")
	if r := fanfold(t, "one\n", "produce", "orders"); r.status == exitOK {
		t.Error("anybody writes to what is alice's")
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want(t, string(b), `"event":"change","principal":"User:ANONYMOUS"`, `"request":"CreateTopics","resource":"topic orders"`,
		`"detail":"allow User:alice from * to write"`, `"event":"refused"`, `"operation":"describe"`)
	if strings.Contains(string(b), "86400123") {
		t.Errorf("it has a value: %s", b)
	}
	refused(t, exitUsage, []string{"--set", "audit.log.file=" + filepath.Join(file, "below")}, "audit.log.file")
}
