//go:build processes && unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

func TestGoingBackSavesUncopiedRecords(t *testing.T) {
	t.Parallel()
	first := newServer(t)
	second := newServer(t)
	first.start()
	second.start()
	in := func(s *server, command string, more ...string) []string {
		return append(strings.Fields(command+" --brokers "+s.address), more...)
	}
	succeed(t, "", in(first, "queue create mail --partitions 2")...)
	succeed(t, "copied\n", in(first, "produce mail -q -p 1")...)
	first.stop()
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	if err := os.CopyFS(snapshot, os.DirFS(first.dataDir)); err != nil {
		t.Fatal(err)
	}
	first.start()
	succeed(t, "a\nb\n", in(first, "produce mail -q -p 1")...)
	t.Run("failover", func(t *testing.T) {
		mirrorUntilTestEnds(t, first, second)
		await(t, "both topics are in sync", func() bool {
			return strings.Count(fanfold(t, "", in(second, "mirror status")...).stdout, "in sync") == 2
		})
		succeed(t, "", in(second, "cluster hold")...)
		want(t, fanfold(t, "", in(second, "mirror promote * --force --quiet-for 100ms")...).stderr, "fanfold cluster resume")
	})
	reverse := "mirror reverse --from " + second.address
	fail(t, 1, "not on hold", "", in(first, reverse, "--yes")...)
	first.stop()
	first.args = append(first.args, "--hold", "--data-dir", snapshot)
	first.start()
	want(t, first.Stdout(), "On hold:")
	succeed(t, "late\xff\n", in(first, "produce mail -q -p 0")...)
	succeed(t, "later\n", in(first, "produce mail -q -p 1")...) // reuses a copied offset
	succeed(t, "", in(first, "schedule create nightly --topic mail --every 24h --value tick")...)

	dir := t.TempDir()
	file := filepath.Join(dir, "mail.jsonl")
	want(t, succeed(t, "", in(first, reverse, "--dry-run")...), "dlq.mail", first.address, "lacks schedule nightly")
	fail(t, exitUsage, "--save-to", "", in(first, reverse, "--yes")...)
	fail(t, exitUsage, "--yes", "", in(first, reverse, "--save-to", dir)...)
	if err := os.WriteFile(file, []byte("from another failover\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	fail(t, 1, "already exists", "", in(first, reverse, "--yes", "--save-to", dir)...)
	// An interrupted run has saved some of the same records.
	if err := os.WriteFile(file, []byte(succeed(t, "", in(first, "consume mail -p 0 -e -o json")...)), 0o600); err != nil {
		t.Fatal(err)
	}
	want(t, succeed(t, "", in(first, reverse, "--yes", "--save-to", dir)...), file, "Replaced 1 topic")
	want(t, fanfold(t, "", in(first, "cluster resume")...).stderr, "was started with --hold")

	want(t, succeed(t, "", in(second, "apply --yes", "-f", filepath.Join(dir, "mail.yaml"))...), "nightly")
	saved, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	succeed(t, string(saved), in(second, "produce mail -q --from-json -p 1")...)
	if got := succeed(t, "", in(second, "consume mail -e")...); got != "copied\na\nb\nlate\xff\nlater\n" {
		t.Errorf("the second cluster has %q", got)
	}
}

func TestHoldBelowTheFeatureLevel(t *testing.T) {
	longtest.FromCI(t, "it builds an old release")
	t.Parallel()
	s := newServerOf(t, proctest.HistoriesRelease)
	s.start()
	s.stop()
	s.via = nil
	s.args = append(s.args, "--set", "upgrade.hold=true", "--hold")
	s.start()
	want(t, s.Stdout(), "On hold:")
	fail(t, 1, "feature level 14", "", "cluster", "hold", "--brokers", s.address)
}
