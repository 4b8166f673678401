//go:build processes && unix

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupPassesOverADamagedLeader(t *testing.T) {
	t.Parallel()
	const value = "a record that the leader's disk damages"
	f := newFleet(t, 3)
	f.start()
	ask := func(input string, args ...string) string {
		return succeed(t, input, append(args, "--brokers", strings.Join(f.addresses, ","))...)
	}
	ask("", "topic", "create", "orders", "--partitions", "1", "--replicas", "3")
	ask(value+"\n", "produce", "orders", "-z", "none")
	var topics []struct{ Partitions []struct{ Leader int } }
	if err := json.Unmarshal([]byte(ask("", "topic", "describe", "orders", "-o", "json")), &topics); err != nil {
		t.Fatal(err)
	}
	backups := filepath.Join(f.root, "backups")
	damageText(t, f.nodes[topics[0].Partitions[0].Leader-1].dataDir, value)
	ask("", "backup", "create", backups, "--max-pause", "5s")
	ask("", "backup", "restore", backups, "--topic", "orders", "--as", "again")
	want(t, ask("", "consume", "again", "-q", "-e"), value)
}

// damageText changes the first byte of a text in a node's segment.
func damageText(t *testing.T, dataDir, text string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(dataDir, "topics", "*", "*", "*.log"))
	for _, name := range files {
		content, _ := os.ReadFile(name) // one that cannot be read does not have the text
		at := bytes.Index(content, []byte(text))
		if at < 0 {
			continue
		}
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err == nil {
			_, err = file.WriteAt([]byte{text[0] ^ 1}, int64(at))
			err = errors.Join(err, file.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Fatalf("none of %q has the text", files)
}
